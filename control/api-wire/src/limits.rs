//! Limits of an object's size and depth. They are the same for clients, webhooks, policies and plugins.

use std::io;

use api::status::Status;
use serde_json::Value;

/// Maximum length of a request body in bytes, as in kube-apiserver.
pub const LENGTH_MAX: usize = 3 << 20;
/// Maximum number of nested objects and lists in an object, including itself. Parsers stop at 127 levels, and must also read
/// its `managedFields`, and the lists, tables and reviews that contain it.
pub const DEPTH_MAX: usize = 115;
/// Levels by which `managedFields` are deeper than the fields that they describe.
const MANAGED_FIELDS_LEVELS: usize = 5;

/// The number of nested objects and lists in a value; zero for a scalar.
#[must_use]
pub fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(fields) => 1 + fields.values().map(depth).max().unwrap_or(0),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => 0,
    }
}

/// The depth of an object, where `managedFields` count like the fields that they describe.
fn object_depth(object: &Value) -> usize {
    let metadata_field = |(name, value): (&String, &Value)| match name.as_str() {
        "managedFields" => (2 + depth(value)).saturating_sub(MANAGED_FIELDS_LEVELS),
        _ => 2 + depth(value),
    };
    let field = |(name, value): (&String, &Value)| match value.as_object().filter(|_| name == "metadata") {
        Some(metadata) => metadata.iter().map(metadata_field).fold(2, usize::max),
        None => 1 + depth(value),
    };
    object.as_object().map_or_else(|| depth(object), |fields| fields.iter().map(field).fold(1, usize::max))
}

/// Checks the depth of an object. One that release 0.1.1 has accepted may stay as deep as it was `before`, so that it can
/// be changed and deleted. A new object was null before.
///
/// # Errors
/// 413 if it is too deep.
pub fn check_depth(object: &Value, before: &Value) -> Result<(), Status> {
    match object_depth(object) {
        depth if depth <= DEPTH_MAX || depth <= object_depth(before) => Ok(()),
        depth => Err(too_large(&format!("the object is nested {depth} levels deep, but the limit is {DEPTH_MAX}"))),
    }
}

/// Checks the depth and length of an object that did not arrive in a request body.
///
/// # Errors
/// 413 if it is too deep or too long.
pub fn check(object: &Value, before: &Value) -> Result<(), Status> {
    check_depth(object, before)?;
    match json_length(object) {
        ..=LENGTH_MAX => Ok(()),
        length => Err(too_large(&format!("the object has {length} bytes, but the limit is {LENGTH_MAX}"))),
    }
}

/// The length of a value's JSON text in bytes.
fn json_length(value: &Value) -> usize {
    let mut counter = ByteCounter(0);
    serde_json::to_writer(&mut counter, value).map_or(usize::MAX, |()| counter.0)
}

/// A writer that counts its bytes instead of storing them.
struct ByteCounter(usize);

impl io::Write for ByteCounter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The number of nested objects and lists in JSON text, which is not parsed.
pub(crate) fn text_depth(text: &[u8]) -> usize {
    let (mut depth, mut deepest) = (0_usize, 0);
    let (mut is_quoted, mut is_escaped) = (false, false);
    for byte in text {
        match (byte, is_quoted) {
            (b'"', _) if !is_escaped => is_quoted = !is_quoted,
            (b'{' | b'[', false) => depth += 1,
            (b'}' | b']', false) => depth = depth.saturating_sub(1),
            _ => {}
        }
        is_escaped = *byte == b'\\' && is_quoted && !is_escaped;
        deepest = deepest.max(depth);
    }
    deepest
}

pub(crate) fn too_large(reason: &str) -> Status {
    Status::new(413, "RequestEntityTooLarge", format!("Request entity too large: {reason}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn nested(levels: usize) -> Value {
        (0..levels).fold(json!(1), |inner, level| if level % 2 == 0 { json!({"a": inner}) } else { json!([inner]) })
    }

    #[test]
    fn an_object_may_be_too_deep_only_if_it_was_before() {
        let object = |levels: usize| json!({"metadata": {}, "spec": nested(levels - 1)});
        assert_eq!(check_depth(&object(DEPTH_MAX), &Value::Null), Ok(()));
        let refusal = check_depth(&object(DEPTH_MAX + 1), &object(DEPTH_MAX)).unwrap_err();
        assert!(refusal.message.ends_with("nested 116 levels deep, but the limit is 115"), "{refusal}");
        assert_eq!(check_depth(&object(126), &object(126)), Ok(()));
        assert!(check_depth(&object(127), &object(126)).is_err());
    }

    #[test]
    fn managed_fields_may_be_as_deep_as_those_of_the_deepest_object() {
        let object = |levels| json!({"metadata": {"managedFields": [{"fieldsV1": nested(levels)}]}});
        assert_eq!(check_depth(&object(DEPTH_MAX + 1), &Value::Null), Ok(()));
        assert!(check_depth(&object(DEPTH_MAX + 2), &Value::Null).is_err());
    }

    #[test]
    fn the_length_limit_is_that_of_the_json_text() {
        // Ten bytes of JSON: an escaped control character, an escaped quote and a letter of two bytes.
        let text = |padding: usize| format!("\u{1}\"é{}", "x".repeat(padding));
        let fitting = LENGTH_MAX - r#"{"a":""}"#.len() - 10;
        assert_eq!(check(&json!({"a": text(fitting)}), &Value::Null), Ok(()));
        let refusal = check(&json!({"a": text(fitting + 1)}), &Value::Null).unwrap_err();
        assert!(refusal.message.ends_with("the object has 3145729 bytes, but the limit is 3145728"), "{refusal}");
    }

    #[test]
    fn brackets_in_strings_are_not_counted() {
        let value = json!({"a": ["[[{\\", "\"[[", {}], "b": {}});
        assert_eq!((text_depth(value.to_string().as_bytes()), depth(&value)), (3, 3));
    }
}
