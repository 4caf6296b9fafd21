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
    /// The passphrase opens a key, but no key opens the configuration.
    #[error("the file `config` of the repository {0} is damaged: restore that file, or choose another location")]
    ConfigDamaged(String),
    /// The location has a configuration, but no intact key.
    #[error("the repository {0} lists no intact file in `keys`: check the location, or restore that directory")]
    KeysMissing(String),
    /// The listing of the keys never showed that this command is the only one that creates the repository.
    #[error(
        "cannot create the repository {0}: other commands keep trying the same, or the storage does not list new files"
    )]
    NotCreated(String),
    /// Another process holds a conflicting lock.
    #[error("the repository {location} is locked by {holder}: try again when that process has finished")]
    Locked {
        /// Location of the repository.
        location: String,
        /// Description of the process and its lock.
        holder: String,
    },
    /// The lock could not be written or refreshed, or was deleted.
    #[error("cannot change the repository {0}, because this command could not write or keep its lock there")]
    LockLost(String),
    /// No snapshot belongs to a backup with this ID.
    #[error("the repository has no backup {0}: `bireme volume backups` lists the IDs")]
    UnknownBackup(String),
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
    #[error("{0} is incomplete in the repository: run `bireme volume check`")]
    Incomplete(String),
    /// The storage, or a local file, failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The transfer from or to a node failed.
    #[error(transparent)]
    Transfer(#[from] TransferError),
    /// The library failed. Its own message has many lines and a backtrace, so it is not exposed as the source.
    #[error("cannot {attempt}: {}; `bireme volume check --read-data` shows whether the repository is damaged", summary(.cause))]
    Library {
        /// The operation.
        attempt: &'static str,
        /// Cause.
        cause: Box<RusticError>,
    },
}

/// Returns the first line of the library's message, without its causes and its advice to file a bug.
fn summary(error: &RusticError) -> String {
    let message = error.display_log();
    let line = message.lines().next().unwrap_or_default().trim_start_matches("Error: ");
    // The library describes the position of such a blob with the debug output of a struct.
    if let Some((pack, _)) =
        line.strip_prefix("error processing Pack:").and_then(|rest| rest.split_once(" at BlobLocation"))
    {
        return format!("a part of the pack {pack} is unreadable");
    }
    line.split_once(" (kind: ").map_or(line, |(text, _)| text).trim_end_matches('.').to_owned()
}

/// Returns a function that describes the failure of a call to the library.
pub(crate) fn failed(attempt: &'static str) -> impl Fn(Box<RusticError>) -> RepositoryError {
    move |cause| RepositoryError::Library { attempt, cause }
}
