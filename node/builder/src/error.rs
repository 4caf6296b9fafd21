//! Errors of a build.

use dockerfile::plan::Lines;
use std_ext::error_chain;

use crate::contract::BuildError;

/// The reason why a build has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request, an instruction or a context is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The build needs a feature of BuildKit; the text continues "Bireme does not support".
    #[error("Bireme does not support {0}. {advice}", advice = dockerfile::BUILDKIT_ADVICE)]
    Unsupported(String),
    /// The Dockerfile or `.dockerignore` cannot be parsed or planned.
    #[error(transparent)]
    Dockerfile(#[from] dockerfile::Error),
    /// The command of a `RUN` has failed.
    #[error("process {command:?} did not complete successfully: exit code: {code}")]
    Exit {
        /// Its words.
        command: String,
        /// Its exit code.
        code: i32,
    },
    /// An operation has failed.
    #[error("cannot {attempt}: {}", error_chain(cause.as_ref()))]
    System {
        /// The operation and its object.
        attempt: String,
        /// Cause.
        #[source]
        cause: Box<dyn std::error::Error + Send + Sync>,
    },
}

pub(crate) type Result<T> = std::result::Result<T, Error>;

/// An error, with the instruction that has caused it.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) error: Error,
    pub(crate) lines: Option<Lines>,
}

impl Error {
    /// Returns a function for `map_err` of a failed operation.
    pub(crate) fn system<E: Into<Box<dyn std::error::Error + Send + Sync>>>(
        attempt: impl Into<String>,
    ) -> impl FnOnce(E) -> Self {
        move |cause| Self::System { attempt: attempt.into(), cause: cause.into() }
    }

    pub(crate) fn at(self, lines: Lines) -> Failure {
        Failure { error: self, lines: Some(lines) }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self { error, lines: None }
    }
}

impl From<dockerfile::Error> for Failure {
    fn from(error: dockerfile::Error) -> Self {
        Self { lines: error.lines(), error: error.into() }
    }
}

impl From<Error> for BuildError {
    fn from(error: Error) -> Self {
        let exit_code = if let Error::Exit { code, .. } = error { Some(code) } else { None };
        Self { cause: Box::new(error), location: None, exit_code }
    }
}

/// Runs work that may block, such as file access, on a thread for it.
pub(crate) async fn blocking<T: Send + 'static>(
    attempt: &str,
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| Err(error.into())).map_err(Error::system(attempt))
}
