//! PersistentVolumes, and the selection of one for a claim.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use std_ext::CollectBTree;

use super::{
    BOUND_BY_CONTROLLER, CLASS_ANNOTATION, Claim, CsiSource, DIRECTORY_PROVISIONER, IMAGE_MOUNT_OPTION, Location,
    PROVISIONED_BY, Transfer, USE_ANNOTATION_PREFIX, UseRecord,
};
use crate::json::{items, text};
use crate::node_affinity::{self, NodeLabels};
use crate::quantity::Quantity;

/// Annotation with the mount options from before the field existed.
const MOUNT_OPTIONS_ANNOTATION: &str = "volume.beta.kubernetes.io/mount-options";

/// `persistentVolumeReclaimPolicy`: the treatment of a volume whose claim was deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReclaimPolicy {
    /// The volume stays unchanged.
    Retain,
    /// The volume is deleted.
    Delete,
    /// The volume is emptied and can be claimed again.
    Recycle,
}

/// The claim to which a volume is bound, or for which it is reserved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimReference {
    /// Namespace of the claim.
    pub namespace: String,
    /// Name of the claim.
    pub name: String,
    /// Uid of the claim; empty if the volume is only reserved for a claim of this name.
    pub uid: String,
}

/// The storage behind a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VolumeSource {
    /// A path on whichever node uses the volume.
    HostPath {
        /// Path.
        path: String,
        /// `hostPath.type`: the file type that must exist there.
        kind: String,
    },
    /// A path on one node.
    Local(String),
    /// Another source, for which a driver is needed.
    Other,
}

/// An NFS export.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NfsSource {
    /// Name or address of the server.
    pub server: String,
    /// Path on the server.
    pub path: String,
    /// Whether pods may only read it.
    pub read_only: bool,
}

/// A `PersistentVolume`, parsed once.
#[derive(Clone, Debug)]
pub struct Volume {
    /// Name.
    pub name: String,
    /// Name of its storage class; empty if it has none.
    pub class: String,
    /// Supported access modes.
    pub modes: BTreeSet<String>,
    /// Size.
    pub size: Quantity,
    /// Whether it is a block device.
    pub block: bool,
    /// Name of its VolumeAttributesClass.
    pub attributes: String,
    /// The claim to which it is bound, or for which it is reserved.
    pub claim: Option<ClaimReference>,
    /// `status.phase`.
    pub phase: String,
    /// Reclaim policy.
    pub policy: ReclaimPolicy,
    /// Source of the volume.
    pub source: VolumeSource,
    /// Mount options. An item may hold several, separated by commas.
    pub mount_options: Vec<String>,
    /// `local.fsType`; empty if it is not set.
    pub fs_type: String,
    /// Records of its use, by node.
    pub uses: BTreeMap<String, UseRecord>,
    /// The move or restore that is in progress.
    pub transfer: Option<Transfer>,
    /// A directory that a move or restore has left to be deleted.
    pub obsolete_copy: Option<Location>,
    /// `metadata.resourceVersion`.
    pub resource_version: String,
    /// Its source, if a CSI driver provides it.
    pub csi: Option<CsiSource>,
    /// Its source, if it is an NFS export.
    pub nfs: Option<NfsSource>,
    /// The first of its access modes, with which it is mounted.
    pub first_mode: String,
    /// Provisioner that created it; empty if it was created by hand.
    pub provisioner: String,
    /// Whether the binder chose its claim.
    pub is_bound_by_controller: bool,
    /// Whether it is being deleted.
    pub is_deleting: bool,
    /// Labels, as JSON.
    pub labels: Value,
    /// `spec.nodeAffinity.required`.
    affinity: Value,
}

impl Volume {
    /// Parses a stored object; absent fields read as empty.
    #[must_use]
    pub fn of(object: &Value) -> Self {
        let field = |pointer: &str| text(object, pointer).to_owned();
        let annotation = |name: &str| object["metadata"]["annotations"][name].as_str();
        let spec = &object["spec"];
        let claim = spec.get("claimRef").filter(|claim| !claim.is_null());
        let claim = claim.map(|claim| ClaimReference {
            namespace: text(claim, "/namespace").to_owned(),
            name: text(claim, "/name").to_owned(),
            uid: text(claim, "/uid").to_owned(),
        });
        let source = match (spec["hostPath"]["path"].as_str(), spec["local"]["path"].as_str()) {
            (Some(path), _) => VolumeSource::HostPath { path: path.to_owned(), kind: field("/spec/hostPath/type") },
            (None, Some(path)) => VolumeSource::Local(path.to_owned()),
            (None, None) => VolumeSource::Other,
        };
        let options = items(spec, "/mountOptions").iter().filter_map(Value::as_str);
        let uses = object["metadata"]["annotations"].as_object().into_iter().flatten().filter_map(|(name, value)| {
            Some((name.strip_prefix(USE_ANNOTATION_PREFIX)?.to_owned(), UseRecord::parse(value.as_str()?)))
        });

        Self {
            name: field("/metadata/name"),
            class: annotation(CLASS_ANNOTATION).map_or_else(|| field("/spec/storageClassName"), str::to_owned),
            modes: items(spec, "/accessModes")
                .iter()
                .filter_map(|mode| mode.as_str().map(str::to_owned))
                .collect_btree(),
            size: Quantity::from_value(&spec["capacity"]["storage"]).unwrap_or(Quantity::ZERO),
            block: spec["volumeMode"] == "Block",
            attributes: field("/spec/volumeAttributesClassName"),
            claim,
            phase: field("/status/phase"),
            policy: match text(spec, "/persistentVolumeReclaimPolicy") {
                "Delete" => ReclaimPolicy::Delete,
                "Recycle" => ReclaimPolicy::Recycle,
                _ => ReclaimPolicy::Retain,
            },
            source,
            mount_options: options.chain(annotation(MOUNT_OPTIONS_ANNOTATION)).map(str::to_owned).collect(),
            fs_type: field("/spec/local/fsType"),
            uses: uses.collect_btree(),
            transfer: Transfer::of(object),
            obsolete_copy: Location::of_obsolete_copy(object),
            resource_version: field("/metadata/resourceVersion"),
            csi: CsiSource::of(&spec["csi"]),
            nfs: spec["nfs"]["server"].as_str().map(|server| NfsSource {
                server: server.to_owned(),
                path: field("/spec/nfs/path"),
                read_only: spec["nfs"]["readOnly"] == true,
            }),
            first_mode: spec["accessModes"][0].as_str().unwrap_or_default().to_owned(),
            provisioner: annotation(PROVISIONED_BY).unwrap_or_default().to_owned(),
            is_bound_by_controller: annotation(BOUND_BY_CONTROLLER).is_some(),
            is_deleting: !object["metadata"]["deletionTimestamp"].is_null(),
            labels: object["metadata"]["labels"].clone(),
            affinity: spec["nodeAffinity"]["required"].clone(),
        }
    }

    /// Whether it is bound to this claim, or reserved for a claim of this name.
    #[must_use]
    pub fn is_for(&self, claim: &Claim) -> bool {
        self.claim.as_ref().is_some_and(|reference| {
            (&reference.namespace, &reference.name) == (&claim.namespace, &claim.name)
                && (reference.uid.is_empty() || reference.uid == claim.uid)
        })
    }

    /// Whether the built-in provisioner keeps its files in a file system image, which enforces its size.
    #[must_use]
    pub fn is_size_enforced(&self) -> bool {
        self.provisioner == DIRECTORY_PROVISIONER
            && self.mount_options.iter().any(|option| option == IMAGE_MOUNT_OPTION)
    }

    /// Whether a node can access the volume.
    #[must_use]
    pub fn is_accessible_from(&self, node: &impl NodeLabels) -> bool {
        self.affinity.is_null() || node_affinity::matches_selector(&self.affinity, node)
    }

    /// Returns the reason for which a claim that requests this volume cannot have it, in the words of Kubernetes.
    #[must_use]
    pub fn refusal(&self, claim: &Claim) -> Option<String> {
        let reason = match () {
            () if self.is_deleting => return Some(format!("the volume is marked for deletion {:?}", self.name)),
            () if self.size < claim.size => "requested PV is too small",
            () if self.class != claim.class_name() => "storageClassName does not match",
            () if self.attributes != claim.attributes => "volumeAttributesClassName does not match",
            () if self.block != claim.block => "incompatible volumeMode",
            () if !self.modes.is_superset(&claim.modes) => "incompatible accessMode",
            () => return None,
        };
        Some(reason.to_owned())
    }

    /// Whether a claim that requests no particular volume can have this one.
    pub(super) fn matches(&self, claim: &Claim) -> bool {
        let is_sufficient =
            self.size >= claim.size && self.block == claim.block && self.modes.is_superset(&claim.modes);
        let is_available = self.claim.is_none() && self.phase == "Available";
        !self.is_deleting
            && is_sufficient
            && (self.is_for(claim) || is_available && self.refusal(claim).is_none() && claim.selects(&self.labels))
    }
}
