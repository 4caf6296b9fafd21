//! Creates the PVC and the PersistentVolume of a restored volume, where the cluster lacks them.

use std::time::{Duration, Instant};

use anyhow::Context;
use api::json::text;
use api::storage::{
    BIND_COMPLETED, BOUND_BY_CONTROLLER, Claim, DIRECTORY_FINALIZER, DIRECTORY_PROVISIONER, NODE_LABEL, PROVISIONED_BY,
    SELECTED_NODE, STORE_CLAIM, STORE_NAME, STORE_STARTED_ANNOTATION, STORE_VOLUME_ANNOTATION, UseRecord, Volume,
    host_affinity, use_annotation,
};
use http::Method;
use serde_json::{Value, json};

use super::transfer::{ClaimVolume, VOLUMES_PATH, VolumeObject, claims_path, volume_path};
use crate::cluster::{Cluster, StorageNode};
use crate::inventory::{ORIGINAL_UID, original_uid};

/// The record of use of a volume whose files have not arrived. It makes the volume count as lost rather than as new.
const AWAITING_FILES: &str = "awaiting-restore";
/// Maximum time for the control plane to bind a PVC to its volume, and the interval of the checks.
const BIND_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the volume of a saved PVC, whose namespace must exist.
///
/// A new one is on `node`, and no pod can start with it before it is restored.
pub(super) fn ensure<'a>(
    cluster: &'a Cluster,
    saved_claim: &Value,
    saved_volume: &Value,
    node: &StorageNode,
) -> anyhow::Result<ClaimVolume<'a>> {
    let (namespace, name) = (text(saved_claim, "/metadata/namespace"), text(saved_claim, "/metadata/name"));
    let path = format!("{}/{name}", claims_path(namespace));
    let claim = cluster.find(&path)?;
    let is_deleting = claim.as_ref().is_some_and(|claim| !claim["metadata"]["deletionTimestamp"].is_null());
    anyhow::ensure!(!is_deleting, "the PVC is being deleted: delete the pods that use it, and try again");

    let named = claim.as_ref().map(|claim| text(claim, "/spec/volumeName")).filter(|volume| !volume.is_empty());
    let volume = match named {
        Some(volume) => volume.to_owned(),
        None => {
            reserved_volume(cluster, namespace, name)?.unwrap_or_else(|| format!("pvc-{}", seam::Seam::real().uuid()))
        }
    };
    // A PVC that is refused must not leave its PersistentVolume behind.
    check_admission(cluster, saved_claim)?;

    if cluster.find(&volume_path(&volume))?.is_none() {
        let mut object = new_volume(&volume, saved_volume, claim.as_ref().unwrap_or(saved_claim), node);
        object["metadata"]["annotations"][ORIGINAL_UID] = json!(original_uid(saved_claim, saved_volume));
        // A PVC that has lost its volume accepts only one that is bound to it already.
        if let Some(claim) = claim.as_ref().filter(|_| named.is_some()) {
            object["spec"]["claimRef"]["uid"] = json!(Claim::of(claim).uid);
        }
        cluster.send(Method::POST, VOLUMES_PATH, &object)?;
    }

    if claim.is_none() {
        let mut object = unbound_claim(saved_claim);
        object["spec"]["volumeName"] = json!(volume);
        cluster.send(Method::POST, &claims_path(namespace), &object)?;
    } else if named.is_none() {
        cluster.send(Method::PATCH, &path, &json!({"spec": {"volumeName": volume}}))?;
    }
    wait_until_bound(cluster, &path)?;
    ClaimVolume::find(cluster, namespace, name)
}

/// No pod could use the restored files of a PVC that is not bound.
fn wait_until_bound(cluster: &Cluster, path: &str) -> anyhow::Result<()> {
    let started = Instant::now();
    loop {
        let Claim { phase, name, .. } = Claim::of(&cluster.find(path)?.context("the PVC has been deleted")?);
        if phase == "Bound" {
            return Ok(());
        }
        anyhow::ensure!(started.elapsed() < BIND_TIMEOUT, "the PVC stays {phase}: see `kubectl describe pvc {name}`");
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Fails if a missing PVC could not be created, for example because of a quota. Its namespace may be missing too.
pub(super) fn check_admission(cluster: &Cluster, saved_claim: &Value) -> anyhow::Result<()> {
    let Claim { namespace, name, .. } = Claim::of(saved_claim);
    if cluster.find(&format!("{}/{name}", claims_path(&namespace)))?.is_some() {
        return Ok(());
    }
    match cluster.send(Method::POST, &format!("{}?dryRun=All", claims_path(&namespace)), &unbound_claim(saved_claim)) {
        Err(error) if !error.is_not_found() => Err(error.into()),
        _ => Ok(()),
    }
}

/// Returns the volume that a PVC has, unless the PVC or its PersistentVolume has yet to be created.
pub(super) fn existing<'a>(
    cluster: &'a Cluster,
    namespace: &str,
    name: &str,
) -> anyhow::Result<Option<ClaimVolume<'a>>> {
    let claim = cluster.find(&format!("{}/{name}", claims_path(namespace)))?.map(|claim| Claim::of(&claim));
    match claim.filter(|claim| !claim.volume.is_empty()) {
        Some(claim) if cluster.find(&volume_path(&claim.volume))?.is_some() => {
            ClaimVolume::find(cluster, namespace, name).map(Some)
        }
        _ => Ok(None),
    }
}

fn awaits_files(volume: &Volume) -> bool {
    volume.uses.values().any(|it| UseRecord::current(it) == Some(AWAITING_FILES))
}

/// Deletes a PVC and its PersistentVolume if a restore has created that, and has given it no files.
pub(super) fn remove_if_unfilled(cluster: &Cluster, namespace: &str, name: &str) -> anyhow::Result<()> {
    let Some(volume) = existing(cluster, namespace, name)? else { return Ok(()) };
    let object = volume.read()?.volume;
    if awaits_files(&object) && object.transfer.is_none() && !volume.state()?.exists {
        for path in [format!("{}/{name}", claims_path(namespace)), volume_path(&volume.name)] {
            match cluster.send(Method::DELETE, &path, &json!({})) {
                Err(error) if !error.is_not_found() => return Err(error.into()),
                _ => {}
            }
        }
    }
    Ok(())
}

/// Finds the volume that an interrupted restore has created for a PVC.
fn reserved_volume(cluster: &Cluster, namespace: &str, name: &str) -> anyhow::Result<Option<String>> {
    let is_reserved = |volume: &Volume| {
        let claim = volume.claim.as_ref().map(|claim| (&*claim.namespace, &*claim.name, &*claim.uid));
        awaits_files(volume) && !volume.is_deleting && claim == Some((namespace, name, ""))
    };
    Ok(cluster.list(VOLUMES_PATH)?.iter().map(Volume::of).find(is_reserved).map(|volume| volume.name))
}

fn new_volume(name: &str, saved: &Value, claim: &Value, node: &StorageNode) -> Value {
    let mut spec = saved["spec"].clone();
    spec["claimRef"] = json!({"namespace": claim["metadata"]["namespace"], "name": claim["metadata"]["name"]});
    // The directory of a PersistentVolume that was deleted by force may still have newer data, which must not be hidden.
    let former = VolumeObject::of(saved);
    if former.volume.name != name || former.node() != node.name {
        spec["local"] = json!({"path": format!("{}/{name}", node.root)});
    }
    spec["nodeAffinity"] = host_affinity(&node.hostname);

    // A PVC that was created again may ask for something else than the saved one.
    for field in ["accessModes", "storageClassName"] {
        spec[field] = claim["spec"][field].clone();
    }
    if Claim::of(claim).size > Volume::of(saved).size {
        spec["capacity"]["storage"] = claim["spec"]["resources"]["requests"]["storage"].clone();
    }

    let annotations = json!({PROVISIONED_BY: DIRECTORY_PROVISIONER, use_annotation(&node.name): AWAITING_FILES});
    let metadata = json!({"name": name, "labels": {NODE_LABEL: node.name}, "annotations": annotations, "finalizers": [DIRECTORY_FINALIZER]});
    json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec})
}

/// Returns a saved PVC as a new object, without the traces of its binding.
pub(super) fn unbound_claim(saved: &Value) -> Value {
    let mut claim = super::objects::as_new(saved);
    (claim["apiVersion"], claim["kind"]) = (json!("v1"), json!("PersistentVolumeClaim"));
    if let Some(annotations) = claim["metadata"]["annotations"].as_object_mut() {
        annotations.retain(|name, _| ![BIND_COMPLETED, BOUND_BY_CONTROLLER, SELECTED_NODE].contains(&name.as_str()));
    }
    claim
}

/// Lets a default store start on its restored volume, which may have another name than the lost one.
///
/// A volume that `is_unused` in its backup is empty, which the store would otherwise take for a loss.
pub(super) fn update_default_store(volume: &ClaimVolume<'_>, is_unused: bool) -> anyhow::Result<()> {
    let path = format!("/api/v1/namespaces/{}/secrets/{STORE_NAME}", volume.namespace);
    if volume.claim == STORE_CLAIM && volume.cluster.find(&path)?.is_some() {
        let mut patch = json!({"metadata": {"annotations": {STORE_VOLUME_ANNOTATION: volume.name}}});
        if is_unused {
            patch["metadata"]["annotations"][STORE_STARTED_ANNOTATION] = Value::Null;
        }
        volume.cluster.send(Method::PATCH, &path, &patch)?;
    }
    Ok(())
}
