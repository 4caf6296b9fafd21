//! JSON patch (RFC 6902) with limits: operations can copy a document into itself, so a short patch could produce a huge
//! object.

use api::status::Status;
use json_patch::PatchOperation;
use serde_json::{Map, Value};

use super::unprocessable;
use crate::limits::{depth, too_large};

/// Most operations of one patch, as in Kubernetes.
pub const OPERATIONS_MAX: usize = 10_000;
/// Most bytes that the `copy` operations of one patch may copy in total, as in Kubernetes.
pub const COPIED_MAX: usize = 3 * 1024 * 1024;
/// Deepest level that a patch may write. JSON parsers, ours included, stop at 128 levels.
pub const DEPTH_MAX: usize = 120;

/// Applies a JSON patch: either all operations or none.
pub(super) fn apply(original: &Value, patch: &[u8]) -> Result<Value, Status> {
    let list: Vec<Map<String, Value>> =
        serde_json::from_slice(patch).map_err(|error| Status::bad_request(format!("error decoding patch: {error}")))?;
    if list.len() > OPERATIONS_MAX {
        let count = list.len();
        let message = format!("The allowed maximum operations in a JSON patch is {OPERATIONS_MAX}, got {count}");
        return Err(too_large(&message));
    }
    let mut object = original.clone();
    let mut copied = 0;
    for mut operation in list {
        apply_leniency(&mut operation, &object);
        // As in Kubernetes, malformed operations count as not fitting the object.
        let operation: PatchOperation = serde_json::from_value(operation.into()).map_err(|_| unprocessable())?;
        if let PatchOperation::Test(test) = &operation
            && test.value.is_null()
            && is_absent(&object, test.path.as_str())
        {
            continue;
        }
        let added = match &operation {
            PatchOperation::Add(add) => Some(&add.value),
            PatchOperation::Replace(replace) => Some(&replace.value),
            PatchOperation::Move(from) => object.pointer(from.from.as_str()),
            PatchOperation::Copy(from) => {
                let source = object.pointer(from.from.as_str());
                copied += source.map_or(0, size);
                source
            }
            PatchOperation::Remove(_) | PatchOperation::Test(_) => None,
        };
        if copied > COPIED_MAX {
            return Err(too_large(&format!("The operations of a JSON patch may copy at most {COPIED_MAX} bytes")));
        }
        if added.is_some_and(|value| operation.path().count() + depth(value) >= DEPTH_MAX) {
            return Err(too_large(&format!("The paths of a JSON patch may be at most {DEPTH_MAX} levels deep")));
        }
        json_patch::patch_unsafe(&mut object, std::slice::from_ref(&operation)).map_err(|_| unprocessable())?;
    }
    Ok(object)
}

/// Rewrites an operation that the RFC refuses but Kubernetes accepts. A missing `value` means null, `replace` sets an
/// absent field, `copy` of an absent field sets null, and negative indices count from the end of a list.
fn apply_leniency(operation: &mut Map<String, Value>, object: &Value) {
    let name = operation.get("op").and_then(Value::as_str).unwrap_or_default().to_owned();
    for (field, is_destination) in [("from", false), ("path", matches!(name.as_str(), "add" | "copy" | "move"))] {
        if let Some(path) = operation.get(field).and_then(Value::as_str)
            && let Some(path) = path_from_start(object, path, is_destination)
        {
            operation.insert(field.to_owned(), path.into());
        }
    }
    if matches!(name.as_str(), "add" | "replace" | "test") {
        operation.entry("value").or_insert(Value::Null);
    }
    let needed = match name.as_str() {
        "replace" => "path",
        "copy" => "from",
        _ => return,
    };
    if operation.get(needed).and_then(Value::as_str).is_some_and(|path| is_absent(object, path)) {
        operation.insert("op".to_owned(), "add".into());
        operation.entry("value").or_insert(Value::Null);
    }
}

/// The path with a positive index, if it ends with a negative one. `is_destination` allows the end of the list.
fn path_from_start(object: &Value, path: &str, is_destination: bool) -> Option<String> {
    let (parent, last) = path.rsplit_once('/')?;
    let from_end: usize = last.strip_prefix('-')?.parse().ok()?;
    let length = object.pointer(parent)?.as_array()?.len() + usize::from(is_destination);
    Some(format!("{parent}/{}", length.checked_sub(from_end)?))
}

/// Whether a field of an object is absent. As in Kubernetes, a test for null succeeds then; controllers use this to
/// check that an object has no finalizers yet.
fn is_absent(object: &Value, path: &str) -> bool {
    let parent = path.rsplit_once('/').and_then(|(parent, _)| object.pointer(parent));
    parent.is_some_and(Value::is_object) && object.pointer(path).is_none()
}

/// Estimates the length of the value's JSON in bytes.
fn size(value: &Value) -> usize {
    match value {
        Value::String(text) => text.len() + 2,
        Value::Array(items) => items.iter().map(|item| size(item) + 1).sum::<usize>() + 2,
        Value::Object(fields) => fields.iter().map(|(key, value)| key.len() + size(value) + 4).sum::<usize>() + 2,
        Value::Null | Value::Bool(_) | Value::Number(_) => 8,
    }
}
