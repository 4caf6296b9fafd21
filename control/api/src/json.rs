//! Access to untyped JSON objects. Absent values, null and values of other types read as empty.

mod omitted;

use serde_json::{Map, Value};

pub use omitted::Omitted;

/// Returns the value at a JSON pointer. [`Value::pointer`] copies each part of it, which takes longer than the search.
pub(crate) fn at<'a>(object: &'a Value, pointer: &str) -> Option<&'a Value> {
    let Some(mut path) = pointer.strip_prefix('/') else { return object.pointer(pointer) };
    let mut value = object;
    // Parts are so short that a loop over their bytes is faster than the searches of `str`.
    loop {
        let end = path.bytes().position(|byte| matches!(byte, b'/' | b'~')).unwrap_or(path.len());
        let (part, rest) = path.split_at(end);
        if rest.starts_with('~') {
            return object.pointer(pointer);
        }
        value = match value {
            Value::Object(fields) => fields.get(part)?,
            Value::Array(items) => items.get(part.parse::<usize>().ok()?)?,
            _ => return None,
        };
        let Some(next) = rest.strip_prefix('/') else { return Some(value) };
        path = next;
    }
}

/// Returns the value below nested fields, for changing it. Unlike [`Value::pointer_mut`], it allocates nothing.
pub fn nested_mut<'a>(object: &'a mut Value, names: &[&str]) -> Option<&'a mut Value> {
    names.iter().try_fold(object, |value, name| value.get_mut(name))
}

/// Returns the string at a JSON pointer.
pub fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    at(object, pointer).and_then(Value::as_str).unwrap_or_default()
}

/// Returns the integer at a JSON pointer.
pub fn integer(object: &Value, pointer: &str) -> i64 {
    at(object, pointer).and_then(Value::as_i64).unwrap_or_default()
}

/// Returns the boolean at a JSON pointer.
pub fn boolean(object: &Value, pointer: &str) -> bool {
    at(object, pointer).and_then(Value::as_bool).unwrap_or_default()
}

/// Returns the items of the list at a JSON pointer.
pub fn items<'a>(object: &'a Value, pointer: &str) -> &'a [Value] {
    at(object, pointer).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// Returns the fields of the object at a JSON pointer.
pub fn entries<'a>(object: &'a Value, pointer: &str) -> impl Iterator<Item = (&'a str, &'a Value)> + use<'a> {
    at(object, pointer).and_then(Value::as_object).into_iter().flatten().map(|(key, value)| (key.as_str(), value))
}

/// Whether a value is empty: null, or an empty string, list or object.
pub fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        Value::Bool(_) | Value::Number(_) => false,
    }
}

/// Returns the object in a field, which is created if it is absent or null; `None` if the field has another type.
pub fn object_entry<'a>(object: &'a mut Value, name: &str) -> Option<&'a mut Map<String, Value>> {
    let value = object.as_object_mut()?.entry(name).or_insert(Value::Null);
    if value.is_null() {
        *value = Value::Object(Map::new());
    }
    value.as_object_mut()
}

/// Like [`object_entry`], as a [`Value`].
pub fn value_entry<'a>(object: &'a mut Value, name: &str) -> Option<&'a mut Value> {
    object_entry(object, name)?;
    object.get_mut(name)
}

/// Returns the items of a list in a field, for changing them.
pub fn items_mut<'a>(object: &'a mut Value, name: &str) -> &'a mut [Value] {
    object.get_mut(name).and_then(Value::as_array_mut).map_or(&mut [], Vec::as_mut_slice)
}

/// Sets a field. Does nothing if `object` is not an object, where assigning to an index would panic.
pub fn set(object: &mut Value, name: &str, value: impl Into<Value>) {
    if let Some(fields) = object.as_object_mut() {
        fields.insert(name.to_owned(), value.into());
    }
}

/// Sets a field that is absent, null or an empty string. Does nothing if `object` is not an object.
pub fn set_default(object: &mut Value, name: &str, value: impl Into<Value>) {
    let Some(fields) = object.as_object_mut() else { return };
    if fields.get(name).is_none_or(|old| old.is_null() || *old == "") {
        fields.insert(name.to_owned(), value.into());
    }
}

/// Sets a number that is absent, null or zero, for fields in which zero means "not given".
pub fn set_default_number(object: &mut Value, name: &str, value: i64) {
    let Some(fields) = object.as_object_mut() else { return };
    if fields.get(name).is_none_or(|old| old.is_null() || *old == 0) {
        fields.insert(name.to_owned(), value.into());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn pointers_lead_through_objects_and_lists() {
        let object = json!({"a": {"b/c": "escaped", "d": ["x", "y"]}});
        let texts =
            ["/a/d/1", "/a/b~1c", "/a/d/2", "/a/d/x", "/a/missing/d", "a"].map(|pointer| text(&object, pointer));
        assert_eq!(texts, ["y", "escaped", "", "", "", ""]);
        assert_eq!(text(&json!("whole"), ""), "whole");
    }
}
