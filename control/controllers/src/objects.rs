//! Helpers for reading stored objects and building changes.

use std::cmp::Reverse;
use std::sync::Arc;

use api::change::{Change, Propagation};
use api::facts::{Phase, PodFacts};
use api::kind::Kind;
use api::meta::{Key, Resource, Timestamp};
use api::record::{OwnerRef, Record};
use api::selector::LabelSelector;
use api::view::View;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};
use std_ext::CollectBTree;

use crate::decision::DecodeError;

/// Returns the kind of an owner, if it is served.
pub(crate) fn find_kind<'k>(kinds: &'k [Arc<Kind>], owner: &OwnerRef) -> Option<&'k Arc<Kind>> {
    kinds.iter().find(|kind| *kind.kind == *owner.kind && kind.api_version() == *owner.api_version)
}

/// Characters that Kubernetes uses in generated names: without vowels, so that no words appear by chance.
const SAFE: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";

/// A short hash of the parts that can be used in a name. `length` is at most 32.
pub(crate) fn hash(parts: &[&str], length: usize) -> String {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update((part.len() as u64).to_be_bytes());
        hasher.update(part.as_bytes());
    }
    hasher.finalize().iter().take(length).map(|byte| char::from(SAFE[usize::from(*byte) % SAFE.len()])).collect()
}

/// Joins a base and a suffix. The base is shortened so that the result fits a pod's name (63 characters, as a host
/// name).
pub(crate) fn name_with_suffix(base: &str, suffix: &str) -> String {
    const NAME_MAX: usize = 63;
    let length = NAME_MAX - suffix.len() - 1;
    let base: String = base.chars().take(length).collect();
    format!("{}-{suffix}", base.trim_end_matches(['-', '.']))
}

/// Formats a time with seconds precision, as Kubernetes does.
pub(crate) fn format_seconds(now: Timestamp) -> String {
    Timestamp::from_second(now.as_second()).unwrap_or(now).to_string()
}

/// The owner reference of an object's controller.
pub(crate) fn controller_reference(owner: &Record, api_version: &str, kind: &str) -> Value {
    json!({
        "apiVersion": api_version,
        "kind": kind,
        "name": owner.key.name(),
        "uid": owner.header.uid.as_str(),
        "controller": true,
        "blockOwnerDeletion": true,
    })
}

/// A pod of a template, owned by `owner` of a kind that is given by its `apiVersion` and name.
pub(crate) fn pod_from_template(owner: &Record, kind: (&str, &str), template: &Value, name: &str) -> Value {
    let mut metadata = json!({
        "name": name,
        "generateName": format!("{}-", owner.key.name()),
        "namespace": owner.key.namespace(),
        "ownerReferences": [controller_reference(owner, kind.0, kind.1)],
    });
    for field in ["labels", "annotations", "finalizers"] {
        if let Some(value) = template.pointer("/metadata").and_then(|metadata| metadata.get(field)) {
            metadata[field] = value.clone();
        }
    }
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": template["spec"]})
}

/// Order in which surplus pods are deleted, as in Kubernetes: unbound, pending, not ready, of low cost, with many
/// neighbours of the same owner on their node, ready for a short time, often restarted, young.
pub(crate) fn removal_rank(pod: &Record, facts: &PodFacts, cost: i32, neighbours: usize) -> impl Ord + use<> {
    let phase = match facts.phase {
        Phase::Pending => 0,
        Phase::Unknown => 1,
        Phase::Running | Phase::Succeeded | Phase::Failed => 2,
    };
    // Of thousands of ready pods none is decoded: their times tell them apart.
    let restarts = if facts.ready || facts.phase != Phase::Running { 0 } else { most_restarts(pod) };
    let youth = Reverse((facts.ready.then_some(facts.ready_since), restarts, facts.created));
    (facts.node.is_some(), phase, facts.ready, cost, Reverse(neighbours), youth, pod.key.clone())
}

/// Restarts of the container that has the most.
fn most_restarts(pod: &Record) -> i64 {
    let pod: Value = pod.decode().unwrap_or_default();
    let containers = api::json::items(&pod, "/status/containerStatuses").iter();
    containers.map(|container| api::json::integer(container, "/restartCount")).max().unwrap_or(0)
}

/// Time of the last write that set a field of an object, by the clock of the server; `None` if it has no managers.
pub(crate) fn last_written(object: &Value) -> Option<Timestamp> {
    api::json::items(object, "/metadata/managedFields").iter().filter_map(|fields| api::time::at(fields, "/time")).max()
}

/// Owner references as JSON.
pub(crate) fn owner_references<'a>(owners: impl Iterator<Item = &'a OwnerRef>) -> Value {
    let references = owners.map(|owner| {
        let mut reference = json!({
            "apiVersion": &*owner.api_version, "kind": &*owner.kind, "name": &*owner.name, "uid": owner.uid.as_str(),
        });
        if owner.controller {
            reference["controller"] = json!(true);
        }
        if owner.block_owner_deletion {
            reference["blockOwnerDeletion"] = json!(true);
        }
        reference
    });
    Value::Array(references.collect())
}

/// Whether an object has a finalizer, and its others.
pub(crate) fn split_finalizers(object: &Record, finalizer: &str) -> Result<(bool, Vec<String>), DecodeError> {
    let object: Value = object.decode()?;
    let all = api::json::items(&object, "/metadata/finalizers").iter().filter_map(Value::as_str);
    let others: Vec<String> = all.clone().filter(|one| *one != finalizer).map(str::to_owned).collect();
    Ok((all.count() > others.len(), others))
}

/// A merge patch that is rejected if the object has changed since.
pub(crate) fn patch(record: &Record, subresource: Option<&'static str>, patch: Value) -> Change {
    Change::Patch { key: record.key.clone(), subresource, if_revision: Some(record.revision), patch }
}

/// Adds or replaces a condition. Its time changes only with its status.
pub(crate) fn put_condition(conditions: &mut Vec<Value>, mut condition: Value, now: Timestamp) {
    condition["lastTransitionTime"] = format_seconds(now).into();
    let Some(old) = conditions.iter_mut().find(|old| old["type"] == condition["type"]) else {
        return conditions.push(condition);
    };
    if old["status"] == condition["status"] {
        condition["lastTransitionTime"] = old["lastTransitionTime"].take();
    }
    *old = condition;
}

/// The merge patch that turns one object into another.
pub(crate) fn difference(before: &Value, after: &Value) -> Value {
    let (Some(old), Some(new)) = (before.as_object(), after.as_object()) else { return after.clone() };
    let removed = old.keys().filter(|name| !new.contains_key(*name)).map(|name| (name.clone(), Value::Null));
    let changed = new.iter().filter(|(name, value)| old.get(*name) != Some(value));
    let changed = changed.map(|(name, value)| (name.clone(), difference(&before[name], value)));
    removed.chain(changed).collect_btree::<Map<_, _>>().into()
}

/// Deletes exactly this object, in the background, with the default grace period of its kind.
pub(crate) fn delete(record: &Record) -> Change {
    Change::Delete {
        key: record.key.clone(),
        uid: record.header.uid.clone(),
        if_revision: None,
        propagation: Propagation::Background,
        grace: None,
    }
}

/// The resource `pods`.
pub(crate) fn pods_resource() -> Resource {
    Resource::new("", "pods")
}

/// Objects of a namespace that may match a selector: from the label index if it requires an exact value, else all of
/// them.
pub(crate) fn selectable_objects<'a>(
    view: &'a View,
    resource: &Resource,
    namespace: &str,
    selector: &LabelSelector,
) -> Box<dyn Iterator<Item = &'a Arc<Record>> + 'a> {
    match selector.exact_value() {
        Some((key, value)) => Box::new(view.with_label(resource, namespace, key, value)),
        None => Box::new(view.list(resource, Some(namespace))),
    }
}

/// Scales a number or a percentage by a total, rounded up or down.
pub(crate) fn scaled_value(amount: &IntOrString, total: i32, up: bool) -> i32 {
    match amount {
        IntOrString::Int(number) => (*number).max(0),
        IntOrString::String(text) => {
            let percent: i64 = text.trim_end_matches('%').parse().unwrap_or(0);
            let product = i64::from(total) * percent.max(0);
            i32::try_from(if up { (product + 99) / 100 } else { product / 100 }).unwrap_or(i32::MAX)
        }
    }
}

/// The key of the object's controller, if it is of the given kind.
pub(crate) fn controller_key(record: &Record, kind: &str, resource: &Resource) -> Option<Key> {
    let owner = record.controller().filter(|owner| &*owner.kind == kind)?;
    Key::new(resource, record.key.namespace(), &owner.name).ok()
}

/// Objects of one resource whose controller is `owner`.
pub(crate) fn managed_by<'a>(
    view: &'a View,
    owner: &'a Record,
    resource: &'a Resource,
) -> impl Iterator<Item = &'a Arc<Record>> {
    view.owned_by(&owner.header.uid).filter(move |record| {
        record.key.is_resource(&resource.group, &resource.plural)
            && record.controller().is_some_and(|controller| controller.uid == owner.header.uid)
    })
}
