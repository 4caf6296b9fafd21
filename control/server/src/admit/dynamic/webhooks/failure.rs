//! Failures of admission webhooks. The messages are those of Kubernetes, and include their causes.

use crate::webhook::CallError;

/// A webhook that does not work.
#[derive(Debug, thiserror::Error)]
#[error("failed calling webhook \"{webhook}\": {source}")]
pub(in super::super) struct Failure {
    pub(super) webhook: String,
    pub(super) source: WebhookError,
}

/// The reason why a call has no usable result.
#[derive(Debug, thiserror::Error)]
pub(in super::super) enum WebhookError {
    #[error("could not create admission objects: webhook does not accept known AdmissionReview versions (v1, v1beta1)")]
    NoKnownVersion,
    #[error("failed to call webhook: {0}")]
    Call(#[from] CallError),
    #[error("received invalid webhook response: {0}")]
    InvalidResponse(#[from] ResponseError),
    #[error("unsupported patch type \"{0}\"")]
    UnsupportedPatchType(String),
    #[error("received undecodable patch in webhook response: {detail}")]
    UndecodablePatch { detail: String, source: serde_json::Error },
}

/// An `AdmissionReview` that is not a valid response.
#[derive(Debug, thiserror::Error)]
pub(in super::super) enum ResponseError {
    #[error("webhook response was absent")]
    Absent,
    #[error("expected response.uid=\"{expected}\", got \"{actual}\"")]
    WrongUid { expected: String, actual: String },
    #[error("expected webhook response of admission.k8s.io/v1, Kind=AdmissionReview, got {api_version}, Kind={kind}")]
    WrongKind { api_version: String, kind: String },
    #[error("illegal base64 data in response.patch: {0}")]
    PatchNotBase64(#[source] base64::DecodeError),
    #[error("webhook returned response.patch but not response.patchType")]
    PatchWithoutType,
    #[error("webhook returned response.patchType but not response.patch")]
    TypeWithoutPatch,
    #[error("validating webhook may not return {field}")]
    PatchNotAllowed { field: &'static str },
}
