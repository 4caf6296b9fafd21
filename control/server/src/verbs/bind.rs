//! Binds pods to nodes.

use std::sync::Arc;

use api::meta::{Epoch, Key, Resource, Uid};
use api::record::Record;
use api::requester::Requester;
use api::status::Status;
use api::verbs::AppliedChange;
use serde_json::{Value, json};
use store::Precondition;

use crate::core::{Core, RETRIES_MAX, WriteRequest, decode_record, stored_kind};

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
        let kind = stored_kind("", "pods").ok_or_else(|| Status::internal("pods are not served"))?;
        tracing::debug!(user = %requester.user, pod = %binding.pod, node = &*binding.node, dry_run, "binding pod");
        for _ in 0..RETRIES_MAX {
            let view = self.store.view();
            let (record, object) = assign_node(binding, view.get(&binding.pod), self.seam.now())?;
            if dry_run {
                return Ok(AppliedChange { key: binding.pod.clone(), revision: view.revision() });
            }
            let unchanged = Precondition::At(binding.pod.clone(), record.revision);
            let write = Self::encode_write(kind, &binding.pod, &object)?;
            // Not kept while the write waits: see `PendingObject`.
            drop((object, view));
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

/// Returns the pod with its new node, and the record it was read from.
fn assign_node<'a>(
    binding: &Binding,
    record: Option<&'a Arc<Record>>,
    now: api::meta::Timestamp,
) -> Result<(&'a Arc<Record>, Value), Status> {
    let resource = binding.pod.resource();
    let name = binding.pod.name();
    let record = record.ok_or_else(|| Status::not_found(&resource, name))?;
    let conflict = |why: &str| Err(Status::conflict(&Resource::new("", "pods/binding"), name, why));
    if let Some(uid) = &binding.uid
        && *uid != record.header.uid
    {
        let actual = &record.header.uid;
        let why = format!("Precondition failed: UID in precondition: {uid}, UID in object meta: {actual}");
        return Err(Status::conflict(&resource, name, &why));
    }
    if record.header.deletion.is_some() {
        return conflict(&format!("pod {name} is being deleted, cannot be assigned to a host"));
    }
    if let Some(node) = record.header.facts.pod().and_then(|facts| facts.node.as_deref()) {
        return conflict(&format!("pod {name} is already assigned to node \"{node}\""));
    }
    let mut object = decode_record(record)?;
    if object["spec"]["schedulingGates"].as_array().is_some_and(|gates| !gates.is_empty()) {
        return conflict(&format!("pod {name} has non-empty .spec.schedulingGates"));
    }
    object["spec"]["nodeName"] = (&*binding.node).into();
    if let Some(annotations) = binding.annotations.as_object() {
        for (key, value) in annotations {
            object["metadata"]["annotations"][key] = value.clone();
        }
    }
    let condition = json!({
        "type": "PodScheduled", "status": "True", "lastProbeTime": null, "lastTransitionTime": api::time::format(now),
    });
    if !object["status"].is_object() {
        object["status"] = json!({});
    }
    let conditions = &mut object["status"]["conditions"];
    match conditions.as_array_mut() {
        Some(conditions) => {
            conditions.retain(|existing| existing["type"] != "PodScheduled");
            conditions.push(condition);
        }
        None => *conditions = json!([condition]),
    }
    Ok((record, object))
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
        let mut errors = Vec::new();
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
        Ok(Self { pod: request.key(name)?, uid, node: node.into(), annotations })
    }
}
