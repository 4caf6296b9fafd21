//! The response of a webhook.

use std::collections::BTreeMap;

use api::status::{Details, Status};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use std_ext::CollectBTree;

use super::failure::{ResponseError, WebhookError};

/// The checked response of a webhook.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in super::super) struct WebhookResponse {
    allowed: bool,
    /// The reason of a denial: a `metav1.Status`, or null.
    status: Value,
    pub(super) warnings: Vec<String>,
    pub(super) audit_annotations: BTreeMap<String, String>,
    /// A JSON patch; empty if the object stays as it is.
    pub(in super::super) patch: Vec<u8>,
    patch_type: Option<String>,
}

impl WebhookResponse {
    /// Reads the `AdmissionReview` that a webhook has returned for a request with this version and UID.
    ///
    /// # Errors
    /// If the review is no valid response; the message is that of Kubernetes.
    pub(super) fn of(review: &Value, version: &str, uid: &str) -> Result<Self, ResponseError> {
        let response = &review["response"];
        if !response.is_object() {
            return Err(ResponseError::Absent);
        }
        // Early webhooks left out the UID and their kind.
        if version == "v1" {
            let actual = response["uid"].as_str().unwrap_or_default();
            if actual != uid {
                return Err(ResponseError::WrongUid { expected: uid.to_owned(), actual: actual.to_owned() });
            }
            let api_version = review["apiVersion"].as_str().unwrap_or_default();
            let kind = review["kind"].as_str().unwrap_or_default();
            if (api_version, kind) != ("admission.k8s.io/v1", "AdmissionReview") {
                let api_version =
                    if api_version.contains('/') { api_version.to_owned() } else { format!("/{api_version}") };
                return Err(ResponseError::WrongKind { api_version, kind: kind.to_owned() });
            }
        }
        let patch = STANDARD.decode(response["patch"].as_str().unwrap_or_default());
        let texts = response["warnings"].as_array().into_iter().flatten();
        let annotations = response["auditAnnotations"].as_object().into_iter().flatten();
        let patch = patch.map_err(ResponseError::PatchNotBase64)?;
        let patch_type = response["patchType"].as_str().map(str::to_owned);
        Ok(Self {
            allowed: response["allowed"] == true,
            status: response["status"].clone(),
            warnings: texts.filter_map(Value::as_str).map(str::to_owned).collect(),
            audit_annotations: annotations
                .filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())))
                .collect_btree(),
            patch_type: patch_type.or_else(|| (version != "v1" && !patch.is_empty()).then(|| "JSONPatch".to_owned())),
            patch,
        })
    }

    /// Checks the patch of a webhook that may change objects.
    pub(in super::super) fn check_patch(&self) -> Result<(), WebhookError> {
        match (&self.patch_type, self.patch.is_empty()) {
            (None, false) => Err(ResponseError::PatchWithoutType.into()),
            (Some(_), true) => Err(ResponseError::TypeWithoutPatch.into()),
            (Some(kind), false) if kind != "JSONPatch" => Err(WebhookError::UnsupportedPatchType(kind.clone())),
            _ => Ok(()),
        }
    }

    /// Refuses the patch of a webhook that may not change objects.
    pub(in super::super) fn refuse_patch(&self) -> Result<(), WebhookError> {
        let field = match (self.patch.is_empty(), &self.patch_type) {
            (false, _) => "response.patch",
            (true, Some(_)) => "response.patchType",
            (true, None) => return Ok(()),
        };
        Err(ResponseError::PatchNotAllowed { field }.into())
    }

    /// The error for the client if the webhook has refused the request.
    pub(super) fn denial(&self, webhook: &str) -> Option<Status> {
        if self.allowed {
            return None;
        }
        let text = |field: &str| self.status[field].as_str().unwrap_or_default();
        let why = match (text("message"), text("reason")) {
            ("", "") => " without explanation".to_owned(),
            ("", reason) => format!(": {reason}"),
            (message, _) => format!(": {message}"),
        };
        let code = self.status["code"].as_u64().and_then(|code| u16::try_from(code).ok()).unwrap_or_default();
        let message = format!("admission webhook \"{webhook}\" denied the request{why}");
        let mut status = Status::new(code.max(400), known_reason(text("reason")), message);
        status.details = serde_json::from_value::<Details>(self.status["details"].clone()).ok().map(Box::new);
        Some(status)
    }
}

/// Reasons of Kubernetes' own errors. Clients act on no others.
const REASONS: [&str; 20] = [
    "Unauthorized",
    "Forbidden",
    "NotFound",
    "AlreadyExists",
    "Conflict",
    "Gone",
    "Invalid",
    "ServerTimeout",
    "StoreReadError",
    "Timeout",
    "TooManyRequests",
    "BadRequest",
    "MethodNotAllowed",
    "NotAcceptable",
    "RequestEntityTooLarge",
    "UnsupportedMediaType",
    "InternalError",
    "Expired",
    "ServiceUnavailable",
    "Unknown",
];

/// The reason, if it is one of Kubernetes' own.
pub(in super::super) fn known_reason(reason: &str) -> &'static str {
    REASONS.into_iter().find(|known| *known == reason).unwrap_or_default()
}
