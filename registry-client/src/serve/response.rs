//! Responses and errors in the specification's format.

use bytes::Bytes;
use http::{HeaderName, HeaderValue, Response, StatusCode, header};
use http_body_util::{BodyExt, Full, combinators::BoxBody};
use oci_distribution::errors::{OciEnvelope, OciError, OciErrorCode};
use serde_json::{Value, json};

use crate::digest::Digest;
use crate::manifest::DOCUMENT_LENGTH_MAX;
use crate::repositories::RepositoryError;

pub(super) type Body = BoxBody<Bytes, std::io::Error>;

/// Header with the digest of the content that was sent or received.
pub(super) const CONTENT_DIGEST: HeaderName = HeaderName::from_static("docker-content-digest");

/// Builds a response.
#[derive(Debug)]
pub(super) struct ResponseBuilder(Response<Body>);

impl ResponseBuilder {
    /// Starts a response without a body.
    pub(super) fn new(status: StatusCode) -> Self {
        let mut response = Response::new(full_body(Bytes::new()));
        *response.status_mut() = status;
        let version = HeaderValue::from_static("registry/2.0");
        response.headers_mut().insert("docker-distribution-api-version", version);
        Self(response).header(header::CONTENT_LENGTH, "0")
    }

    pub(super) fn bytes(status: StatusCode, media_type: &str, bytes: impl Into<Bytes>) -> Self {
        let bytes = bytes.into();
        let response = Self::new(status).header(header::CONTENT_LENGTH, &bytes.len().to_string());
        response.header(header::CONTENT_TYPE, media_type).body(full_body(bytes))
    }

    pub(super) fn json(media_type: &str, value: &Value) -> Self {
        Self::bytes(StatusCode::OK, media_type, value.to_string())
    }

    /// Sets a header. An invalid value is left out; all values come from this crate or were checked.
    pub(super) fn header(mut self, name: HeaderName, value: &str) -> Self {
        if let Ok(value) = value.parse() {
            self.0.headers_mut().insert(name, value);
        }
        self
    }

    pub(super) fn digest(self, digest: &Digest) -> Self {
        self.header(CONTENT_DIGEST, digest.as_str())
    }

    pub(super) fn body(mut self, body: Body) -> Self {
        *self.0.body_mut() = body;
        self
    }

    pub(super) fn finish(self) -> Response<Body> {
        self.0
    }
}

pub(super) fn full_body(bytes: Bytes) -> Body {
    Full::new(bytes).map_err(|never| match never {}).boxed()
}

/// Error response: a status, one of the specification's codes, and a message for people.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ErrorResponse {
    pub(super) status: StatusCode,
    pub(super) code: OciErrorCode,
    pub(super) message: String,
}

impl ErrorResponse {
    pub(super) fn new(status: StatusCode, code: OciErrorCode, message: impl Into<String>) -> Self {
        Self { status, code, message: message.into() }
    }

    pub(super) fn no_path() -> Self {
        Self::new(StatusCode::NOT_FOUND, OciErrorCode::Unsupported, "the distribution specification has no such path")
    }

    pub(super) fn no_method() -> Self {
        Self::new(
            StatusCode::METHOD_NOT_ALLOWED,
            OciErrorCode::Unsupported,
            "the endpoint does not support this method",
        )
    }

    pub(super) fn invalid_name(error: &impl std::fmt::Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, OciErrorCode::NameInvalid, error.to_string())
    }

    pub(super) fn invalid_digest(error: &impl std::fmt::Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, OciErrorCode::DigestInvalid, error.to_string())
    }

    pub(super) fn manifest_unknown(error: &impl std::fmt::Display) -> Self {
        Self::new(StatusCode::NOT_FOUND, OciErrorCode::ManifestUnknown, error.to_string())
    }

    pub(super) fn invalid_upload(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, OciErrorCode::BlobUploadInvalid, message)
    }

    pub(super) fn too_long() -> Self {
        let message = format!("a manifest has at most {DOCUMENT_LENGTH_MAX} bytes");
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, OciErrorCode::ManifestInvalid, message)
    }

    /// Converts an error of the disk.
    pub(super) fn disk(error: &std::io::Error) -> Self {
        if matches!(error.kind(), std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded) {
            let message = "the disk of the registry is full: free up disk space on the node, and push again";
            return Self::new(StatusCode::INSUFFICIENT_STORAGE, OciErrorCode::Denied, message);
        }
        tracing::warn!(%error, "the registry cannot use its disk");
        Self::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            OciErrorCode::Other("UNKNOWN".into()),
            "the registry cannot use its disk: see the node's log",
        )
    }

    pub(super) fn into_response(self) -> ResponseBuilder {
        let error = OciError { code: self.code, message: self.message, detail: Value::Null };
        let errors = json!(OciEnvelope { errors: vec![error] });
        ResponseBuilder::bytes(self.status, "application/json", errors.to_string())
    }
}

impl From<RepositoryError> for ErrorResponse {
    fn from(error: RepositoryError) -> Self {
        let bad_request = |code| Self::new(StatusCode::BAD_REQUEST, code, error.to_string());
        match &error {
            RepositoryError::ManifestUnknown { .. } => Self::manifest_unknown(&error),
            RepositoryError::BlobUnknown { .. } => {
                Self::new(StatusCode::NOT_FOUND, OciErrorCode::BlobUnknown, error.to_string())
            }
            RepositoryError::Incomplete { .. } => bad_request(OciErrorCode::ManifestBlobUnknown),
            RepositoryError::Manifest(_) => bad_request(OciErrorCode::ManifestInvalid),
            RepositoryError::Mismatch { .. } => bad_request(OciErrorCode::DigestInvalid),
            RepositoryError::Name(_) => bad_request(OciErrorCode::NameInvalid),
            RepositoryError::Disk { cause, .. } => Self::disk(cause),
        }
    }
}
