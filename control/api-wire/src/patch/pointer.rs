//! Changes of single fields by JSON pointer (RFC 6901), as admission plugins make them.

use serde_json::{Map, Value};

use crate::limits::{DEPTH_MAX, depth};

/// Longest list that a pointer may extend.
const LIST_MAX: usize = 100_000;

/// A field that cannot be set. Each message continues a sentence that names the pointer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SetError {
    /// The pointer does not begin with a slash.
    #[error("which is not a JSON pointer to a field")]
    NoPointer,
    /// An index is no number, or would leave a gap.
    #[error("which is beyond the end of a list")]
    BeyondList,
    /// The pointer leads through a scalar.
    #[error("but a parent of that field is neither an object nor a list")]
    ScalarParent,
    /// The object would be deeper than [`DEPTH_MAX`].
    #[error("which would nest the object more than {DEPTH_MAX} levels deep")]
    TooDeep,
}

/// Splits a JSON pointer into its parts.
fn parts(pointer: &str) -> impl Iterator<Item = String> {
    pointer.split('/').skip(1).map(|part| part.replace("~1", "/").replace("~0", "~"))
}

/// Sets a value, and creates missing objects on the way to it.
///
/// # Errors
/// See [`SetError`].
pub fn set(object: &mut Value, pointer: &str, value: Value) -> Result<(), SetError> {
    if !pointer.starts_with('/') {
        return Err(SetError::NoPointer);
    }
    // Checked before anything is built, because even dropping a value needs stack for each level.
    if pointer.matches('/').count() + depth(&value) > DEPTH_MAX {
        return Err(SetError::TooDeep);
    }

    let mut target = object;
    for part in parts(pointer) {
        if target.is_null() {
            *target = Value::Object(Map::new());
        }
        target = match target {
            Value::Object(fields) => fields.entry(part).or_insert(Value::Null),
            Value::Array(items) => {
                let index = if part == "-" { Some(items.len()) } else { part.parse().ok() };
                let index = index.filter(|index| *index <= items.len() && *index < LIST_MAX);
                let index = index.ok_or(SetError::BeyondList)?;
                if index == items.len() {
                    items.push(Value::Null);
                }
                &mut items[index]
            }
            _ => return Err(SetError::ScalarParent),
        };
    }
    *target = value;
    Ok(())
}

/// Removes a value, if there is one.
pub fn remove(object: &mut Value, pointer: &str) {
    let Some((parent, _)) = pointer.rsplit_once('/') else { return };
    let last = parts(pointer).last().unwrap_or_default();
    match object.pointer_mut(parent) {
        Some(Value::Object(fields)) => drop(fields.remove(&last)),
        Some(Value::Array(items)) => {
            if let Some(index) = last.parse().ok().filter(|index| *index < items.len()) {
                items.remove(index);
            }
        }
        _ => {}
    }
}
