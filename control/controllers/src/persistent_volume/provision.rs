//! Dynamic provisioning of volumes.

use api::change::Change;
use api::meta::Resource;
use api::record::Record;
use api::storage::{
    Claim, DIRECTORY_FINALIZER, DIRECTORY_PROVISIONER, DirectoryHost, ENFORCE_SIZE_PARAMETER, IMAGE_MOUNT_OPTION,
    NODE_LABEL, PROVISIONED_BY, PROVISIONER_ANNOTATIONS, SELECTED_NODE, StorageClass, UseRecord,
    VOLUMES_DIRECTORY_ANNOTATION, host_affinity, use_annotation,
};
use api::view::View;
use serde_json::{Value, json};

use super::{VOLUMES, event, first_ready_node};
use crate::decision::{Decision, DecodeError, EventTemplate};
use crate::objects::patch;

/// Reason of all events about failed provisioning.
const FAILED: &str = "ProvisioningFailed";

/// A claim for which no existing volume matches.
pub(super) struct ProvisionRequest<'a> {
    pub(super) view: &'a View,
    pub(super) record: &'a Record,
    pub(super) claim: &'a Claim,
    pub(super) class: &'a StorageClass,
}

impl ProvisionRequest<'_> {
    /// Creates a volume, or requests it from an external provisioner.
    pub(super) fn provision(&self, decision: &mut Decision) -> Result<(), DecodeError> {
        let record = self.record;
        let provisioner = &self.class.provisioner;
        if provisioner == DIRECTORY_PROVISIONER {
            return self.provision_directory(decision);
        }
        if provisioner.starts_with("kubernetes.io/") {
            decision.change(event(record, true, FAILED, format!("no volume plugin matched name: {provisioner}")));
            return Ok(());
        }
        let object: Value = record.decode()?;
        if object["metadata"]["annotations"][PROVISIONER_ANNOTATIONS[0]] != **provisioner {
            let annotations: Value =
                PROVISIONER_ANNOTATIONS.into_iter().map(|name| (name.to_owned(), json!(provisioner))).collect();
            decision.change(patch(record, None, json!({"metadata": {"annotations": annotations}})));
        }
        let message = format!(
            "Waiting for a volume to be created either by the external provisioner '{provisioner}' or manually by the system \
             administrator. If volume creation is delayed, please verify that the provisioner is running and correctly \
             registered."
        );
        decision.change(event(record, false, "ExternalProvisioning", message));
        Ok(())
    }

    /// Creates a volume that is a directory on the node of the claim's pod, or on any node if binding doesn't wait for
    /// a pod.
    fn provision_directory(&self, decision: &mut Decision) -> Result<(), DecodeError> {
        let Self { record, claim, class, .. } = *self;
        let failed = |reason: String| {
            event(
                record,
                true,
                FAILED,
                format!("Failed to provision volume with StorageClass {:?}: {reason}", class.name),
            )
        };
        if claim.block || claim.has_data_source {
            let requirement = if claim.block { "be a block device" } else { "be initialized from a data source" };
            decision.change(failed(format!("a volume backed by a node directory cannot {requirement}")));
            return Ok(());
        }
        if let Some(value) = class.enforce_size.as_deref().filter(|value| !matches!(*value, "true" | "false")) {
            decision.change(failed(format!("{ENFORCE_SIZE_PARAMETER} must be \"true\" or \"false\", not {value:?}")));
            return Ok(());
        }
        let Some(host) = self.host()? else {
            let problem = match &claim.node {
                Some(name) => format!("node {name:?} does not exist or lacks"),
                None => "no ready node has".to_owned(),
            };
            decision.change(failed(format!("{problem} the annotation {VOLUMES_DIRECTORY_ANNOTATION}")));
            if claim.node.is_some() {
                // Lets the scheduler choose another node.
                decision.change(patch(record, None, json!({"metadata": {"annotations": {SELECTED_NODE: null}}})));
            }
            return Ok(());
        };
        let name = format!("pvc-{}", claim.uid);
        let change = Change::Create { resource: Resource::new("", VOLUMES), object: self.volume(&name, &host) };
        let event = EventTemplate {
            about: record.key.clone(),
            uid: record.header.uid.clone(),
            on_success: Some(("ProvisioningSucceeded", format!("Successfully provisioned volume {name}"))),
            warning: false,
            on_failure: Some((FAILED, "Error creating provisioned PV object".into())),
        };
        decision.change_with_event(change, event);
        self.warn_if_shared(&host.node, decision);
        Ok(())
    }

    /// Warns if the claim expects a volume that several nodes can mount.
    fn warn_if_shared(&self, node: &str, decision: &mut Decision) {
        if let Some(mode) =
            self.claim.modes.iter().find(|mode| matches!(mode.as_str(), "ReadWriteMany" | "ReadOnlyMany"))
        {
            let message = format!(
                "The access mode is {mode}, but StorageClass {:?} provides a directory on node {node}. All pods that use \
                 this PVC run on that node, and cannot start while it is unavailable.",
                self.class.name
            );
            decision.change(event(self.record, true, "SingleNodeVolume", message));
        }
    }

    /// The node that will store the volume.
    fn host(&self) -> Result<Option<DirectoryHost>, DecodeError> {
        let host_of = |node: &Record| Ok(DirectoryHost::of(node, &node.decode::<Value>()?["metadata"]["annotations"]));
        let node = match &self.claim.node {
            Some(name) => self.view.find("", "nodes", "", name).map(|node| &**node),
            None => {
                first_ready_node(self.view, |node| self.class.allows_node(node) && !matches!(host_of(node), Ok(None)))
            }
        };
        node.map_or(Ok(None), host_of)
    }

    fn volume(&self, name: &str, host: &DirectoryHost) -> Value {
        let Self { record, claim, class, .. } = self;
        let mut volume = json!({
            "metadata": {
                "name": name, "labels": {NODE_LABEL: host.node}, "annotations": {PROVISIONED_BY: DIRECTORY_PROVISIONER},
                "finalizers": [DIRECTORY_FINALIZER],
            },
            "spec": {
                "accessModes": claim.modes,
                "capacity": {"storage": claim.size.to_string()},
                "claimRef": claim.reference(record.revision),
                "local": {"path": format!("{}/{name}", host.root.trim_end_matches('/'))},
                "nodeAffinity": host_affinity(&host.hostname),
                "persistentVolumeReclaimPolicy": class.policy,
                "storageClassName": class.name,
            },
        });

        volume["metadata"]["annotations"][use_annotation(&host.node)] = UseRecord::Never.to_string().into();
        let mut options = class.mount_options.clone();
        options.extend((class.enforce_size.as_deref() == Some("true")).then(|| IMAGE_MOUNT_OPTION.into()));
        if !options.is_empty() {
            volume["spec"]["mountOptions"] = options.into();
        }
        volume
    }
}
