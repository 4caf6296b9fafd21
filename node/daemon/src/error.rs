//! Errors of daemons.

use std::io;
use std::time::Duration;

use runtime_contract::runfile::RunFileError;

/// A failure to start, configure or stop a daemon's process.
#[derive(Debug, thiserror::Error)]
pub enum DaemonError {
    /// A system call failed.
    #[error("cannot {attempt}")]
    Io {
        /// The operation.
        attempt: &'static str,
        /// Cause.
        #[source]
        source: io::Error,
    },
    /// The record of a process cannot be read or written.
    #[error("cannot access the record of a process")]
    Record(#[from] RunFileError),
    /// A process cannot be killed.
    #[error("cannot kill a process")]
    Kill(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The process has exited.
    #[error("the process has exited; the node's log has its last messages")]
    Exited,
    /// The process hangs.
    #[error("the process did not respond within {0:?}")]
    Timeout(Duration),
    /// The process refused a request, and continues as before.
    #[error("the process refused the request: {0}")]
    Refused(String),
}

impl DaemonError {
    pub(crate) fn io<E: Into<io::Error>>(attempt: &'static str) -> impl FnOnce(E) -> Self {
        move |source| Self::Io { attempt, source: source.into() }
    }
}
