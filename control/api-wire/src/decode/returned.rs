//! Objects that webhooks, policies and plugins return.

use api::status::Status;
use serde_json::Value;

use super::{Target, cannot_be_handled, conform, decode_text};
use crate::limits;

/// Decodes an object as if a client had sent it: with the same limits, and without unknown fields. `before` is the object from
/// which it was made, or null.
///
/// # Errors
/// As [`super::decode`] and [`limits::check`].
pub fn decode_returned<'a>(object: &Value, before: &Value, target: impl Into<Target<'a>>) -> Result<Value, Status> {
    let target = target.into();
    let text = limits::check(object, before)?;

    let mut object = decode_text(|_, _| Ok(object.clone()), text.as_bytes(), target, &mut Vec::new())?;
    conform(&mut object, target, &mut Vec::new()).map_err(|error| cannot_be_handled(target, &error))?;
    Ok(object)
}
