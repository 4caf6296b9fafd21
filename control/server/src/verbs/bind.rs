//! Binds pods to nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::facts::Facts;
use api::intern::intern;
use api::meta::{Epoch, Key, Resource, Timestamp, Uid};
use api::record::{Body, BodyEditor, Header, Record};
use api::requester::Requester;
use api::status::Status;
use api::verbs::AppliedChange;
use serde_json::{Value, json};
use std_ext::CollectBTree;
use store::{Precondition, Write};

use crate::core::{Core, RETRIES_MAX, WriteRequest};
use crate::{admit, errors};

type Labels<'a> = BTreeMap<&'a str, &'a str>;

/// A pod to bind, and its node.
#[derive(Clone, Debug)]
pub(crate) struct Binding {
    /// The pod.
    pub(crate) pod: Key,
    /// Precondition: the pod's UID.
    pub(crate) uid: Option<Uid>,
    /// The node.
    pub(crate) node: Arc<str>,
    /// Annotations for the pod.
    pub(crate) annotations: Value,
    /// Labels for the pod.
    pub(crate) labels: Value,
}

impl Core {
    /// Binds a pod to its node.
    ///
    /// Each binding is a write of its own. If many shared a revision, a watch that ended among them would resume from
    /// there and miss the others.
    ///
    /// # Errors
    /// 404 or 409 if the pod is gone, was replaced, or has a node already.
    pub(crate) async fn bind(
        &self,
        requester: &Requester,
        epoch: Option<Epoch>,
        binding: &Binding,
        dry_run: bool,
    ) -> Result<AppliedChange, Status> {
        tracing::debug!(user = %requester.user, pod = %binding.pod, node = &*binding.node, dry_run, "binding pod");
        for _ in 0..RETRIES_MAX {
            let view = self.store.view();
            let record = unbound_pod(binding, view.get(&binding.pod))?;
            let labels = bound_labels(binding, &record.header, admit::topology_labels(&view, &binding.node));
            let body = bound_body(binding, &record.body, labels.as_ref(), self.seam.now())?;
            if dry_run {
                return Ok(AppliedChange { key: binding.pod.clone(), revision: view.revision() });
            }
            let unchanged = Precondition::At(binding.pod.clone(), record.revision);
            let header = bound_header(binding, &record.header, labels);
            let write = Write::Put { key: binding.pod.clone(), header, body };
            // While a view is kept, each write copies parts of the store's trees.
            drop(view);
            if let Ok(applied) = self.propose(epoch, vec![unchanged], vec![write]).await? {
                return Ok(AppliedChange { key: binding.pod.clone(), revision: applied.revision });
            }
        }
        Err(conflict(binding))
    }
}

fn conflict(binding: &Binding) -> Status {
    let resource = binding.pod.resource();
    Status::conflict(&resource, binding.pod.name(), "the pod changed while it was being bound; try again")
}

/// 409 for a pod that may not be bound.
fn refusal(binding: &Binding, why: &str) -> Status {
    let name = binding.pod.name();
    Status::conflict(&Resource::new("", "pods/binding"), name, &format!("pod {name} {why}"))
}

/// Returns the pod if it is the one that is meant, and waits for a node.
fn unbound_pod<'a>(binding: &Binding, record: Option<&'a Arc<Record>>) -> Result<&'a Arc<Record>, Status> {
    let resource = binding.pod.resource();
    let name = binding.pod.name();
    let record = record.ok_or_else(|| Status::not_found(&resource, name))?;
    if let Some(uid) = &binding.uid
        && *uid != record.header.uid
    {
        let actual = &record.header.uid;
        let why = format!("Precondition failed: UID in precondition: {uid}, UID in object meta: {actual}");
        return Err(Status::conflict(&resource, name, &why));
    }
    if record.header.deletion.is_some() {
        return Err(refusal(binding, "is being deleted, cannot be assigned to a host"));
    }
    if let Some(node) = record.header.facts.pod().and_then(|facts| facts.node.as_deref()) {
        return Err(refusal(binding, &format!("is already assigned to node \"{node}\"")));
    }
    Ok(record)
}

/// Returns all labels of the bound pod; `None` if there are none to add.
fn bound_labels<'a>(binding: &'a Binding, pod: &'a Header, topology: Vec<(&'a str, &'a str)>) -> Option<Labels<'a>> {
    if topology.is_empty() && binding.labels.is_null() {
        return None;
    }

    // The pod's own labels override the node's, or its controller could lose it and create replacements without end.
    let own = pod.labels.iter().map(|(key, value)| (&**key, &**value));
    let requested = api::json::entries(&binding.labels, "").filter_map(|(key, value)| Some((key, value.as_str()?)));
    Some(topology.into_iter().chain(own).chain(requested).collect_btree())
}

/// Returns the pod with its node. Every pod is bound once, so only the fields that change are parsed.
fn bound_body(binding: &Binding, body: &Body, labels: Option<&Labels<'_>>, now: Timestamp) -> Result<Body, Status> {
    let damaged = |error| Status::internal(format!("cannot read the stored {}: {error}", binding.pod));
    let mut pod = BodyEditor::of(body).map_err(damaged)?;
    if !api::json::is_empty(&pod.spec.get("schedulingGates").map_err(damaged)?) {
        return Err(refusal(binding, "has non-empty .spec.schedulingGates"));
    }
    pod.spec.set("nodeName", (&*binding.node).into());
    pod.status.remove("nominatedNodeName");
    if let Some(labels) = labels {
        pod.metadata.set("labels", json!(labels));
    }
    if let Some(added) = binding.annotations.as_object().filter(|added| !added.is_empty()) {
        let mut annotations = pod.metadata.get("annotations").map_err(damaged)?;
        for (key, value) in added {
            annotations[key] = value.clone();
        }
        pod.metadata.set("annotations", annotations);
    }
    let mut conditions = match pod.status.get("conditions").map_err(damaged)? {
        Value::Array(conditions) => conditions,
        _ => Vec::new(),
    };
    conditions.retain(|existing| existing["type"] != "PodScheduled");
    conditions.push(json!({
        "type": "PodScheduled", "status": "True", "lastProbeTime": null, "lastTransitionTime": api::time::format(now),
    }));
    pod.status.set("conditions", conditions.into());
    pod.encode().map_err(errors::unstorable)
}

/// Returns the header that belongs to [`bound_body`].
fn bound_header(binding: &Binding, before: &Header, labels: Option<Labels<'_>>) -> Header {
    let (mut header, node) = (before.clone(), intern(&binding.node));
    for (name, value) in Arc::make_mut(&mut header.fields) {
        match &**name {
            "spec.nodeName" => *value = Arc::clone(&node),
            "status.nominatedNodeName" if !value.is_empty() => *value = intern(""),
            _ => {}
        }
    }
    if let Some(labels) = labels {
        header.labels = labels.into_iter().map(|(key, value)| (intern(key), intern(value))).collect();
    }
    if let Facts::Pod(facts) = &mut header.facts {
        facts.node = Some(node);
    }
    header
}

impl Binding {
    /// Reads a `v1 Binding` for the pod in the URL.
    ///
    /// # Errors
    /// 400 if URL and body name different pods, 422 if the target is not a node.
    pub(crate) fn of(request: &WriteRequest<'_>, body: &Value) -> Result<Self, Status> {
        let name = crate::system_fields::meta_text(body, "name");
        if !request.name.is_empty() && name != request.name {
            return Err(Status::bad_request("name in URL does not match name in Binding object"));
        }
        let target = &body["target"];
        let labels = api::field::Field::root(body).at("metadata").at("labels");
        let mut errors = api_kinds::metadata::validate_labels(&labels);
        if !matches!(target["kind"].as_str(), None | Some("" | "Node")) {
            let kind = target["kind"].as_str().unwrap_or_default();
            errors.push(api::field_error::FieldError::not_supported("target.kind", kind, &["Node", "<empty>"]));
        }
        let node = target["name"].as_str().unwrap_or_default();
        if node.is_empty() {
            errors.push(api::field_error::FieldError::required("target.name", ""));
        }
        if !errors.is_empty() {
            return Err(Status::invalid("", "Binding", name, &errors));
        }
        let uid = body["metadata"]["uid"].as_str().map(Uid::new);
        let annotations = body["metadata"]["annotations"].clone();
        Ok(Self { pod: request.key(name)?, uid, node: node.into(), annotations, labels: labels.value.clone() })
    }
}

#[cfg(test)]
mod tests {
    use api::header;

    use super::*;
    use crate::core::stored_kind;

    #[test]
    fn a_bound_pod_is_stored_as_by_any_other_write() {
        let kind = stored_kind("", "pods").unwrap();
        let ready = json!({"type": "Ready", "status": "False"});
        let container = json!({"name": "c", "resources": {"requests": {"cpu": "1"}}});
        let mut pod = json!({
            "apiVersion": "v1", "kind": "Pod", "spec": {"containers": [container], "nodeSelector": {"a": "b"}},
            "metadata": {"name": "p", "namespace": "n", "uid": "u", "annotations": {"kept": "1", "changed": "1"}},
            "status": {"conditions": [{"type": "PodScheduled", "status": "False"}, ready], "nominatedNodeName": "n2"},
        });
        let before = header::unstored_record(kind, &pod).unwrap();
        let annotations = json!({"changed": "2", "added": "2"});
        let binding =
            Binding { pod: before.key.clone(), uid: None, node: "n1".into(), annotations, labels: json!({"a": "b"}) };
        let labels = bound_labels(&binding, &before.header, vec![("zone", "z")]);
        let scheduled = json!({
            "type": "PodScheduled", "status": "True", "lastProbeTime": null, "lastTransitionTime": "1970-01-01T00:00:00Z",
        });
        pod["metadata"]["annotations"] = json!({"kept": "1", "changed": "2", "added": "2"});
        pod["spec"]["nodeName"] = "n1".into();
        pod["metadata"]["labels"] = json!({"a": "b", "zone": "z"});
        pod["status"] = json!({"conditions": [ready, scheduled]});
        let after = header::unstored_record(kind, &pod).unwrap();
        assert_eq!(bound_body(&binding, &before.body, labels.as_ref(), Timestamp::UNIX_EPOCH).unwrap(), after.body);
        assert_eq!(bound_header(&binding, &before.header, labels), after.header);
    }
}
