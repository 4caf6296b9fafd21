//! Errors of requests, and which of them are worth a retry.

use std::time::{Duration, SystemTime};

use http::{HeaderMap, StatusCode};

use super::xml::element;
use crate::headers::retry_after;

/// Error codes that ask for a retry, although their status is that of a client's error.
const TRANSIENT_CODES: [&str; 4] = ["RequestTimeout", "IncompleteBody", "OperationAborted", "SlowDown"];

/// An error of a transport, of a provider of credentials, or of a parser.
pub type Cause = Box<dyn std::error::Error + Send + Sync>;

/// A failed request. No message has the signed URL, which is a credential.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The server has answered with a status that is not a success.
    #[error("status {status}{}", details(.code, .message))]
    Status {
        /// The status.
        status: StatusCode,
        /// The error code of S3, such as `NoSuchKey`. It may be empty.
        code: String,
        /// The server's explanation. It may be empty.
        message: String,
        /// The delay that the server asks for.
        retry_after: Option<Duration>,
    },
    /// The transport or the provider of credentials has failed, and asks for a retry.
    #[error(transparent)]
    Transient(Cause),
    /// The transport or the provider of credentials has failed for good.
    #[error(transparent)]
    Permanent(Cause),
    /// The response has the status of a success, but not the expected content.
    #[error(transparent)]
    InvalidResponse(Cause),
    /// An attempt has made no progress for this time.
    #[error("no data was transferred for {0:?}")]
    Stalled(Duration),
    /// The response exceeds this limit.
    #[error("the response is larger than {0} bytes")]
    TooLarge(usize),
    /// The file of an upload cannot be opened.
    #[error("cannot read the file")]
    File(#[source] std::io::Error),
    /// This or another request has used up the time for its retries.
    #[error("the server has been unavailable for too long: {0}")]
    Unavailable(String),
}

fn details(code: &str, message: &str) -> String {
    [code, message].into_iter().filter(|text| !text.is_empty()).flat_map(|text| [": ", text]).collect()
}

impl RequestError {
    /// Reads the code and message of an error response. Its other elements may repeat the signed request.
    pub(super) fn from_response(status: StatusCode, headers: &HeaderMap, body: &str) -> Self {
        let [code, message] = ["Code", "Message"].map(|name| element(name, body).unwrap_or_default().to_owned());
        Self::Status { status, code, message, retry_after: retry_after(headers, SystemTime::now()) }
    }

    pub(super) fn invalid_response(cause: impl Into<Cause>) -> Self {
        Self::InvalidResponse(cause.into())
    }

    /// Whether the server has answered with this status.
    #[must_use]
    pub fn has_status(&self, wanted: StatusCode) -> bool {
        matches!(self, Self::Status { status, .. } if *status == wanted)
    }

    /// Whether the server says that the object does not exist. A bare 404 may come from a gateway that has lost it.
    #[must_use]
    pub fn is_missing_object(&self) -> bool {
        matches!(self, Self::Status { code, .. } if code == "NoSuchKey")
    }

    /// Whether the same request can succeed later.
    pub(super) fn is_transient(&self) -> bool {
        match self {
            Self::Status { status, code, .. } => {
                matches!(status.as_u16(), 408 | 429 | 500 | 502..=504 | 520..=524)
                    || TRANSIENT_CODES.contains(&code.as_str())
            }
            Self::Transient(_) | Self::Stalled(_) => true,
            Self::Permanent(_)
            | Self::InvalidResponse(_)
            | Self::TooLarge(_)
            | Self::File(_)
            | Self::Unavailable(_) => false,
        }
    }
}
