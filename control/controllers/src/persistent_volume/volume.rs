//! Decisions about one PersistentVolume: its phase, and its reclaim policy after the claim is deleted.

use api::meta::Timestamp;
use api::record::Record;
use api::storage::{
    BOUND_BY_CONTROLLER, Claim, ClaimReference, DIRECTORY_FINALIZER, DIRECTORY_PROVISIONER, NODE_LABEL,
    RECYCLED_ANNOTATION, ReclaimPolicy, Volume, VolumeSource, may_remove_directory, use_annotation,
};
use api::view::View;
use serde_json::{Value, json};

use super::{CLAIMS, event, first_ready_node};
use crate::decision::{Decision, DecodeError};
use crate::objects::{delete, format_seconds, patch};

/// A volume with the decision about it.
struct VolumeSync<'a> {
    view: &'a View,
    record: &'a Record,
    object: Value,
    volume: Volume,
    now: Timestamp,
    decision: &'a mut Decision,
}

pub(super) fn decide(view: &View, record: &Record, now: Timestamp, decision: &mut Decision) -> Result<(), DecodeError> {
    let object: Value = record.decode()?;
    let volume = Volume::of(&object);
    let claim = match &volume.claim {
        Some(reference) if !reference.uid.is_empty() => view.find("", CLAIMS, &reference.namespace, &reference.name),
        _ => None,
    };
    let claim = match claim {
        Some(claim) => Some((&**claim, Claim::of(&claim.decode()?))),
        None => None,
    };
    let mut sync = VolumeSync { view, record, object, volume, now, decision };
    sync.release_from_lost_node();
    match sync.volume.claim.clone() {
        Some(reference) if !reference.uid.is_empty() => {
            sync.sync_claimed(&reference, claim.filter(|(_, claim)| claim.uid == reference.uid));
        }
        // Available, or reserved for a claim that doesn't exist yet.
        _ => sync.set_phase("Available", ""),
    }
    Ok(())
}

impl VolumeSync<'_> {
    /// The directory was lost with its node, so nobody is left to remove the finalizer.
    fn release_from_lost_node(&mut self) {
        let node = self.volume.labels[NODE_LABEL].as_str().unwrap_or_default();
        let finalizers = self.object["metadata"]["finalizers"].as_array().cloned().unwrap_or_default();
        let has_finalizer = finalizers.iter().any(|finalizer| finalizer == DIRECTORY_FINALIZER);
        if self.volume.is_deleting && has_finalizer && self.view.find("", "nodes", "", node).is_none() {
            let remaining: Vec<&Value> =
                finalizers.iter().filter(|finalizer| *finalizer != DIRECTORY_FINALIZER).collect();
            self.decision.change(patch(self.record, None, json!({"metadata": {"finalizers": remaining}})));
        }
    }

    fn sync_claimed(&mut self, reference: &ClaimReference, claim: Option<(&Record, Claim)>) {
        let Some((record, claim)) = claim else { return self.reclaim(reference) };
        if claim.volume == self.volume.name {
            return self.set_phase("Bound", "");
        }
        if claim.volume.is_empty() {
            // The claim's own decision completes the binding, unless the modes differ.
            if claim.block != self.volume.block {
                let message = format!(
                    "Cannot bind PersistentVolume to requested PersistentVolumeClaim {:?} due to incompatible volumeMode.",
                    claim.name
                );
                self.decision.change(event(self.record, true, "VolumeMismatch", message));
                let name = &self.volume.name;
                let message = format!(
                    "Cannot bind PersistentVolume {name:?} to requested PersistentVolumeClaim due to incompatible volumeMode."
                );
                self.decision.change(event(record, true, "VolumeMismatch", message));
            }
        } else if !self.volume.provisioner.is_empty() && self.volume.policy == ReclaimPolicy::Delete {
            // The volume was provisioned for this claim, which is bound to another one.
            self.reclaim(reference);
        } else {
            self.unbind();
        }
    }

    /// Unbinds the volume, but keeps the reservation if a user has named the claim.
    fn unbind(&mut self) {
        let mut annotations = json!({BOUND_BY_CONTROLLER: null});
        if !self.object["metadata"]["annotations"][RECYCLED_ANNOTATION].is_null() {
            annotations[RECYCLED_ANNOTATION] = Value::Null;
            // The next claim expects no data.
            self.volume.uses.keys().for_each(|node| annotations[use_annotation(node)] = Value::Null);
        }
        let claim = if self.volume.is_bound_by_controller {
            Value::Null
        } else {
            json!({"uid": null, "resourceVersion": null})
        };
        let change = json!({"metadata": {"annotations": annotations}, "spec": {"claimRef": claim}});
        self.decision.change(patch(self.record, None, change));
    }

    /// Reclaims the volume after its claim was deleted.
    fn reclaim(&mut self, reference: &ClaimReference) {
        if !matches!(self.volume.phase.as_str(), "Released" | "Failed") {
            self.set_phase("Released", "");
        }
        match self.volume.policy {
            ReclaimPolicy::Retain => {}
            ReclaimPolicy::Delete => self.delete_volume(),
            ReclaimPolicy::Recycle => self.recycle(reference),
        }
    }

    fn delete_volume(&mut self) {
        let name = &self.volume.name;
        let message = match &self.volume.source {
            _ if may_remove_directory(&self.volume) => return self.delete_on_node(),
            // Its driver reacts to the phase.
            _ if !matches!(self.volume.provisioner.as_str(), "" | DIRECTORY_PROVISIONER) => return,
            VolumeSource::HostPath { path, .. } => {
                format!("host_path deleter only supports /tmp/.+ but received provided {path}")
            }
            VolumeSource::Local(_) | VolumeSource::Other => {
                format!("error getting deleter volume plugin for volume {name:?}: no deletable volume plugin matched")
            }
        };
        self.fail("VolumeFailedDelete", message);
    }

    /// Requests the node to remove the directory; the node then removes the finalizer.
    fn delete_on_node(&mut self) {
        let finalizers = self.object["metadata"]["finalizers"].as_array().cloned().unwrap_or_default();
        if self.volume.is_deleting {
            return;
        }
        if finalizers.iter().any(|finalizer| finalizer == DIRECTORY_FINALIZER) {
            return self.decision.change(delete(self.record));
        }
        let all: Vec<Value> = finalizers.into_iter().chain([DIRECTORY_FINALIZER.into()]).collect();
        self.assign_node(Some(all));
    }

    /// Requests a node to empty the directory; afterwards the volume is available again.
    fn recycle(&mut self, reference: &ClaimReference) {
        if !matches!(self.volume.source, VolumeSource::HostPath { .. }) {
            return self.fail("VolumeFailedRecycle", "No recycler plugin found for the volume!".to_owned());
        }
        if self.object["metadata"]["annotations"][RECYCLED_ANNOTATION] == *reference.uid {
            self.decision.change(event(self.record, false, "VolumeRecycled", "Volume recycled".to_owned()));
            return self.unbind();
        }
        self.assign_node(None);
    }

    /// Assigns the volume to a node, preferably one that has its data, and sets its finalizers.
    fn assign_node(&mut self, finalizers: Option<Vec<Value>>) {
        let name = self.volume.labels[NODE_LABEL].as_str().unwrap_or_default();
        let find = |name: &str| self.view.find("", "nodes", "", name).map(|node| &**node);
        let node = self.volume.uses.keys().find_map(|user| find(user)).or_else(|| find(name));
        let Some(node) = node.or_else(|| first_ready_node(self.view, |node| self.volume.is_accessible_from(node)))
        else {
            return;
        };
        if node.key.name() == name && finalizers.is_none() {
            return;
        }

        let mut metadata = json!({"labels": {NODE_LABEL: node.key.name()}});
        if let Some(finalizers) = finalizers {
            metadata["finalizers"] = finalizers.into();
        }
        self.decision.change(patch(self.record, None, json!({"metadata": metadata})));
    }

    fn fail(&mut self, reason: &'static str, message: String) {
        if self.volume.phase != "Failed" {
            self.set_phase("Failed", &message);
            self.decision.change(event(self.record, true, reason, message));
        }
    }

    fn set_phase(&mut self, phase: &str, message: &str) {
        if self.volume.phase != phase {
            let status =
                json!({"phase": phase, "message": message, "lastPhaseTransitionTime": format_seconds(self.now)});
            self.decision.change(patch(self.record, Some("status"), json!({"status": status})));
        }
    }
}
