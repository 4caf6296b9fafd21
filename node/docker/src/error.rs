//! Errors of the engine. Clients recognise some by their text, which then follows Docker's.

use std::fmt::Display;

use http::StatusCode;
use runtime_contract::{IMAGE_IN_USE, RuntimeError};
use std_ext::error_chain;

/// An error of a request. The variant decides the HTTP status.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The container is in the requested state already.
    #[error("nothing has changed")]
    NotModified,
    /// The request is invalid, or has an option that cannot be honoured.
    #[error("{0}")]
    Invalid(String),
    /// A registry refuses the credentials.
    #[error("{0}")]
    Unauthorized(String),
    /// The object does not allow the operation.
    #[error("{0}")]
    Forbidden(String),
    /// The object does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The state of an object prevents the operation.
    #[error("{0}")]
    Conflict(String),
    /// The body of the request has more than this number of bytes.
    #[error("the request has more than {0} bytes")]
    TooLarge(usize),
    /// The engine does not have this part of the API; the text continues "Bireme does not support".
    #[error("Bireme does not support {0}")]
    NotImplemented(String),
    /// The request needs a swarm.
    #[error("This node is not a swarm manager. Use \"docker swarm init\" to run services on the cluster")]
    NoSwarm,
    /// The node's role in the swarm prevents the operation.
    #[error("{0}")]
    Unavailable(String),
    /// An operation of the node failed.
    #[error("cannot {attempt}")]
    System {
        /// The operation and its object.
        attempt: String,
        /// Cause.
        #[source]
        cause: Box<dyn std::error::Error + Send + Sync>,
    },
}

/// Result of a request.
pub type Result<T> = std::result::Result<T, Error>;

impl Error {
    /// Returns a function for `map_err` of a failed operation.
    pub fn system<E: Into<Box<dyn std::error::Error + Send + Sync>>>(
        attempt: impl Into<String>,
    ) -> impl FnOnce(E) -> Self {
        move |cause| Self::System { attempt: attempt.into(), cause: cause.into() }
    }

    /// Returns a function for `map_err` of a call of the runtime.
    pub(crate) fn runtime(attempt: &str) -> impl FnOnce(RuntimeError) -> Self {
        move |error| match error {
            RuntimeError::Invalid(message) | RuntimeError::Start { message, .. } => {
                Self::Invalid(format!("cannot {attempt}: {message}"))
            }
            RuntimeError::Image { reason: IMAGE_IN_USE, message } => Self::Conflict(format!("conflict: {message}")),
            error => Self::system(attempt)(error),
        }
    }

    /// Refuses an option by name.
    pub fn unsupported(option: impl Display) -> Self {
        Self::Invalid(format!("Bireme does not support {option}"))
    }

    /// Refuses a value.
    #[must_use]
    pub fn invalid(what: &str, value: &str, expected: &str) -> Self {
        Self::Invalid(format!("invalid {what} {value:?}: expected {expected}"))
    }

    /// Returns the HTTP status.
    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::NotModified => StatusCode::NOT_MODIFIED,
            Self::Invalid(_) => StatusCode::BAD_REQUEST,
            Self::Unauthorized(_) => StatusCode::UNAUTHORIZED,
            Self::Forbidden(_) => StatusCode::FORBIDDEN,
            Self::NotFound(_) => StatusCode::NOT_FOUND,
            Self::Conflict(_) => StatusCode::CONFLICT,
            Self::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::NotImplemented(_) => StatusCode::NOT_IMPLEMENTED,
            Self::NoSwarm | Self::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
            Self::System { .. } => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }
}

/// Logs the failure of work that no client waits for.
pub(crate) fn log_failure(result: Result<()>) {
    if let Err(error) = result {
        tracing::warn!(error = error_chain(&error), "an operation of the Docker engine failed");
    }
}

/// Runs work that may block, such as file access, on a thread for it.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(Error::system("run a blocking task"))?
}
