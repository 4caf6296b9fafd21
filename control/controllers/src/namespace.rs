//! Namespace deletion: deletes the content first, then the namespace.

use api::change::Change;
use api::meta::Key;
use api::view::{Event, View};

use crate::decision::{Decision, DecodeError};
use crate::objects::delete;

/// Maximum number of objects deleted by one decision; the rest follows when these are gone.
const BATCH: usize = 500;

pub(crate) fn due(view: &View, event: &Event) -> Vec<Key> {
    let Some(key) = event.key() else { return Vec::new() };
    if key.is_resource("", "namespaces") {
        return vec![key.clone()];
    }
    // Creation or deletion of an object only matters to a namespace that is being deleted.
    if event.before.is_some() && event.after.is_some() || key.namespace().is_empty() {
        return Vec::new();
    }
    view.find("", "namespaces", "", key.namespace())
        .filter(|namespace| namespace.header.deletion.is_some())
        .map(|namespace| namespace.key.clone())
        .into_iter()
        .collect()
}

pub(crate) fn decide(view: &View, key: &Key) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    let Some(namespace) = view.get(key).filter(|namespace| namespace.header.deletion.is_some()) else {
        return Ok(decision);
    };
    let mut has_content = false;
    // Also kinds whose definition is gone.
    for resource in view.resources() {
        for record in view.list(&resource, Some(key.name())) {
            has_content = true;
            if record.header.deletion.is_none() && decision.steps.len() < BATCH {
                decision.change(delete(record));
            }
        }
    }
    let object: serde_json::Value = crate::objects::decode(namespace)?;
    let has_finalizers =
        object.pointer("/spec/finalizers").and_then(serde_json::Value::as_array).is_some_and(|list| !list.is_empty());
    if !has_content && has_finalizers {
        decision.change(Change::FinalizeNamespace { key: key.clone() });
    }
    Ok(decision)
}

#[cfg(test)]
mod tests;
