//! Gives the volume of a PVC a new directory, for a move or a restore. `api::storage::transfer` describes the steps.

use std::time::{Duration, Instant};

use anyhow::Context;
use api::json::{items, text};
use api::storage::{
    DIRECTORY_PROVISIONER, Location, NODE_LABEL, OBSOLETE_COPY_ANNOTATION, RESTORED_FROM_ANNOTATION,
    TRANSFER_ANNOTATION, Transfer, TransferKind, Volume, VolumeSource, claims_of_pod, host_affinity, use_annotation,
};
use cli::CommandError;
use http::Method;
use serde_json::{Value, json};
use volume_transfer::{Destination, Session, VolumeState};

use crate::roles::backup::cluster::{Cluster, StorageNode};

/// Maximum number of attempts to change a volume that others change at the same time.
const UPDATE_ATTEMPTS_MAX: usize = 10;
/// Maximum time for the pods of a volume to stop, and the interval of the checks.
const STOP_TIMEOUT: Duration = Duration::from_mins(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Decides whether a volume in a state may be replaced.
type Check<'a> = &'a dyn Fn(&VolumeState) -> anyhow::Result<()>;
/// Uploads the new files, given the state of the old ones.
type Fill<'a> = &'a mut dyn FnMut(&Session, &VolumeState) -> anyhow::Result<()>;

/// The provisioned volume of a PVC.
pub(super) struct ClaimVolume<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) namespace: &'a str,
    pub(super) claim: &'a str,
    /// Name of the PersistentVolume.
    pub(super) name: String,
}

pub(super) fn claims_path(namespace: &str) -> String {
    format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims")
}

pub(super) fn volume_path(name: &str) -> String {
    format!("/api/v1/persistentvolumes/{name}")
}

/// Returns a transfer to a directory that no other attempt has used.
pub(super) fn new_transfer(kind: TransferKind, node: &StorageNode, volume: &str) -> Transfer {
    let path = format!("{}/{volume}_{:08x}", node.root, seam::Seam::real().uuid().as_fields().0);
    Transfer { kind, to: Location { node: node.name.clone(), path } }
}

fn annotations(changes: &Value) -> Value {
    json!({"metadata": {"annotations": changes}})
}

fn manager(volume: &Volume) -> &str {
    volume.labels[NODE_LABEL].as_str().unwrap_or_default()
}

impl<'a> ClaimVolume<'a> {
    /// Finds the volume of a PVC.
    pub(super) fn find(cluster: &'a Cluster, namespace: &'a str, claim: &'a str) -> anyhow::Result<Self> {
        let object = cluster.find(&format!("{}/{claim}", claims_path(namespace)))?;
        let object = object.with_context(|| format!("namespace {namespace} has no PVC {claim}"))?;
        let found = Self { cluster, namespace, claim, name: text(&object, "/spec/volumeName").to_owned() };
        anyhow::ensure!(!found.name.is_empty(), "PVC {claim} has no volume yet");

        let (volume, uid) = (found.read()?, text(&object, "/metadata/uid"));
        let is_own = volume.claim.as_ref().is_some_and(|bound| {
            (&*bound.namespace, &*bound.name) == (namespace, claim) && (bound.uid.is_empty() || bound.uid == uid)
        });
        anyhow::ensure!(is_own, "PVC {claim} names the PersistentVolume {}, which belongs to another PVC", found.name);
        anyhow::ensure!(volume.provisioner == DIRECTORY_PROVISIONER, "PVC {claim} does not have a local-path volume");
        Ok(found)
    }

    fn read(&self) -> anyhow::Result<Volume> {
        let object = self.cluster.find(&volume_path(&self.name))?;
        Ok(Volume::of(&object.with_context(|| format!("PersistentVolume {} does not exist", self.name))?))
    }

    /// Returns the name of its node.
    pub(super) fn node(&self) -> anyhow::Result<String> {
        Ok(manager(&self.read()?).to_owned())
    }

    /// Applies the patch that `decide` returns for the volume, unless the volume changes in between.
    fn update(&self, decide: impl Fn(&Volume) -> anyhow::Result<Option<Value>>) -> anyhow::Result<()> {
        for _ in 0..UPDATE_ATTEMPTS_MAX {
            let volume = self.read()?;
            let Some(mut patch) = decide(&volume)? else { return Ok(()) };
            patch["metadata"]["resourceVersion"] = json!(volume.resource_version);

            match self.cluster.send(Method::PATCH, &volume_path(&self.name), &patch) {
                Err(CommandError::Server { code: 409, .. }) => {}
                patched => return Ok(patched.map(drop)?),
            }
        }
        anyhow::bail!("PersistentVolume {} keeps changing: try again", self.name)
    }

    /// Stops the volume's pods, fills a new directory on a node, and points the volume at it. `backup` is the ID of the
    /// backup that is restored.
    pub(super) fn replace(
        &self,
        kind: TransferKind,
        target: &StorageNode,
        backup: Option<&str>,
        check: Check<'_>,
        fill: Fill<'_>,
    ) -> anyhow::Result<()> {
        // Whatever can be refused is refused before any pod stops.
        let (state, session) = (self.state()?, self.cluster.session(target)?);
        check(&state)?;
        self.pods_to_stop(&state, target)?;
        self.delete_obsolete_copy()?;

        let transfer = new_transfer(kind, target, &self.name);
        self.update(|volume| {
            anyhow::ensure!(volume.obsolete_copy.is_none(), "another command is working on the volume");
            let interrupted = volume.transfer.as_ref().map(|interrupted| json!(interrupted.to).to_string());
            let changes =
                json!({TRANSFER_ANNOTATION: json!(transfer).to_string(), OBSOLETE_COPY_ANNOTATION: interrupted});
            Ok(Some(annotations(&changes)))
        })?;

        let mut attempt = || {
            self.delete_obsolete_copy()?;
            let state = self.stop_pods(target)?;
            check(&state)?;

            session
                .begin_upload(Destination::Persistent { name: self.name.clone(), path: transfer.to.path.clone() })?;
            fill(&session, &state)?;
            let record = session.finish_upload()?;
            self.update(|volume| commit(volume, &transfer, target, &record, &state, backup).map(Some))
        };
        let outcome = attempt();
        // The node keeps the new directory locked for as long as the session lasts.
        drop(session);

        match (outcome, self.cancel(Some(&transfer))) {
            (Err(error), Err(other)) => {
                let command = format!("bireme volume cancel {} -n {}", self.claim, self.namespace);
                anyhow::bail!("{error:#}; the cleanup failed too, so run `{command}`: {other:#}")
            }
            (outcome, cleanup) => outcome.and(cleanup),
        }
    }

    /// Ends a transfer that has not been committed: a given one, or else any. Then deletes the copy that is not in use.
    pub(super) fn cancel(&self, only: Option<&Transfer>) -> anyhow::Result<()> {
        let is_selected = |transfer: &&Transfer| only.is_none_or(|only| only == *transfer);
        if self.read()?.transfer.as_ref().filter(is_selected).is_some() {
            // Pods can run again even if the node with an earlier copy is down. That copy is then forgotten.
            let deleted = self.delete_obsolete_copy();
            self.update(|volume| {
                let copy = volume.transfer.as_ref().filter(is_selected).map(|transfer| json!(transfer.to).to_string());
                Ok(copy.map(|copy| annotations(&json!({TRANSFER_ANNOTATION: null, OBSOLETE_COPY_ANNOTATION: copy}))))
            })?;
            deleted?;
        }

        // A pod that was scheduled just before the transfer began is waiting on the former node.
        let node = self.node()?;
        let is_misplaced = |pod: &&Value| pod["spec"]["nodeName"] != *node && has_controller(pod);
        self.pods()?.iter().filter(is_misplaced).try_for_each(|pod| self.evict(pod))?;
        self.delete_obsolete_copy()
    }

    fn delete_obsolete_copy(&self) -> anyhow::Result<()> {
        let Some(copy) = self.read()?.obsolete_copy else { return Ok(()) };

        let node = if copy.node.is_empty() { None } else { self.cluster.node(&copy.node)? };
        if let Some(node) = node {
            let deleted = self.cluster.session(&node).and_then(|session| Ok(session.discard(&self.name)?));
            deleted.with_context(|| format!("cannot delete the obsolete copy {}", copy.path))?;
        }

        let removal = annotations(&json!({OBSOLETE_COPY_ANNOTATION: null}));
        self.update(|volume| Ok((volume.obsolete_copy.as_ref() == Some(&copy)).then(|| removal.clone())))
    }

    /// Asks the volume's node about it. A deleted node has nothing.
    pub(super) fn state(&self) -> anyhow::Result<VolumeState> {
        let Some(node) = self.cluster.node(&self.node()?)? else { return Ok(VolumeState::default()) };
        Ok(self.cluster.session(&node)?.inspect(&self.name)?)
    }

    /// Lists the pods that have the volume and a node, and have not finished.
    fn pods(&self) -> anyhow::Result<Vec<Value>> {
        let mut pods = self.cluster.list(&format!("/api/v1/namespaces/{}/pods", self.namespace))?;
        pods.retain(|pod| {
            !text(pod, "/spec/nodeName").is_empty()
                && !matches!(text(pod, "/status/phase"), "Succeeded" | "Failed")
                && claims_of_pod(pod).any(|(claim, _)| claim == self.claim)
        });
        Ok(pods)
    }

    /// Lists the pods that must stop. It is an error if nothing would create one of them again.
    fn pods_to_stop(&self, state: &VolumeState, target: &StorageNode) -> anyhow::Result<Vec<Value>> {
        let mut stopping = Vec::new();
        for pod in self.pods()? {
            let node = text(&pod, "/spec/nodeName");
            let is_lost_anyway = !pod["metadata"]["deletionTimestamp"].is_null() || self.is_deleted(node)?;

            if has_controller(&pod) || is_lost_anyway {
                stopping.push(pod);
            } else {
                // A pod that waits for its lost volume starts when that is back.
                let can_wait = node == target.name && !state.exists && !state.is_in_use;
                let name = text(&pod, "/metadata/name");
                anyhow::ensure!(can_wait, "pod {name} uses the volume, and has no controller: delete it first");
            }
        }
        Ok(stopping)
    }

    fn is_deleted(&self, node: &str) -> anyhow::Result<bool> {
        Ok(self.cluster.find(&format!("/api/v1/nodes/{node}"))?.is_none())
    }

    /// Evicts the volume's pods, and returns its state once nothing can write to it.
    fn stop_pods(&self, target: &StorageNode) -> anyhow::Result<VolumeState> {
        let started = Instant::now();
        loop {
            let pods = self.pods_to_stop(&self.state()?, target)?;
            if pods.is_empty() {
                let state = self.state()?;
                if !state.is_in_use {
                    return Ok(state);
                }
            }
            pods.iter().try_for_each(|pod| self.evict(pod))?;

            let user =
                pods.first().map_or("a container".to_owned(), |pod| format!("pod {}", text(pod, "/metadata/name")));
            anyhow::ensure!(started.elapsed() < STOP_TIMEOUT, "{user} still uses the volume after {STOP_TIMEOUT:?}");
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn evict(&self, pod: &Value) -> anyhow::Result<()> {
        let name = text(pod, "/metadata/name");
        let path = format!("/api/v1/namespaces/{}/pods/{name}", self.namespace);
        let mut options = json!({"preconditions": {"uid": pod["metadata"]["uid"]}});

        let sent = if self.is_deleted(text(pod, "/spec/nodeName"))? {
            options["gracePeriodSeconds"] = json!(0);
            self.cluster.send(Method::DELETE, &path, &options)
        } else if pod["metadata"]["deletionTimestamp"].is_null() {
            let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}, "deleteOptions": options});
            self.cluster.send(Method::POST, &format!("{path}/eviction"), &eviction)
        } else {
            return Ok(());
        };
        match sent {
            Ok(_) | Err(CommandError::Server { code: 404 | 409, .. }) => Ok(()),
            Err(error) => Err(error).with_context(|| format!("cannot evict pod {name}")),
        }
    }
}

fn has_controller(pod: &Value) -> bool {
    items(pod, "/metadata/ownerReferences").iter().any(|owner| owner["controller"] == true)
}

/// Returns the patch that points a volume at the directory of its transfer.
fn commit(
    volume: &Volume,
    transfer: &Transfer,
    target: &StorageNode,
    record: &str,
    former: &VolumeState,
    backup: Option<&str>,
) -> anyhow::Result<Value> {
    anyhow::ensure!(volume.transfer.as_ref() == Some(transfer), "another command has taken over the volume");

    // The directory of a lost volume may hold the only copy of newer data, so it is never deleted.
    let obsolete = match &volume.source {
        VolumeSource::Local(path) if former.exists => {
            Some(json!(Location { node: manager(volume).to_owned(), path: path.clone() }).to_string())
        }
        _ => None,
    };
    let mut changes: Value = volume.uses.keys().map(|node| (use_annotation(node), Value::Null)).collect();
    changes[use_annotation(&target.name)] = json!(record);
    changes[TRANSFER_ANNOTATION] = Value::Null;
    changes[OBSOLETE_COPY_ANNOTATION] = json!(obsolete);
    if let Some(backup) = backup {
        changes[RESTORED_FROM_ANNOTATION] = json!(backup);
    }

    Ok(json!({
        "metadata": {"labels": {NODE_LABEL: target.name}, "annotations": changes},
        "spec": {"local": {"path": transfer.to.path}, "nodeAffinity": host_affinity(&target.hostname)},
    }))
}
