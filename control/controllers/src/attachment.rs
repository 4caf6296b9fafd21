//! Attaches CSI volumes to the nodes of their pods through VolumeAttachments, and detaches them.
//!
//! A node mounts a volume only after it has seen the volume in both `volumesInUse` and `volumesAttached` of its Node.
//! The entry in `volumesAttached` is removed before a detachment, and only from a revision that does not have the volume
//! in use. So a volume is never detached while it is mounted, unless an administrator declares its node out of service.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use api::change::Change;
use api::facts::Phase;
use api::json::{items, text};
use api::meta::{Key, Resource, Timestamp};
use api::record::Record;
use api::storage::{CsiDriver, CsiSource, Volume, claims_of_pod, may_have_claims, pods_using_claim};
use api::view::{Event, View};
use serde_json::{Value, json};
use std_ext::CollectBTree;

use crate::decision::{Decision, DecodeError};
use crate::objects::{delete, patch};
use crate::pod_garbage::OUT_OF_SERVICE;

const GROUP: &str = "storage.k8s.io";
const ATTACHMENTS: &str = "volumeattachments";
const VOLUMES: &str = "persistentvolumes";
const CLAIMS: &str = "persistentvolumeclaims";

fn is_csi(volume: &Record) -> bool {
    volume.body.contains("\"volumeHandle\"")
}

/// Returns the node of a pod that may need volumes there.
fn active_node(pod: &Record) -> Option<&str> {
    let facts = pod.header.facts.pod()?;
    facts.node.as_deref().filter(|_| facts.constrained && !matches!(facts.phase, Phase::Succeeded | Phase::Failed))
}

fn bound_volume<'a>(view: &'a View, claim: &Record) -> Option<&'a Record> {
    let name = claim.header.facts.storage()?.other.as_deref()?;
    view.find("", VOLUMES, "", name).map(|volume| &**volume).filter(|volume| is_csi(volume))
}

/// Returns the CSI volumes of a pod's claims.
fn volumes_of_pod<'a>(view: &'a View, pod: &Record) -> Vec<&'a Record> {
    let object: Value = if may_have_claims(pod) { pod.decode().unwrap_or_default() } else { Value::Null };
    let claims = claims_of_pod(&object).filter_map(|(name, _)| view.find("", CLAIMS, pod.key.namespace(), &name));
    claims.filter_map(|claim| bound_volume(view, claim)).collect()
}

/// Returns the VolumeAttachments whose JSON contains a text.
fn attachments_mentioning<'a>(view: &'a View, name: &'a str) -> impl Iterator<Item = &'a Record> {
    view.list(&Resource::new(GROUP, ATTACHMENTS), None)
        .map(|record| &**record)
        .filter(|record| record.body.contains(name))
}

fn attached_volume(attachment: &Record) -> Option<Key> {
    let object: Value = attachment.decode().ok()?;
    Key::new(&Resource::new("", VOLUMES), "", object["spec"]["source"]["persistentVolumeName"].as_str()?).ok()
}

pub(crate) fn due(view: &View, event: &Event) -> Vec<Key> {
    let Some(record) = event.after.as_deref().or(event.before.as_deref()) else { return Vec::new() };
    let (key, versions) = (&record.key, [event.before.as_deref(), event.after.as_deref()]);

    if key.is_resource("", "pods") {
        let [before, after] = versions.map(|pod| pod.and_then(active_node));
        let volumes = if before == after { Vec::new() } else { volumes_of_pod(view, record) };
        volumes.into_iter().map(|volume| volume.key.clone()).collect()
    } else if key.is_resource("", "nodes") {
        let has_attachments = versions.into_iter().flatten().any(|node| node.body.contains("kubernetes.io/csi/"));
        let concerns_volumes = has_attachments || versions.contains(&None);
        let attachments = concerns_volumes.then(|| attachments_mentioning(view, key.name()));
        attachments.into_iter().flatten().filter_map(attached_volume).collect()
    } else if key.is_resource("", VOLUMES) && is_csi(record) {
        vec![key.clone()]
    } else if key.is_resource("", CLAIMS) {
        bound_volume(view, record).map(|volume| volume.key.clone()).into_iter().collect()
    } else if key.is_resource(GROUP, ATTACHMENTS) && event.after.is_some() {
        attached_volume(record).into_iter().collect()
    } else if key.is_resource(GROUP, ATTACHMENTS) {
        // Another PersistentVolume with the same handle may have waited for the detachment.
        let own = attached_volume(record);
        let source = own.as_ref().and_then(|key| view.get(key)?.decode::<Value>().ok()).unwrap_or_default();
        let handle = source["spec"]["csi"]["volumeHandle"].to_string();
        let volumes = view.list(&Resource::new("", VOLUMES), None).filter(|volume| volume.body.contains(&handle));
        volumes.map(|volume| volume.key.clone()).chain(own).collect()
    } else if key.is_resource(GROUP, "csidrivers") {
        all(view)
    } else {
        Vec::new()
    }
}

pub(crate) fn all(view: &View) -> Vec<Key> {
    view.list(&Resource::new("", VOLUMES), None)
        .filter(|volume| is_csi(volume))
        .map(|volume| volume.key.clone())
        .collect()
}

pub(crate) fn decide(view: &View, key: &Key, _now: Timestamp) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    let Some(record) = view.get(key) else { return Ok(decision) };
    let volume = Volume::of(&record.decode()?);
    let Some(source) = &volume.csi else { return Ok(decision) };
    let attacher = Attacher { view, volume: &volume, source };

    for attachment in attachments_mentioning(view, key.name()) {
        attacher.follow_attachment(attachment, &mut decision)?;
    }

    let driver = view.find(GROUP, "csidrivers", "", &source.driver).map(|driver| driver.decode()).transpose()?;
    if CsiDriver::of(&driver.unwrap_or_default()).requires_attachment() {
        attacher.attach_for_pods(&mut decision)?;
    }
    Ok(decision)
}

/// Decides about the attachments of one PersistentVolume.
struct Attacher<'a> {
    view: &'a View,
    volume: &'a Volume,
    source: &'a CsiSource,
}

impl Attacher<'_> {
    /// Whether a pod on the node uses the storage, through any PersistentVolume.
    fn is_needed_on(&self, node: &str) -> Result<bool, DecodeError> {
        let pods = self.view.on_node(node).filter(|pod| active_node(pod).is_some());
        for volume in pods.flat_map(|pod| volumes_of_pod(self.view, pod)) {
            let other = CsiSource::of(&volume.decode::<Value>()?["spec"]["csi"]);
            if other.is_some_and(|other| other.unique_name() == self.source.unique_name()) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Reports an attachment in its Node's status, and deletes it once the node no longer needs it.
    fn follow_attachment(&self, record: &Record, decision: &mut Decision) -> Result<(), DecodeError> {
        let attachment: Value = record.decode()?;
        let node_name = text(&attachment, "/spec/nodeName");
        if record.key.name() != self.source.attachment_name(node_name) {
            return Ok(());
        }

        let node_record = self.view.find("", "nodes", "", node_name);
        let node: Value = node_record.map(|node| node.decode()).transpose()?.unwrap_or_default();
        let name = self.source.unique_name();
        let is_in_use = items(&node, "/status/volumesInUse").iter().any(|volume| *volume == *name)
            && !items(&node, "/spec/taints").iter().any(|taint| taint["key"] == OUT_OF_SERVICE);
        let stays = node_record.is_some() && (is_in_use || self.is_needed_on(node_name)?);
        let is_deleting = record.header.deletion.is_some();

        let reported = items(&node, "/status/volumesAttached");
        let is_usable = stays && !is_deleting && attachment["status"]["attached"] == true;
        if let Some(node) = node_record
            && is_usable != reported.iter().any(|volume| volume["name"] == *name)
        {
            let others = reported.iter().filter(|volume| volume["name"] != *name).cloned();
            let volumes: Vec<Value> =
                others.chain(is_usable.then(|| json!({"name": name, "devicePath": ""}))).collect();
            // The detachment is decided again once this change has been applied.
            decision.change(patch(node, Some("status"), json!({"status": {"volumesAttached": volumes}})));
        } else if !stays && !is_deleting {
            decision.change(delete(record));
        }
        Ok(())
    }

    /// Returns the nodes that have the storage attached, or may still have.
    fn attached_nodes(&self) -> Result<BTreeSet<String>, DecodeError> {
        let nodes = self.view.list(&Resource::new("", "nodes"), None).map(|node| node.key.name().to_owned());
        let mut nodes: BTreeSet<String> = nodes.collect_btree();
        for attachment in attachments_mentioning(self.view, &self.volume.name) {
            nodes.insert(text(&attachment.decode()?, "/spec/nodeName").to_owned());
        }

        nodes.retain(|node| self.view.find(GROUP, ATTACHMENTS, "", &self.source.attachment_name(node)).is_some());
        Ok(nodes)
    }

    fn attach_for_pods(&self, decision: &mut Decision) -> Result<(), DecodeError> {
        let Some(claim) = &self.volume.claim else { return Ok(()) };
        let bound = self
            .view
            .find("", CLAIMS, &claim.namespace, &claim.name)
            .filter(|found| found.header.uid.as_str() == claim.uid);
        if bound
            .and_then(|claim| bound_volume(self.view, claim))
            .is_none_or(|volume| volume.key.name() != self.volume.name)
        {
            return Ok(());
        }

        let is_shared = self.volume.modes.iter().any(|mode| mode.ends_with("Many"));
        let mut attached = self.attached_nodes()?;
        for pod in pods_using_claim(self.view, &claim.namespace, &claim.name) {
            let node = active_node(pod).filter(|node| self.view.find("", "nodes", "", node).is_some());
            let Some(node) = node.filter(|node| !attached.contains(*node)) else { continue };

            if let Some(other) = attached.first().filter(|_| !is_shared) {
                let message = format!(
                    "Multi-Attach error for volume {:?} Volume is attached to node {other}. If that machine is shut down \
                     for good, delete its Node or give it the taint {OUT_OF_SERVICE}:NoExecute",
                    self.volume.name
                );
                let (about, uid) = (pod.key.clone(), pod.header.uid.clone());
                decision.change(Change::Event { about, uid, warning: true, reason: "FailedAttachVolume", message });
            } else {
                let source = json!({"persistentVolumeName": self.volume.name});
                let spec = json!({"attacher": self.source.driver, "nodeName": node, "source": source});
                let object = json!({"metadata": {"name": self.source.attachment_name(node)}, "spec": spec});
                decision.change(Change::Create { resource: Resource::new(GROUP, ATTACHMENTS), object });
                attached.insert(node.to_owned());
            }
        }
        Ok(())
    }
}
