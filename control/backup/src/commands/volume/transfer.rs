//! The volume of a PVC, and the annotations with which it takes part in a move or a restore.
//!
//! `api::storage::transfer` describes the steps for one volume, and [`super::transaction`] how several change together.

mod migrations;

use anyhow::Context;
use api::json::text;
use api::storage::{
    DIRECTORY_PROVISIONER, Location, NODE_LABEL, OBSOLETE_COPY_ANNOTATION, RESTORED_FROM_ANNOTATION,
    TRANSFER_ANNOTATION, Transfer, Volume, VolumeSource, host_affinity, use_annotation,
};
use cli::CommandError;
use http::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use volume_transfer::{CopyRequest, Retention, TransferProgress, VolumeId, VolumeState};

use super::{now_seconds, warn};
use crate::cluster::{Cluster, StorageNode};
use crate::inventory::claim_name;

/// Annotation of a PersistentVolume with its [`Participation`].
const TRANSACTION_ANNOTATION: &str = "bireme.dev/transaction";
/// Annotation with the time of a volume's restore, in seconds since 1970, until that command has restored all the others.
const UNFINISHED_ANNOTATION: &str = "bireme.dev/restore-unfinished";
/// Time in seconds for which a repeated command continues an unfinished restore.
const RESUME_SECONDS: i64 = 24 * 3600;
/// Time in seconds for which former files are kept if their node could not be asked about them.
const UNKNOWN_KEEP_SECONDS: u32 = 72 * 3600;
/// Maximum number of attempts to change a volume that others change at the same time.
const UPDATE_ATTEMPTS_MAX: usize = 10;

pub(super) const VOLUMES_PATH: &str = "/api/v1/persistentvolumes";

pub(super) fn claims_path(namespace: &str) -> String {
    format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims")
}

pub(super) fn volume_path(name: &str) -> String {
    format!("{VOLUMES_PATH}/{name}")
}

/// The outcome of a transaction. Only that of its leader decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Phase {
    Open,
    Committed,
    Aborted,
}

/// A volume's part in a transaction. It stays until the former directory has been dealt with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Participation {
    /// The transaction's ID, and the terms for the former files.
    pub(super) retention: Retention,
    /// Name of the PersistentVolume that records the outcome.
    pub(super) leader: String,
    pub(super) phase: Phase,
    /// ID of the spare copy that the volume gets.
    pub(super) copy: String,
    /// ID of the backup that the copy comes from.
    pub(super) backup: Option<String>,
}

/// A PersistentVolume with the annotations of transfers.
#[derive(Clone, Debug)]
pub(super) struct VolumeObject {
    pub(super) volume: Volume,
    pub(super) participation: Option<Participation>,
    pub(super) restored_from: Option<String>,
    unfinished_since: Option<i64>,
}

impl VolumeObject {
    pub(super) fn of(object: &Value) -> Self {
        let annotation = |name: &str| object["metadata"]["annotations"][name].as_str();
        let volume = Volume::of(object);
        // A command of release 0.2.0 does not know the annotation, and may have left it behind or started another transfer.
        let is_current = |it: &Participation| match &volume.transfer {
            Some(transfer) => transfer.to.path.ends_with(&it.copy),
            None => volume.obsolete_copy.is_some(),
        };
        Self {
            participation: annotation(TRANSACTION_ANNOTATION)
                .and_then(|it| serde_json::from_str(it).ok())
                .filter(is_current),
            restored_from: annotation(RESTORED_FROM_ANNOTATION).map(str::to_owned),
            unfinished_since: annotation(UNFINISHED_ANNOTATION).and_then(|it| it.parse().ok()),
            volume,
        }
    }

    /// Returns the name of its node.
    pub(super) fn node(&self) -> &str {
        self.volume.labels[NODE_LABEL].as_str().unwrap_or_default()
    }

    /// Returns the path of its directory.
    pub(super) fn path(&self) -> &str {
        if let VolumeSource::Local(path) = &self.volume.source { path } else { "" }
    }

    /// Returns its transfer in a transaction, unless it has been switched or released.
    pub(super) fn pending_in(&self, transaction: &str) -> Option<(&Transfer, &Participation)> {
        let participation = self.participation.as_ref().filter(|it| it.retention.transaction == transaction);
        self.volume.transfer.as_ref().zip(participation)
    }

    /// Whether it was restored a short time ago by a command that has not restored all other volumes.
    pub(super) fn is_restore_unfinished(&self) -> bool {
        self.unfinished_since.is_some_and(|since| (0..RESUME_SECONDS).contains(&now_seconds().saturating_sub(since)))
    }
}

fn annotations(changes: &Value) -> Value {
    json!({"metadata": {"annotations": changes}})
}

fn encode(value: &impl Serialize) -> String {
    json!(value).to_string()
}

/// The provisioned volume of a PVC.
#[derive(Clone)]
pub(super) struct ClaimVolume<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) namespace: String,
    pub(super) claim: String,
    /// Name of the PersistentVolume.
    pub(super) name: String,
}

impl<'a> ClaimVolume<'a> {
    pub(super) fn of(cluster: &'a Cluster, volume: &Volume) -> Self {
        let (namespace, claim) = volume.claim.clone().map(|it| (it.namespace, it.name)).unwrap_or_default();
        Self { cluster, namespace, claim, name: volume.name.clone() }
    }

    /// Finds the volume of a PVC.
    pub(super) fn find(cluster: &'a Cluster, namespace: &str, claim: &str) -> anyhow::Result<Self> {
        let object = cluster.find(&format!("{}/{claim}", claims_path(namespace)))?;
        let object = object.with_context(|| format!("namespace {namespace} has no PVC {claim}"))?;
        let name = text(&object, "/spec/volumeName");
        anyhow::ensure!(!name.is_empty(), "PVC {claim} has no volume yet");

        let volume = cluster.find(&volume_path(name))?;
        let volume = Volume::of(&volume.with_context(|| format!("PersistentVolume {name} does not exist"))?);
        let is_own = volume.is_for(&api::storage::Claim::of(&object));
        anyhow::ensure!(is_own, "PVC {claim} names the PersistentVolume {name}, which belongs to another PVC");
        anyhow::ensure!(volume.provisioner == DIRECTORY_PROVISIONER, "PVC {claim} does not have a local-path volume");
        Ok(Self::of(cluster, &volume))
    }

    /// Returns its name in backups and messages.
    pub(super) fn display_name(&self) -> String {
        claim_name(&self.namespace, &self.claim)
    }

    pub(super) fn id(&self) -> VolumeId {
        VolumeId::Persistent(self.name.clone())
    }

    pub(super) fn read(&self) -> anyhow::Result<VolumeObject> {
        let object = self.cluster.find(&volume_path(&self.name))?;
        Ok(VolumeObject::of(&object.with_context(|| format!("PersistentVolume {} does not exist", self.name))?))
    }

    /// Returns the name of its node.
    pub(super) fn node(&self) -> anyhow::Result<String> {
        Ok(self.read()?.node().to_owned())
    }

    /// Asks the volume's node about it. A deleted node has nothing.
    pub(super) fn state(&self) -> anyhow::Result<VolumeState> {
        let Some(node) = self.cluster.node(&self.node()?)? else { return Ok(VolumeState::default()) };
        Ok(self.cluster.session(&node)?.inspect(&self.name)?)
    }

    /// Applies the patch that `decide` returns for the volume, unless the volume changes in between.
    fn update(&self, decide: &dyn Fn(&VolumeObject) -> anyhow::Result<Option<Value>>) -> anyhow::Result<()> {
        for _ in 0..UPDATE_ATTEMPTS_MAX {
            let object = self.read()?;
            let Some(mut patch) = decide(&object)? else { return Ok(()) };
            patch["metadata"]["resourceVersion"] = json!(object.volume.resource_version);

            match self.cluster.send(Method::PATCH, &volume_path(&self.name), &patch) {
                Err(CommandError::Server { code: 409, .. }) => {}
                patched => return Ok(patched.map(drop)?),
            }
        }
        anyhow::bail!("PersistentVolume {} keeps changing: try again", self.name)
    }

    /// Keeps pods from the volume, and adds it to a transaction. It may still be in an aborted one.
    pub(super) fn begin(&self, transfer: &Transfer, participation: &Participation) -> anyhow::Result<()> {
        self.update(&|object| {
            let is_aborted = object.participation.as_ref().is_some_and(|it| it.phase == Phase::Aborted);
            let is_free = object.volume.obsolete_copy.is_none() && (object.volume.transfer.is_none() || is_aborted);
            anyhow::ensure!(is_free, "another command is working on {}", self.display_name());
            let changes = json!({TRANSFER_ANNOTATION: encode(transfer), TRANSACTION_ANNOTATION: encode(participation)});
            Ok(Some(annotations(&changes)))
        })
    }

    /// Records the outcome of a transaction, unless it has one. Returns the outcome that the volume now has, if any.
    pub(super) fn decide(&self, transaction: &str, phase: Phase) -> anyhow::Result<Option<Phase>> {
        let outcome = std::cell::Cell::new(None);
        self.update(&|object| {
            let participation = object.pending_in(transaction).map(|(_, participation)| participation);
            outcome.set(participation.map(|it| if it.phase == Phase::Open { phase } else { it.phase }));
            let decided =
                participation.filter(|it| it.phase == Phase::Open).map(|it| Participation { phase, ..it.clone() });
            Ok(decided.map(|decided| annotations(&json!({TRANSACTION_ANNOTATION: encode(&decided)}))))
        })?;
        Ok(outcome.get())
    }

    /// Asks the receiving node about a transfer. A deleted node has nothing.
    pub(super) fn progress(&self, transfer: &Transfer, copy: &str) -> anyhow::Result<TransferProgress> {
        let Some(node) = self.cluster.node(&transfer.to.node)? else { return Ok(TransferProgress::Pending) };
        Ok(self.cluster.session(&node)?.progress(&self.name, copy)?)
    }

    /// Points the volume at its copy, and lets pods use it again. Another command may have done so already.
    pub(super) fn switch(&self, transaction: &str) -> anyhow::Result<()> {
        let object = self.read()?;
        let Some((transfer, participation)) = object.pending_in(transaction) else { return Ok(()) };
        let target = self.cluster.node(&transfer.to.node)?;
        let target = target.with_context(|| format!("node {} has been deleted", transfer.to.node))?;
        let record = match self.cluster.session(&target)?.activate(&self.name, &participation.copy) {
            Err(_) if self.read()?.pending_in(transaction).is_none() => return Ok(()),
            record => record?,
        };

        let former = self.state().ok();
        self.update(&|object| Ok(switch_patch(object, transaction, &target, &record, former.as_ref())))
    }

    /// Takes the volume out of a transaction without changing its directory.
    pub(super) fn release(&self, transaction: &str) -> anyhow::Result<()> {
        let removal = annotations(&json!({TRANSFER_ANNOTATION: null, TRANSACTION_ANNOTATION: null}));
        self.update(&|object| Ok(object.pending_in(transaction).map(|_| removal.clone())))
    }

    /// Has the node keep or delete the directory that the volume no longer uses.
    pub(super) fn clean_up(&self) -> anyhow::Result<()> {
        let object = self.read()?;
        let Some(copy) = &object.volume.obsolete_copy else { return Ok(()) };
        let retention = object.participation.as_ref().map(|it| it.retention.clone()).filter(|it| it.seconds > 0);

        let dispose = || {
            let node = if copy.node.is_empty() { None } else { self.cluster.node(&copy.node)? };
            match (node, retention) {
                (None, _) => {}
                (Some(node), Some(retention)) => {
                    let request = CopyRequest::Retain(self.name.clone(), retention);
                    self.cluster.session(&node)?.change_copies(request)?;
                }
                (Some(node), None) if self.state()?.exists => self.cluster.session(&node)?.discard(&self.name)?,
                (Some(_), None) => warn(&format!(
                    "{} has no directory, so {} on node {} is not deleted: if that has the data, move it to {} on node {}",
                    self.display_name(),
                    copy.path,
                    copy.node,
                    object.path(),
                    object.node(),
                )),
            }
            anyhow::Ok(())
        };
        dispose().with_context(|| format!("cannot clean up the former directory {}", copy.path))?;

        let removal = annotations(&json!({OBSOLETE_COPY_ANNOTATION: null, TRANSACTION_ANNOTATION: null}));
        self.update(&|object| Ok((object.volume.obsolete_copy.as_ref() == Some(copy)).then(|| removal.clone())))
    }

    /// Deletes the copies that interrupted commands have staged. A node that does not answer deletes its own later.
    pub(super) fn delete_staged_copies(&self) {
        for node in self.cluster.nodes().unwrap_or_default().iter().filter(|node| node.is_ready) {
            self.delete_staged_copies_on(&node.name);
        }
    }

    /// The same on one node.
    pub(super) fn delete_staged_copies_on(&self, node: &str) {
        let session = self.cluster.node(node).ok().flatten().and_then(|node| self.cluster.session(&node).ok());
        if let Some(Err(error)) = session.map(|session| session.change_copies(CopyRequest::DeleteStaged(self.id()))) {
            warn(&format!("cannot delete the staged copy of {} on node {node}: {error}", self.display_name()));
        }
    }

    /// Notes that the command which restored the volume has finished, so that repeating it is a new restore.
    pub(super) fn finish_restore(&self) -> anyhow::Result<()> {
        self.update(&|object| Ok(object.unfinished_since.map(|_| annotations(&json!({UNFINISHED_ANNOTATION: null})))))
    }
}

/// Returns the patch that points a volume at the directory of its transfer. `former` is the state of its present one.
fn switch_patch(
    object: &VolumeObject,
    transaction: &str,
    target: &StorageNode,
    record: &str,
    former: Option<&VolumeState>,
) -> Option<Value> {
    let (transfer, participation) = object.pending_in(transaction)?;
    let mut participation = Participation { phase: Phase::Committed, ..participation.clone() };
    if former.is_none() {
        participation.retention.seconds = participation.retention.seconds.max(UNKNOWN_KEEP_SECONDS);
    }
    // The directory of a lost volume may hold the only copy of newer data, so it is never deleted.
    let obsolete = Location { node: object.node().to_owned(), path: object.path().to_owned() };
    let obsolete = former.is_none_or(|former| former.exists).then(|| encode(&obsolete));

    let mut changes: Value = object.volume.uses.keys().map(|node| (use_annotation(node), Value::Null)).collect();
    changes[use_annotation(&target.name)] = json!(record);
    changes[TRANSFER_ANNOTATION] = Value::Null;
    changes[TRANSACTION_ANNOTATION] = json!(obsolete.as_ref().map(|_| encode(&participation)));
    changes[OBSOLETE_COPY_ANNOTATION] = json!(obsolete);
    if transfer.kind == api::storage::TransferKind::Restore {
        changes[RESTORED_FROM_ANNOTATION] = json!(participation.backup);
        changes[UNFINISHED_ANNOTATION] = json!(participation.backup.as_ref().map(|_| now_seconds().to_string()));
    }

    Some(json!({
        "metadata": {"labels": {NODE_LABEL: target.name}, "annotations": changes},
        "spec": {"local": {"path": transfer.to.path}, "nodeAffinity": host_affinity(&target.hostname)},
    }))
}
