//! CustomResourceDefinitions: keeps their status, and deletes their objects before them.

use std::sync::Arc;

use api::custom_definition::{self, CLEANUP_FINALIZER, NamesInUse};
use api::meta::{Key, Resource, Timestamp};
use api::record::Record;
use api::view::{Event, View};
use serde_json::{Value, json};

use crate::decision::{Decision, DecodeError};
use crate::objects::{delete, difference, patch};

/// Most objects that one decision deletes; the rest follows when these are gone.
const BATCH: usize = 500;

/// A change of one definition may free a name that another of its group waits for. The deletion of an object matters to a
/// definition that waits for it.
pub(crate) fn due(view: &View, event: &Event) -> Vec<Key> {
    let Some(key) = event.key() else { return Vec::new() };
    if key.is_resource(custom_definition::GROUP, custom_definition::PLURAL) {
        let group = custom_definition::split_name(key.name()).map_or("", |(_, group)| group);
        let waiting = custom_definition::waiting_for_names(view, group).filter(|record| record.key != *key);
        return view.get(key).into_iter().chain(waiting).map(|record| record.key.clone()).collect();
    }
    if event.after.is_some() || key.group().is_empty() {
        return Vec::new();
    }
    let waiting =
        custom_definition::find(view, &key.resource()).filter(|definition| definition.header.deletion.is_some());
    waiting.map(|definition| definition.key.clone()).into_iter().collect()
}

pub(crate) fn decide(view: &View, key: &Key, now: Timestamp) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    let Some(record) = view.get(key) else { return Ok(decision) };
    let definition: Value = record.decode()?;
    if record.header.deletion.is_some() {
        delete_objects(view, record, &definition, &mut decision);
        return Ok(decision);
    }
    let in_use = NamesInUse::by_others(view, &definition)?;
    let status = custom_definition::status(&definition, &in_use, now);
    if status != definition["status"] {
        decision.change(patch(record, Some("status"), json!({"status": difference(&definition["status"], &status)})));
    }
    Ok(decision)
}

/// Deletes the objects of a definition. Once all are gone, the definition follows.
fn delete_objects(view: &View, record: &Arc<Record>, definition: &Value, decision: &mut Decision) {
    let finalizers = definition["metadata"]["finalizers"].as_array().cloned().unwrap_or_default();
    if !finalizers.iter().any(|finalizer| finalizer == CLEANUP_FINALIZER) {
        return;
    }
    let Some((plural, group)) = custom_definition::split_name(record.key.name()) else { return };
    let mut objects = view.list(&Resource::new(group, plural), None).peekable();
    if objects.peek().is_none() {
        let remaining: Vec<Value> = finalizers.into_iter().filter(|finalizer| finalizer != CLEANUP_FINALIZER).collect();
        decision.change(patch(record, None, json!({"metadata": {"finalizers": remaining}})));
        return;
    }
    let removable = objects.filter(|object| object.header.deletion.is_none()).take(BATCH);
    removable.for_each(|object| decision.change(delete(object)));
}

#[cfg(test)]
pub(crate) mod tests;
