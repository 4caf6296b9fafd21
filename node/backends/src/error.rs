//! Errors of all backends.

/// Result of an operation on a backend.
pub type Result<T> = std::result::Result<T, Error>;

/// Cause of an error, from a client library or the operating system.
type Cause = Box<dyn std::error::Error + Send + Sync>;

/// Reason why an operation on a backend failed.
///
/// A guest receives only the message, so each message includes its cause. None includes credentials.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The runtime configuration has no backend with this label.
    #[error("the runtime configuration has no [{section}.{label}]")]
    NotConfigured {
        /// Section of the runtime configuration, such as `key_value_store`.
        section: &'static str,
        /// The label.
        label: String,
    },
    /// The named container or object does not exist.
    #[error("{0} does not exist")]
    NotFound(String),
    /// An argument is invalid or exceeds a limit.
    #[error("{0}")]
    InvalidArgument(String),
    /// The store is full.
    #[error("the store has reached its quota, or its volume is full: delete data, or raise the quota or the size")]
    QuotaExceeded,
    /// A file of a store is missing or damaged.
    #[error("cannot read {}: {cause}; restore the store from a backup, or accept the loss: {remedy}", file.display())]
    Damaged {
        /// The file.
        file: std::path::PathBuf,
        /// Description of the damage.
        cause: String,
        /// Instruction for starting without the data.
        remedy: String,
    },
    /// The server did not answer in time. A write may or may not have happened.
    #[error("{0} did not answer in time")]
    Timeout(String),
    /// The server cannot be reached. A write may or may not have happened.
    #[error("{server} is unavailable: {cause}")]
    Unavailable {
        /// Kind and address of the server.
        server: String,
        /// The cause.
        #[source]
        cause: Cause,
    },
    /// The backend refused or failed the operation.
    #[error("cannot {attempt}: {cause}")]
    Failed {
        /// The operation that failed.
        attempt: String,
        /// The cause.
        #[source]
        cause: Cause,
    },
}

impl Error {
    /// Creates an [`Error::Unavailable`].
    pub fn unavailable(server: impl Into<String>, cause: impl Into<Cause>) -> Self {
        Self::Unavailable { server: server.into(), cause: cause.into() }
    }

    /// Creates an [`Error::Failed`].
    pub fn failed(attempt: impl Into<String>, cause: impl Into<Cause>) -> Self {
        Self::Failed { attempt: attempt.into(), cause: cause.into() }
    }
}
