//! Errors of a repository.

use std::io;

use rustic_core::RusticError;
use volume_transfer::TransferError;

/// Result of an operation on a repository.
pub type Result<T> = std::result::Result<T, RepositoryError>;

/// A failed operation on a repository.
#[derive(Debug, thiserror::Error)]
pub enum RepositoryError {
    /// The location has no repository.
    #[error("{0} is not a backup repository")]
    Missing(String),
    /// The location has data of a repository, but not its configuration.
    #[error("the repository {0} has lost its file `config`: restore that file, or choose another location")]
    ConfigMissing(String),
    /// Another command has created the repository at the same time.
    #[error("another command is creating the repository {0}: delete it, and run only one of them")]
    CreatedTwice(String),
    /// No key of the repository matches.
    #[error("the passphrase does not open the repository {0}")]
    WrongPassphrase(String),
    /// The backup lacks something.
    #[error("backup {backup} does not contain {name}")]
    NotInBackup {
        /// ID of the backup.
        backup: String,
        /// The volume or file.
        name: String,
    },
    /// Data is missing or does not have its recorded size.
    #[error("{0} is incomplete in the repository: run `restic check` on it")]
    Incomplete(String),
    /// The storage, or a local file, failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The transfer from or to a node failed.
    #[error(transparent)]
    Transfer(#[from] TransferError),
    /// The library failed. Its own message has many lines and a backtrace, so it is not exposed as the source.
    #[error("cannot {attempt}: {}", .cause.display_log())]
    Library {
        /// The operation.
        attempt: &'static str,
        /// Cause.
        cause: Box<RusticError>,
    },
}

/// Returns a function that describes the failure of a call to the library.
pub(crate) fn failed(attempt: &'static str) -> impl Fn(Box<RusticError>) -> RepositoryError {
    move |cause| RepositoryError::Library { attempt, cause }
}
