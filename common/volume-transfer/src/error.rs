//! Errors of a transfer.

use std::io;
use std::path::{Path, PathBuf};

/// Result of a transfer.
pub type Result<T> = std::result::Result<T, TransferError>;

/// A failed transfer. Paths are relative to the volume.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    /// The connection broke or timed out.
    #[error("the connection to the node failed")]
    Connection(#[source] io::Error),
    /// The node reports a failure.
    #[error("{0}")]
    Node(String),
    /// The peer sent something that the protocol does not allow.
    #[error("invalid transfer: {0}")]
    Protocol(&'static str),
    /// An operation on a file failed.
    #[error("cannot {attempt} {path:?}")]
    File {
        /// The operation.
        attempt: &'static str,
        /// The file.
        path: PathBuf,
        /// Cause.
        #[source]
        cause: io::Error,
    },
    /// A file changed while nothing should have written to it.
    #[error("{0:?} changed while it was copied: stop the process that writes to it")]
    Changed(PathBuf),
    /// The volume exceeds a limit.
    #[error("the volume has more than {limit} {what}")]
    TooLarge {
        /// The limit.
        limit: usize,
        /// The unit that the limit counts.
        what: &'static str,
    },
    /// The copy of the latest changes would fill the disk.
    #[error("the node's disk has no room for a copy of the files that changed during the backup: free some space")]
    NoRoom,
    /// The caller has cancelled the work.
    #[error("the transfer was cancelled")]
    Cancelled,
}

/// Returns a function that describes the failure of an operation on a file.
pub(crate) fn failed<'a, E: Into<io::Error>>(
    attempt: &'static str,
    path: &'a Path,
) -> impl Fn(E) -> TransferError + 'a {
    move |cause| TransferError::File { attempt, path: Path::new(".").join(path), cause: cause.into() }
}
