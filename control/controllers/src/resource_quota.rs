//! Measures what the objects of a namespace consume when that may be less than the running total of a quota.
//!
//! The server adds to the total whenever it writes an object that consumes more (see `api::resource_quota`).

use std::cell::LazyCell;

use api::meta::{Key, Resource, Timestamp};
use api::record::Record;
use api::resource_quota::{Quota, ResourceList};
use api::view::{Event, View};
use serde_json::{Map, Value, json};
use std_ext::CollectBTree;

use crate::decision::{Decision, DecodeError};
use crate::objects::patch;

/// Time between two measurements without a reason; as kube-controller-manager.
const RESYNC_SECONDS: i64 = 300;

pub(crate) fn due(view: &View, event: &Event) -> Vec<Key> {
    let Some(key) = event.key() else { return Vec::new() };
    if key.is_resource("", "resourcequotas") {
        let has_total = |record: &Record| record.decode::<Value>().is_ok_and(|object| is_complete(&object));
        let is_due = event.after.as_ref().is_some_and(|record| !has_total(record));
        return is_due.then(|| key.clone()).into_iter().collect();
    }
    if key.namespace().is_empty() {
        return Vec::new();
    }
    let quotas = view.list(&Resource::new("", "resourcequotas"), Some(key.namespace()));
    let resource = key.resource();
    // A new object was charged in its transaction, unless the quota was created at the same time.
    let quotas = quotas.filter(|quota| event.before.is_some() || quota.revision < event.revision);
    let quotas = quotas.filter_map(|record| Some((record, Quota::of(&record.decode().ok()?))));
    // Most namespaces have no quota, and the object is only decoded for the others.
    let states = LazyCell::new(|| {
        let (before, after) = event.before.as_ref().zip(event.after.as_ref())?;
        before.decode::<Value>().ok().zip(after.decode::<Value>().ok())
    });
    let is_affected = |quota: &Quota| {
        let share = |object: &Value| quota.share(&resource, object, Timestamp::UNIX_EPOCH);
        states.as_ref().is_none_or(|(before, after)| share(before) != share(after))
    };
    let affected = quotas.filter(|(_, quota)| quota.counts(&resource) && is_affected(quota));
    affected.map(|(record, _)| record.key.clone()).collect()
}

/// Whether the status covers exactly the limits of the spec.
fn is_complete(quota: &Value) -> bool {
    quota["spec"]["hard"] == quota["status"]["hard"] && Quota::of(quota).has_total()
}

pub(crate) fn decide(view: &View, key: &Key, now: Timestamp) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    let Some(record) = view.get(key) else { return Ok(decision) };
    let object: Value = record.decode()?;
    let quota = Quota::of(&object);
    let used = quota.measure(view, key.namespace(), now, Record::decode)?;
    if used != quota.used || !is_complete(&object) {
        let hard = replacement(&object["status"]["hard"], &quota.hard);
        let used = replacement(&object["status"]["used"], &used);
        decision.change(patch(record, Some("status"), json!({"status": {"hard": hard, "used": used}})));
    }
    if let Ok(at) = Timestamp::from_second(now.as_second().saturating_add(RESYNC_SECONDS)) {
        decision.requeue(at);
    }
    Ok(decision)
}

/// A merge patch from the old amounts to the new ones.
fn replacement(old: &Value, new: &ResourceList) -> Value {
    let removed = old.as_object().into_iter().flatten().map(|(name, _)| (name.clone(), Value::Null));
    let amounts = new.iter().map(|(name, amount)| (name.clone(), Value::from(amount.to_string())));
    removed.chain(amounts).collect_btree::<Map<_, _>>().into()
}

#[cfg(test)]
mod tests;
