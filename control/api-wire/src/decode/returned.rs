//! Objects that webhooks, policies and plugins return.

use api::status::Status;
use serde_json::Value;

use super::{Target, cannot_be_handled, conform, gvk, gvk_status};
use crate::limits;

/// Decodes an object as if a client had sent it: with the same limits, and without unknown fields. `before` is the object from
/// which it was made, or null.
///
/// # Errors
/// As [`super::decode`] and [`limits::check`].
pub fn decode_returned<'a>(mut object: Value, before: &Value, target: impl Into<Target<'a>>) -> Result<Value, Status> {
    let target = target.into();
    limits::check(&object, before)?;

    gvk::resolve_gvk(&mut object, target).map_err(|error| gvk_status(error, target, object.to_string().as_bytes()))?;
    conform(&mut object, target, &mut Vec::new()).map_err(|error| cannot_be_handled(target, &error))?;
    Ok(object)
}
