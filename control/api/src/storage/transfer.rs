//! The annotations with which a provisioned volume gets a new directory, in a move or a restore.
//!
//! 1. The command sets [`TRANSFER_ANNOTATION`]. Pods can then neither be scheduled nor started with the volume.
//! 2. The node that the annotation names gives a complete copy the new path, once all volumes that change together have one.
//! 3. One write points the volume at that directory, and replaces the annotation with [`OBSOLETE_COPY_ANNOTATION`].
//! 4. The former node deletes the obsolete copy or keeps it for an undo, and the command removes the annotation.
//!
//! Whenever the command is interrupted, the volume's path is a complete copy, and an annotation names the other one.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::HOSTNAME_LABEL;

/// Annotation of a volume with the [`Transfer`] that is in progress.
pub const TRANSFER_ANNOTATION: &str = "bireme.dev/transfer";
/// Annotation of a volume with the [`Location`] of a directory that is to be deleted.
pub const OBSOLETE_COPY_ANNOTATION: &str = "bireme.dev/obsolete-copy";
/// Annotation of a volume with the ID of the backup from which it was last restored.
pub const RESTORED_FROM_ANNOTATION: &str = "bireme.dev/restored-from";
/// Annotation of a Node whose agent transfers volumes: [`CLAIMS_ONLY`] or [`CLAIMS_AND_DOCKER`].
pub const TRANSFERS_VOLUMES_ANNOTATION: &str = "bireme.dev/transfers-volumes";
/// Value for a node without the Docker API.
pub const CLAIMS_ONLY: &str = "pvc";
/// Value for a node with the Docker API.
pub const CLAIMS_AND_DOCKER: &str = "pvc,docker";

/// A directory on a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Location {
    /// Name of the node.
    pub node: String,
    /// Absolute path.
    pub path: String,
}

impl Location {
    /// Reads the [`OBSOLETE_COPY_ANNOTATION`] of a PersistentVolume.
    #[must_use]
    pub fn of_obsolete_copy(volume: &Value) -> Option<Self> {
        serde_json::from_str(volume["metadata"]["annotations"][OBSOLETE_COPY_ANNOTATION].as_str()?).ok()
    }
}

/// The reason for a transfer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TransferKind {
    /// `bireme volume move`.
    #[default]
    Move,
    /// `bireme volume restore`.
    Restore,
}

/// A move or restore that is in progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    /// Its reason.
    pub kind: TransferKind,
    /// The new directory. Each attempt has another one.
    pub to: Location,
}

impl Transfer {
    /// Reads the [`TRANSFER_ANNOTATION`] of a PersistentVolume. An invalid one still keeps pods from the volume.
    #[must_use]
    pub fn of(volume: &Value) -> Option<Self> {
        let text = volume["metadata"]["annotations"][TRANSFER_ANNOTATION].as_str()?;
        Some(serde_json::from_str(text).unwrap_or_default())
    }

    /// Explains why the pods of a claim wait.
    #[must_use]
    pub fn explanation(&self, namespace: &str, claim: &str) -> String {
        let verb = if self.kind == TransferKind::Move { "moved" } else { "restored" };
        format!(
            "PVC {claim} is being {verb} to node {} (if that was interrupted, repeat the command, or run \
             `bireme volume cancel {claim} -n {namespace}`)",
            self.to.node
        )
    }
}

/// Returns the command that moves a claim's volume.
#[must_use]
pub fn move_command(namespace: &str, claim: &str) -> String {
    format!("bireme volume move {claim} -n {namespace} --to NODE")
}

/// Returns the `nodeAffinity` of a volume on the node with this value of [`HOSTNAME_LABEL`].
#[must_use]
pub fn host_affinity(hostname: &str) -> Value {
    let expression = json!({"key": HOSTNAME_LABEL, "operator": "In", "values": [hostname]});
    json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [expression]}]}})
}
