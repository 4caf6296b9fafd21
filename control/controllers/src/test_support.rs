//! Builds views from plain manifests, for tests.

mod model_cluster;

use std::sync::Arc;

use api::change::Change;
use api::meta::{Key, Resource, Revision, Timestamp};
use api::record::{Body, Record};
use api::view::View;
use serde_json::{Value, json};

use crate::Decision;
pub(crate) use model_cluster::ModelCluster;

/// JSON pointer to the node that the affinity of a pod names.
pub(crate) const TARGET_NODE: &str = "/spec/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution/\
    nodeSelectorTerms/0/matchFields/0/values/0";
/// 2026-11-23T12:00:00Z.
pub(crate) const NOW: i64 = 1_795_435_200;

pub(crate) fn at(seconds: i64) -> Timestamp {
    Timestamp::from_second(seconds).unwrap()
}

pub(crate) fn time(seconds: i64) -> String {
    at(seconds).to_string()
}

/// Creates a view of objects with the server's defaults. UID and creation time are set if missing.
pub(crate) fn view(objects: Vec<Value>) -> View {
    let mut view = View::new();
    for (nth, object) in objects.into_iter().enumerate() {
        put(&mut view, object, nth as u64 + 1);
    }
    view
}

pub(crate) fn put(view: &mut View, mut object: Value, revision: u64) {
    let api_version = object["apiVersion"].as_str().unwrap();
    let kind = object["kind"].as_str().unwrap();
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let kind = api_kinds::find_by_kind(group, version, kind).unwrap();
    let name = object["metadata"]["name"].as_str().unwrap().to_owned();
    if object["metadata"].get("uid").is_none() {
        object["metadata"]["uid"] = json!(format!("uid-{name}"));
    }
    if object["metadata"].get("creationTimestamp").is_none() {
        object["metadata"]["creationTimestamp"] = json!(time(NOW - 1000));
    }
    kind.strategy.set_defaults(&mut object);
    let namespace = object["metadata"]["namespace"].as_str().unwrap_or_default();
    let key = Key::new(&kind.resource(), namespace, &name).unwrap();
    let header = api::header::extract(kind, &object);
    let body = Body::encode(&object).unwrap();
    view.put(Arc::new(Record { key, revision: Revision(revision), header, body }));
}

/// Returns the same objects without indexed fields, as an earlier release may have stored them.
pub(crate) fn unindexed(view: &View) -> View {
    let mut earlier = View::new();
    for record in view.iter() {
        let mut record = Record::clone(record);
        record.header.fields = [].into();
        earlier.put(Arc::new(record));
    }
    earlier
}

/// Replaces the JSON of a stored object with text that cannot be parsed.
pub(crate) fn damage(view: &mut View, key: &Key) {
    let body = serde_json::from_value(json!({"bytes": "{", "splice": 0})).unwrap();
    view.put(Arc::new(Record { body, ..Record::clone(view.get(key).unwrap()) }));
}

/// Adds a Plugin, which is a custom resource, and so has no built-in kind.
pub(crate) fn put_plugin(view: &mut View, name: &str, spec: Value) {
    let object = json!({"apiVersion": "bireme.dev/v1", "kind": "Plugin", "metadata": {"name": name}, "spec": spec});
    put_custom(view, api::plugins::GROUP, api::plugins::PLURAL, &object);
}

/// Adds an object of any resource, without defaults.
pub(crate) fn put_custom(view: &mut View, group: &str, plural: &str, object: &Value) {
    let (namespace, name) = api::gateway::identity(object);
    let key = key(group, plural, &namespace, &name);
    // No kind has fewer fields of its own.
    let header = api::header::extract(api_kinds::find_stored("", "configmaps").unwrap(), object);
    view.put(Arc::new(Record { key, revision: Revision(1), header, body: Body::encode(object).unwrap() }));
}

pub(crate) fn key(group: &str, plural: &str, namespace: &str, name: &str) -> Key {
    Key::new(&Resource::new(group, plural), namespace, name).unwrap()
}

/// Describes each change of a decision in a short line.
pub(crate) fn lines(decision: &Decision) -> Vec<String> {
    decision.steps.iter().map(|step| line(&step.change)).collect()
}

pub(crate) fn line(change: &Change) -> String {
    match change {
        Change::Create { resource, object } => {
            let name = object["metadata"]["name"].as_str().unwrap_or_default();
            format!("create {resource} {}", name.rsplit_once('-').map_or(name, |(base, _)| base))
        }
        Change::Patch { key, subresource, patch, .. } => {
            let path = subresource.map(|subresource| format!("/{subresource}")).unwrap_or_default();
            format!("patch {}{path} {} {patch}", key.plural(), key.name())
        }
        Change::Delete { key, propagation, grace, .. } => {
            let grace = grace.map(|grace| format!(" grace {grace}")).unwrap_or_default();
            format!("delete {} {} {propagation:?}{grace}", key.plural(), key.name())
        }
        Change::Bind { pod, node, .. } => format!("bind {} to {node}", pod.name()),
        Change::FinalizeNamespace { key } => format!("finalize {}", key.name()),
        Change::Event { reason, message, .. } => format!("event {reason} {message}"),
    }
}

/// Applies a merge patch (RFC 7396).
pub(crate) fn merge(target: &mut Value, patch: &Value) {
    let Some(changes) = patch.as_object() else { return *target = patch.clone() };
    if !target.is_object() {
        *target = json!({});
    }
    for (name, change) in changes {
        if change.is_null() {
            target.as_object_mut().unwrap().remove(name);
        } else {
            merge(&mut target[name], change);
        }
    }
}
