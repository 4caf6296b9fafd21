//! Failures of calls, and their gRPC statuses.

use std::io;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use builder::contract::{BuildError, Location};
use dockerfile::BUILDKIT_ADVICE;
use prost::Message;
use serde_json::json;
use tonic::{Code, Status};

use crate::limits::EXCERPT_SOURCE_BYTES_MAX;
use crate::proto::{ErrorDetail, RpcStatus};

/// The type of an error detail from which clients print an excerpt of the Dockerfile.
const SOURCE_DETAIL: &str = "github.com/moby/buildkit/errdefs.Source+json";

/// The failure of a call.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("Bireme does not support {feature}: {advice}. {BUILDKIT_ADVICE}")]
    Unsupported { feature: String, advice: &'static str },
    #[error("invalid value {value:?} for {option}: expected {expected}")]
    InvalidOption { option: String, value: String, expected: &'static str },
    #[error("{0} is not allowed: add --allow {0}")]
    MissingEntitlement(&'static str),
    /// buildx reads remote files through LLB. For every remote context it looks for an optional policy file, and
    /// continues only if the message contains "not found".
    #[error(
        "remote file not found, because Bireme cannot read it on behalf of the client: download it first. {BUILDKIT_ADVICE}"
    )]
    RemoteFile,
    #[error("the build result {0:?} does not exist: its build has ended")]
    UnknownResult(String),
    #[error("the {kind} {id:?} already exists")]
    Duplicate { kind: &'static str, id: String },
    #[error("the limit of {limit} concurrent {kind}s is reached: try again when other builds have finished")]
    TooMany { kind: &'static str, limit: usize },
    #[error("timed out after {limit:?} waiting for the client's {awaited}")]
    Timeout { awaited: String, limit: Duration },
    #[error("the build was canceled")]
    Canceled,
    #[error("send the output to the client: {0}")]
    Delivery(#[source] io::Error),
    #[error(transparent)]
    Build(#[from] BuildError),
    /// The error with which the client has ended its build; usually one that it received before.
    #[error("{}", .0.message)]
    Returned(RpcStatus),
}

impl Error {
    pub(crate) fn unsupported(feature: impl Into<String>, advice: &'static str) -> Self {
        Self::Unsupported { feature: feature.into(), advice }
    }

    pub(crate) fn invalid(option: &str, value: &str, expected: &'static str) -> Self {
        Self::InvalidOption { option: option.to_owned(), value: value.to_owned(), expected }
    }

    pub(crate) fn llb() -> Self {
        Self::unsupported("LLB definitions", "build from a Dockerfile")
    }

    pub(crate) fn source_policy() -> Self {
        Self::unsupported("source policies", "remove the policy")
    }

    fn code(&self) -> Code {
        match self {
            Self::Unsupported { .. } => Code::Unimplemented,
            Self::InvalidOption { .. } => Code::InvalidArgument,
            Self::MissingEntitlement(_) => Code::PermissionDenied,
            Self::RemoteFile | Self::UnknownResult(_) => Code::NotFound,
            Self::Duplicate { .. } => Code::AlreadyExists,
            Self::TooMany { .. } => Code::ResourceExhausted,
            Self::Timeout { .. } => Code::DeadlineExceeded,
            Self::Canceled => Code::Cancelled,
            Self::Delivery(_) | Self::Build(_) => Code::Unknown,
            Self::Returned(status) if status.code == 0 => Code::Unknown,
            Self::Returned(status) => Code::from(status.code),
        }
    }
}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        let (code, message) = (error.code(), error.to_string());
        let details = match error {
            Error::Build(BuildError { location: Some(location), .. }) => Vec::from_iter(source_detail(&location)),
            Error::Returned(status) => status.details,
            _ => return Self::new(code, message),
        };
        let status = RpcStatus { code: code.into(), message: message.clone(), details };
        Self::with_details(code, message, status.encode_to_vec().into())
    }
}

/// Describes the failed instruction, unless the Dockerfile is too large for a header.
fn source_detail(location: &Location) -> Option<ErrorDetail> {
    (location.content.len() <= EXCERPT_SOURCE_BYTES_MAX).then(|| {
        let source = json!({
            "info": {"filename": location.file, "data": BASE64_STANDARD.encode(&location.content), "language": "Dockerfile"},
            "ranges": [{"start": {"line": location.lines.first}, "end": {"line": location.lines.last}}],
        });
        ErrorDetail { type_url: SOURCE_DETAIL.to_owned(), value: source.to_string().into() }
    })
}

#[cfg(test)]
mod tests {
    use dockerfile::plan::Lines;

    use super::*;

    #[test]
    fn a_failed_instruction_keeps_its_location_when_the_client_returns_it() {
        let location = Location {
            file: "Dockerfile".into(),
            content: "FROM a\nRUN b\n".into(),
            lines: Lines { first: 2, last: 2 },
        };
        let error = BuildError { cause: "exit code: 1".into(), location: Some(Box::new(location)), exit_code: Some(1) };
        let sent = Status::from(Error::Build(error));

        let returned = Status::from(Error::Returned(RpcStatus::decode(sent.details()).unwrap()));
        assert_eq!((returned.code(), returned.message()), (Code::Unknown, "exit code: 1"));

        let detail = RpcStatus::decode(returned.details()).unwrap().details.remove(0);
        let source: serde_json::Value = serde_json::from_slice(&detail.value).unwrap();
        assert_eq!(source["ranges"][0]["start"]["line"], 2);
        assert_eq!(source["info"]["data"], "RlJPTSBhClJVTiBiCg==");
    }
}
