//! The three patch formats besides server-side apply: JSON patch, merge patch, strategic merge patch.
//!
//! Each is a pure function from an object and a patch to the patched object, which [`crate::decode::PatchContext`] then
//! validates. The limits here bound the memory and stack that a patch can use.

mod json;
mod merge;
pub mod pointer;
mod strategic;

use api::schema::Type;
use api::status::{Details, Status};
use serde_json::Value;

pub use json::{COPIED_MAX, DEPTH_MAX, OPERATIONS_MAX};

use crate::go_syntax_errors;

/// Format of a patch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatchType {
    /// A list of operations (RFC 6902).
    Json,
    /// The fields that change; null deletes (RFC 7396).
    Merge,
    /// A merge patch that merges lists by their keys (Kubernetes only). Not available for custom resources.
    Strategic,
}

impl PatchType {
    /// Returns the patch type of a `Content-Type`, ignoring its parameters. `None` for apply and anything else.
    #[must_use]
    pub fn parse(content_type: &str) -> Option<Self> {
        match content_type.split(';').next().unwrap_or_default().trim() {
            "application/json-patch+json" => Some(Self::Json),
            "application/merge-patch+json" => Some(Self::Merge),
            "application/strategic-merge-patch+json" => Some(Self::Strategic),
            _ => None,
        }
    }

    /// Applies a patch and returns the new object. A strategic patch needs the object's type; without one, lists are
    /// replaced as a whole.
    ///
    /// # Errors
    /// 400 if the patch is malformed, 413 if it exceeds a limit, 422 if it does not fit the object.
    pub fn apply(self, original: &Value, patch: &[u8], ty: Option<Type>) -> Result<Value, Status> {
        if self == Self::Json {
            return json::apply(original, patch);
        }
        let patch: Value = serde_json::from_slice(patch).map_err(|error| {
            let prefix = if self == Self::Strategic { "" } else { "error decoding patch: " };
            Status::bad_request(format!("{prefix}{}", go_syntax_errors::describe(patch, &error)))
        })?;
        match (self, ty) {
            (Self::Strategic, Some(ty)) => strategic::apply(original, patch, ty),
            _ => merge::apply(original, &patch),
        }
    }
}

/// The error of Kubernetes for a well-formed patch that does not fit the object. Like Kubernetes, it gives no reason.
fn unprocessable() -> Status {
    let mut status = Status::new(422, "Invalid", "the server rejected our request due to an error in our request");
    status.details = Some(Box::new(Details::default()));
    status
}

/// The error 400 for a merge patch that is not an object.
fn not_an_object() -> Status {
    Status::bad_request("error decoding patch: a merge patch must be a JSON object")
}

#[cfg(test)]
mod tests;
