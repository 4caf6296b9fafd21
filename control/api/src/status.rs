//! `metav1.Status`: the error of every failed request.

use serde::{Deserialize, Serialize};

use crate::field_error::FieldError;
use crate::meta::Resource;
use crate::record::DecodeError;

/// The possible reactions to an error; every error of ours has one of these classes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorClass {
    /// The request is invalid; repeating it fails again.
    Invalid,
    /// The object has changed; read it and decide again.
    Conflict,
    /// Retry after this number of seconds.
    Retry(u32),
    /// The requester is not allowed to do this.
    Denied,
    /// A required component is temporarily unavailable.
    Unavailable,
    /// An internal error.
    Bug,
}

/// One cause in `details.causes`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cause {
    /// Machine-readable reason.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// Message.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// Path of the field.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub field: String,
}

/// `details` of a Status.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Details {
    /// Name of the object.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// API group.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub group: String,
    /// The resource (`pods`) for most reasons, the kind (`Pod`) for `Invalid`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub kind: String,
    /// Uid of the object.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub uid: String,
    /// Causes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub causes: Vec<Cause>,
    /// Seconds after which a retry makes sense.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub retry_after_seconds: u32,
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "the form that serde's skip_serializing_if asks for")]
fn is_zero(n: &u32) -> bool {
    *n == 0
}

/// `metav1.Status` with `status: Failure`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[error("{message}")]
pub struct Status {
    kind: &'static str,
    #[serde(rename = "apiVersion")]
    api_version: &'static str,
    metadata: ListMeta,
    status: &'static str,
    /// Sentence for people.
    pub message: String,
    /// `metav1.StatusReason`; empty when Kubernetes names none.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub reason: &'static str,
    /// Details.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub details: Option<Box<Details>>,
    /// HTTP status code.
    pub code: u16,
}

/// `metadata` of a Status, which only has the continue token of an interrupted list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
struct ListMeta {
    #[serde(rename = "continue", skip_serializing_if = "Option::is_none")]
    next: Option<Box<str>>,
}

impl From<DecodeError> for Status {
    fn from(error: DecodeError) -> Self {
        Self::internal(error.to_string())
    }
}

impl Status {
    /// Creates a failure with this code and reason.
    #[must_use]
    pub fn new(code: u16, reason: &'static str, message: impl Into<String>) -> Self {
        Self {
            kind: "Status",
            api_version: "v1",
            metadata: ListMeta::default(),
            status: "Failure",
            message: message.into(),
            reason,
            details: None,
            code,
        }
    }

    /// Adds a token with which an interrupted list can continue.
    #[must_use]
    pub fn with_continue(mut self, token: String) -> Self {
        self.metadata.next = Some(token.into());
        self
    }

    fn with_object(mut self, resource: &Resource, name: &str) -> Self {
        self.details = Some(Box::new(Details {
            name: name.into(),
            group: resource.group.to_string(),
            kind: resource.plural.to_string(),
            ..Details::default()
        }));
        self
    }

    /// 404: the object does not exist.
    #[must_use]
    pub fn not_found(resource: &Resource, name: &str) -> Self {
        Self::new(404, "NotFound", format!("{resource} \"{name}\" not found")).with_object(resource, name)
    }

    /// 409: the object exists already.
    #[must_use]
    pub fn already_exists(resource: &Resource, name: &str) -> Self {
        Self::new(409, "AlreadyExists", format!("{resource} \"{name}\" already exists")).with_object(resource, name)
    }

    /// 409: the object has changed since it was read, or a precondition failed.
    #[must_use]
    pub fn conflict(resource: &Resource, name: &str, why: &str) -> Self {
        let message = format!("Operation cannot be fulfilled on {resource} \"{name}\": {why}");
        Self::new(409, "Conflict", message).with_object(resource, name)
    }

    /// 409: the object has changed since it was read.
    #[must_use]
    pub fn modified(resource: &Resource, name: &str) -> Self {
        let why = "the object has been modified; please apply your changes to the latest version and try again";
        Self::conflict(resource, name, why)
    }

    /// 403: the requester is not allowed to do this.
    #[must_use]
    pub fn forbidden(resource: &Resource, name: &str, reason: &str) -> Self {
        let quoted_name = if name.is_empty() { String::new() } else { format!(" \"{name}\"") };
        Self::new(403, "Forbidden", format!("{resource}{quoted_name} is forbidden: {reason}"))
            .with_object(resource, name)
    }

    /// 422: fields are invalid; the message lists all of them. `group` and `kind` are the object's.
    #[must_use]
    pub fn invalid(group: &str, kind: &str, name: &str, errors: &[FieldError]) -> Self {
        let mut messages: Vec<String> = Vec::with_capacity(errors.len());
        for message in errors.iter().map(ToString::to_string) {
            // Duplicate errors appear once in the message, but twice in the causes.
            if !messages.contains(&message) {
                messages.push(message);
            }
        }
        let list =
            if let [message] = messages.as_slice() { message.clone() } else { format!("[{}]", messages.join(", ")) };
        let qualified_kind = if group.is_empty() { kind.to_owned() } else { format!("{kind}.{group}") };
        let mut status = Self::new(422, "Invalid", format!("{qualified_kind} \"{name}\" is invalid: {list}"));
        let causes = errors.iter().map(|error| Cause {
            reason: error.reason().into(),
            message: error.message(),
            field: error.path.clone(),
        });
        status.details = Some(Box::new(Details {
            name: name.into(),
            group: group.into(),
            kind: kind.into(),
            causes: causes.collect(),
            ..Details::default()
        }));
        status
    }

    /// 400: the request is malformed.
    #[must_use]
    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(400, "BadRequest", message)
    }

    /// 415: the body's format is not supported. `accepted` lists the supported ones.
    #[must_use]
    pub fn unsupported_media_type(accepted: &str) -> Self {
        let prefix = "the body of the request was in an unknown format - accepted media types include";
        Self::new(415, "UnsupportedMediaType", format!("{prefix}: {accepted}"))
    }

    /// 500: an internal error, for example of the disk.
    #[must_use]
    pub fn internal(message: impl std::fmt::Display) -> Self {
        Self::new(500, "InternalError", format!("Internal error occurred: {message}"))
    }

    /// 503, with the number of seconds after which to retry.
    #[must_use]
    pub fn unavailable(message: impl Into<String>, retry_after: u32) -> Self {
        let mut status = Self::new(503, "ServiceUnavailable", message);
        status.details = Some(Box::new(Details { retry_after_seconds: retry_after, ..Details::default() }));
        status
    }

    /// Returns the possible reaction to the error.
    #[must_use]
    pub fn class(&self) -> ErrorClass {
        let after = self.details.as_ref().map_or(0, |details| details.retry_after_seconds);
        match (self.code, self.reason) {
            (409, "AlreadyExists" | "Conflict") => ErrorClass::Conflict,
            (401 | 403, _) => ErrorClass::Denied,
            (429, _) => ErrorClass::Retry(after.max(1)),
            (503 | 504, _) if after > 0 => ErrorClass::Retry(after),
            (503 | 504, _) => ErrorClass::Unavailable,
            (500.., _) => ErrorClass::Bug,
            _ => ErrorClass::Invalid,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statuses_have_the_messages_of_kubernetes() {
        let deployments = Resource::new("apps", "deployments");
        assert_eq!(Status::not_found(&deployments, "x").message, "deployments.apps \"x\" not found");
        let errors = [FieldError::required("spec.a", ""), FieldError::not_supported("spec.b", "Foo", &["A", "B"])];
        let status = Status::invalid("", "Pod", "bad", &errors);
        assert_eq!(
            status.message,
            "Pod \"bad\" is invalid: [spec.a: Required value, spec.b: Unsupported value: \"Foo\": supported values: \"A\", \"B\"]"
        );
    }
}
