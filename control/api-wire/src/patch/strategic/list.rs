//! Merging of two lists: objects by their merge key, scalars by value.

use std::collections::BTreeMap;

use api::status::Status;
use serde_json::{Map, Value};
use std_ext::CollectBTree;

use super::{Directive, Object, PATCH, PatchSchema, merge_object, order, strip_directives};

/// Returns the items of a directive's list.
pub(super) fn directive_items(value: Value, directive: &str) -> Result<Vec<Value>, Status> {
    match value {
        Value::Array(items) => Ok(items),
        _ => Err(Status::bad_request(format!("invalid patch format of {directive}"))),
    }
}

/// Merges two lists. Items of the patch keep its order; other items keep their position as far as possible.
pub(super) fn merge(
    original: Vec<Value>,
    patch: Vec<Value>,
    key: Option<&'static str>,
    schema: PatchSchema<'_>,
) -> Result<Vec<Value>, Status> {
    let objects = original.iter().chain(&patch).filter(|item| item.is_object()).count();
    if original.iter().chain(&patch).any(Value::is_array) {
        return Err(super::unprocessable());
    }
    if objects == 0 {
        return Ok(order::arrange(union(&original, &patch), &patch, &original, None));
    }
    let Some(key) = key else {
        return Err(Status::bad_request("cannot merge lists of objects without a merge key"));
    };
    let objects = |items: Vec<Value>| items.into_iter().map(as_object).collect::<Result<Vec<_>, _>>();
    merge_objects(objects(original)?, objects(patch)?, key, schema)
}

fn as_object(item: Value) -> Result<Object, Status> {
    match item {
        Value::Object(fields) => Ok(fields),
        other => Err(Status::bad_request(format!("list element types are not identical: {other} among objects"))),
    }
}

fn union(original: &[Value], patch: &[Value]) -> Vec<Value> {
    let mut seen = std::collections::BTreeSet::new();
    original.iter().chain(patch).filter(|item| seen.insert(item.to_string())).cloned().collect()
}

fn merge_objects(
    mut original: Vec<Object>,
    patch: Vec<Object>,
    key: &'static str,
    schema: PatchSchema<'_>,
) -> Result<Vec<Value>, Status> {
    let mut changes = Vec::new();
    let mut replace = false;
    for mut item in patch {
        match item.get(PATCH).map(Directive::read).transpose()? {
            Some(Directive::Replace) => replace = true,
            Some(Directive::Delete) => {
                let deleted = key_of(&item, key)?;
                original.retain(|item| item.get(key) != Some(deleted));
            }
            Some(Directive::Merge) | None => {
                item.remove(PATCH);
                changes.push(item);
            }
        }
    }
    if replace {
        let items: Result<Vec<_>, _> = changes.into_iter().map(|item| strip_directives(Value::Object(item))).collect();
        return Ok(items?.into_iter().flatten().collect());
    }
    let original_order: Vec<Value> = original.iter().map(|item| key_only(item, key)).collect();
    let patch_order: Vec<Value> = changes.iter().map(|item| key_only(item, key)).collect();
    let mut indexes = BTreeMap::new();
    for (index, item) in original.iter().enumerate() {
        if let Some(value) = item.get(key) {
            indexes.entry(value.to_string()).or_insert(index);
        }
    }
    for change in changes {
        let index = *indexes.entry(key_of(&change, key)?.to_string()).or_insert(original.len());
        match original.get_mut(index) {
            Some(item) => *item = merge_object(std::mem::take(item), change, schema)?,
            None => original.push(merge_object(Map::new(), change, schema)?),
        }
    }
    let merged = original.into_iter().map(Value::Object).collect();
    Ok(order::arrange(merged, &patch_order, &original_order, Some(key)))
}

/// Returns an object with nothing but the merge key, which is enough to sort the item.
fn key_only(item: &Object, key: &str) -> Value {
    Value::Object(item.get_key_value(key).map(|(key, value)| (key.clone(), value.clone())).into_iter().collect_btree())
}

fn key_of<'a>(item: &'a Object, key: &str) -> Result<&'a Value, Status> {
    item.get(key).ok_or_else(|| {
        let item = Value::Object(item.clone());
        Status::bad_request(format!("map: {item} does not contain declared merge key: {key}"))
    })
}
