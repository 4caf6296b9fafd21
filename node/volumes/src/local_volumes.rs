//! Work on this node's PersistentVolumes that no pod causes: removing or emptying their directories when the control
//! plane asks for it, and keeping their [`records`] of use. A directory that the API does not know is never touched.

mod records;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::storage::{
    ACCEPT_LOSS_ANNOTATION, DIRECTORY_FINALIZER, LOSS_REQUESTED, NODE_LABEL, RECYCLED_ANNOTATION, ReclaimPolicy,
    Volume, VolumeSource, may_remove_directory, use_annotation,
};
use file_io::file_tree::{clear_directory, remove_tree};
use futures::StreamExt;
use k8s_openapi::api::core::v1::PersistentVolume;
use kube::Client;
use node_client::api_watch::{ApiWatch, Change, Changes};
use node_client::events::{EventType, NewEvent};
use node_client::raw_object::RawApi;
use seam::{Task, blocking};
use serde_json::{Value, json};

use crate::backing::Backing;
use crate::context::Context;
use crate::provisioned::VolumeRoot;

/// Wait before a failed watch or cleanup is tried again.
const RETRY: Duration = Duration::from_secs(5);

/// A cleanup of a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
struct VolumeTask {
    /// Cleanup of the volume's directory.
    work: VolumeAction,
    /// Patch of the PersistentVolume's metadata after the cleanup.
    patch: Value,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum VolumeAction {
    /// Keep the directory with its contents.
    Leave,
    /// Remove the directory.
    Remove(PathBuf),
    /// Remove the contents of the directory.
    Empty(PathBuf),
}

/// The cleanup that a volume needs in its present state.
fn pending_task(object: &Value) -> Option<VolumeTask> {
    let volume = Volume::of(object);
    let meta = &object["metadata"];
    let finalizers = meta["finalizers"].as_array().map_or(&[][..], Vec::as_slice);
    // A bound volume is in use, even if it is being deleted.
    if volume.phase == "Bound" {
        return None;
    }
    if volume.is_deleting && finalizers.iter().any(|finalizer| finalizer == DIRECTORY_FINALIZER) {
        let remaining: Vec<&Value> = finalizers.iter().filter(|finalizer| *finalizer != DIRECTORY_FINALIZER).collect();
        let done = json!({"finalizers": remaining});
        let work = match &volume.source {
            VolumeSource::HostPath { path, .. } | VolumeSource::Local(path)
                if volume.policy == ReclaimPolicy::Delete && may_remove_directory(&volume) =>
            {
                VolumeAction::Remove(path.into())
            }
            _ => VolumeAction::Leave,
        };
        return Some(VolumeTask { work, patch: done });
    }
    let (VolumeSource::HostPath { path, .. }, Some(claim)) = (&volume.source, &volume.claim) else { return None };
    let is_due = volume.policy == ReclaimPolicy::Recycle
        && volume.phase == "Released"
        && meta["annotations"][RECYCLED_ANNOTATION] != *claim.uid;
    let done = json!({"annotations": {RECYCLED_ANNOTATION: claim.uid}});
    is_due.then(|| VolumeTask { work: VolumeAction::Empty(path.into()), patch: done })
}

/// Starts managing the node's volumes.
pub fn start(context: &Arc<Context>, client: Client) -> Task {
    context.seam.spawn("volumes of the node", watch_volumes(Arc::clone(context), client))
}

async fn watch_volumes(context: Arc<Context>, client: Client) {
    let root = context.volume_root.clone();
    if let Err(error) = blocking(move || root.remember()).await {
        tracing::warn!(%error, "cannot record the identity of the volumes directory");
    }

    let watch = |selector: String| {
        let volumes = RawApi::all::<PersistentVolume>(&client);
        ApiWatch::<Value>::new(volumes).labels(&selector).retry_after(RETRY).start(&context.seam)
    };
    let managed = watch(format!("{NODE_LABEL}={}", context.node_name));
    // Static volumes are listed only once, to record their use by release 0.1.
    let unmanaged = watch(format!("!{NODE_LABEL}")).take(1).boxed();
    futures::join!(process_changes(&context, managed), process_changes(&context, unmanaged));
}

/// Processes volumes until there are no more changes and nothing is left to retry.
async fn process_changes(context: &Context, changes: Changes<Value>) {
    let mut changes = changes.fuse();
    let mut failed: BTreeMap<String, Box<Value>> = BTreeMap::new();

    loop {
        let mut due = BTreeMap::new();
        tokio::select! {
            Some(batch) = changes.next() => {
                for Change { key: (_, name), object, .. } in batch {
                    failed.remove(&name);
                    due.extend(object.map(|volume| (name, volume)));
                }
            }
            () = context.seam.sleep(RETRY), if !failed.is_empty() => due = std::mem::take(&mut failed),
            else => return,
        }

        for (name, volume) in due {
            if !process_volume(context, &volume).await {
                failed.insert(name, volume);
            }
        }
    }
}

/// Does the work that a volume needs, and reports it. Returns whether nothing is left to do.
async fn process_volume(context: &Context, object: &Value) -> bool {
    let volume = Volume::of(object);
    let metadata = match work_on(context, object, &volume).await {
        Ok(Some(metadata)) => metadata,
        Ok(None) => return true,
        Err(error) => {
            tracing::warn!(%error, volume = volume.name, "cannot check or clean up the volume's directory; retrying");
            return false;
        }
    };

    match context.cluster.patch_volume(&volume, metadata).await {
        Err(error) if error.is_retryable() => {
            tracing::debug!(%error, volume = volume.name, "cannot report the state of the volume; retrying");
            false
        }
        // The watch reports a volume that changed meanwhile.
        _ => true,
    }
}

/// Works on the storage of a volume, and returns the patch of its metadata that reports the result.
async fn work_on(context: &Context, object: &Value, volume: &Volume) -> io::Result<Option<Value>> {
    let (node, root) = (context.node_name.clone(), context.volume_root.clone());
    let is_manager = volume.labels[NODE_LABEL] == *node;
    let task = pending_task(object).filter(|_| is_manager);
    let Ok(backing) = Backing::of(volume, &node) else { return Ok(task.map(|task| task.patch)) };

    if let Some(VolumeTask { work, patch }) = task {
        let reason = if matches!(work, VolumeAction::Empty(_)) { "VolumeFailedRecycle" } else { "VolumeFailedDelete" };
        blocking(move || reclaim(&work, &backing, &root)).await.inspect_err(|error| {
            context.events.record(NewEvent::for_volume(object, EventType::Warning, reason, error.to_string()));
        })?;
        Ok(Some(patch))
    } else if is_manager && object["metadata"]["annotations"][ACCEPT_LOSS_ANNOTATION] == LOSS_REQUESTED {
        blocking(move || Ok(Some(json!({"annotations": records::accept_loss(&backing, &node, &root)})))).await
    } else if records::may_lack_record(volume, &backing) {
        let record = blocking(move || records::missing_record(&backing, &root)).await?;
        Ok(record.map(|record| json!({"annotations": {use_annotation(&node): record.to_string()}})))
    } else {
        Ok(None)
    }
}

/// Cleans up a volume, unless its data is on an absent disk and would outlive the cleanup.
fn reclaim(work: &VolumeAction, backing: &Backing, root: &VolumeRoot) -> io::Result<()> {
    if *work == VolumeAction::Leave {
        return Ok(());
    }
    if let Some(loss) = backing.cleanup_obstacle(root)? {
        return Err(io::Error::other(format!(
            "path {} {loss}. Mount the disk. If it is gone, set the volume's persistentVolumeReclaimPolicy to Retain.",
            backing.path.display()
        )));
    }

    let was_in_root = backing.path.starts_with(&root.0) && backing.path.exists();
    clean_up(work)?;
    if was_in_root { root.forget_if_empty() } else { Ok(()) }
}

fn clean_up(work: &VolumeAction) -> io::Result<()> {
    let with_path =
        |path: &Path, cause: io::Error| io::Error::new(cause.kind(), format!("clear {}: {cause}", path.display()));
    match work {
        VolumeAction::Leave => Ok(()),
        VolumeAction::Remove(path) => remove_tree(path).map_err(|cause| with_path(path, cause)),
        VolumeAction::Empty(path) => clear_directory(path).map_err(|cause| with_path(path, cause)),
    }
}

#[cfg(test)]
mod tests {
    use api::storage::{DIRECTORY_PROVISIONER, PROVISIONED_BY};

    use super::*;

    fn check(policy: &str, phase: &str, is_deleted: bool, source: &Value, expected: Option<VolumeAction>) {
        let deleted = if is_deleted { "2026-01-01T00:00:00Z".into() } else { Value::Null };
        let volume = json!({
            "metadata": {"finalizers": [DIRECTORY_FINALIZER, "a/b"], "deletionTimestamp": deleted,
                "annotations": {PROVISIONED_BY: DIRECTORY_PROVISIONER}},
            "spec": {"persistentVolumeReclaimPolicy": policy, "claimRef": {"uid": "u"},
                "local": source["local"], "hostPath": source["hostPath"]},
            "status": {"phase": phase},
        });
        assert_eq!(pending_task(&volume).map(|order| order.work), expected, "{volume}");
    }

    #[test]
    fn only_unused_directories_are_removed() {
        let local_path = json!({"local": {"path": "/v/a"}});
        let host_path = json!({"hostPath": {"path": "/data"}});
        check("Delete", "Released", true, &local_path, Some(VolumeAction::Remove("/v/a".into())));
        check("Delete", "Released", false, &local_path, None);
        check("Delete", "Bound", true, &local_path, None);
        check("Retain", "Released", true, &local_path, Some(VolumeAction::Leave));
        check("Delete", "Released", true, &host_path, Some(VolumeAction::Leave));
        check(
            "Delete",
            "Released",
            true,
            &json!({"hostPath": {"path": "/tmp/a"}}),
            Some(VolumeAction::Remove("/tmp/a".into())),
        );
        check("Recycle", "Released", false, &host_path, Some(VolumeAction::Empty("/data".into())));
        check("Recycle", "Available", false, &host_path, None);
    }
}
