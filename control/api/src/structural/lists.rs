//! Lists whose items must be different: sets, and lists that are maps by the keys of their items.

use std::collections::HashMap;
use std::sync::Arc;

use serde_json::{Map, Value};
use std_ext::CollectBTree;

use super::{ListType, StructuralSchema};
use crate::field_error::FieldError;

impl StructuralSchema {
    /// Returns an error for every item that occurs again in a set, or whose keys do in a map.
    #[must_use]
    pub fn validate_lists(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Vec::new();
        visit(self, object, &mut String::new(), &mut errors);
        errors
    }
}

fn visit(schema: &StructuralSchema, value: &Value, path: &mut String, errors: &mut Vec<FieldError>) {
    let length = path.len();
    match value {
        Value::Object(fields) => {
            for (name, value) in fields.iter().filter(|(_, value)| value.is_object() || value.is_array()) {
                let Some(field) = schema.field(name) else { continue };
                if schema.property(name).is_none() {
                    path.push_str(&format!("[{name}]"));
                } else {
                    path.push_str(if length == 0 { "" } else { "." });
                    path.push_str(name);
                }
                visit(field, value, path, errors);
                path.truncate(length);
            }
        }
        Value::Array(items) => {
            match &schema.list_type {
                Some(ListType::Set) => report_repeated(items, path, errors),
                Some(ListType::Map(keys)) => check_keys(items, keys, path, errors),
                Some(ListType::Atomic) | None => {}
            }
            let Some(schema) = &schema.items else { return };
            for (index, item) in items.iter().enumerate() {
                path.push_str(&format!("[{index}]"));
                visit(schema, item, path, errors);
                path.truncate(length);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

fn check_keys(items: &[Value], keys: &[Arc<str>], path: &str, errors: &mut Vec<FieldError>) {
    let malformed = items.iter().enumerate().find(|(_, item)| !item.is_object() && !item.is_null());
    if let Some((index, item)) = malformed {
        let reason = "must be an object for an array of list-type map";
        errors.push(FieldError::invalid(format!("{path}[{index}]"), item, reason));
        return;
    }
    let key_of = |item: &Value| {
        let parts = keys.iter().filter_map(|key| item.get(&**key).map(|value| (key.to_string(), value.clone())));
        Value::Object(parts.collect_btree::<Map<_, _>>())
    };
    report_repeated(&items.iter().map(key_of).collect::<Vec<_>>(), path, errors);
}

/// Reports the second occurrence of every repeated item.
fn report_repeated(items: &[Value], path: &str, errors: &mut Vec<FieldError>) {
    if items.len() < 2 {
        return;
    }
    let mut counts: HashMap<String, usize> = HashMap::with_capacity(items.len());
    for (index, item) in items.iter().enumerate() {
        let count = counts.entry(item.to_string()).or_default();
        *count += 1;
        if *count == 2 {
            errors.push(FieldError::duplicate(format!("{path}[{index}]"), item));
        }
    }
}
