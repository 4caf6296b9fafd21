//! Cleanup of PersistentVolumes on this node: their directories are removed or emptied when the control plane asks for
//! it; see [`api::storage::NODE`].

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::storage::{
    DIRECTORY_FINALIZER, NODE_LABEL, RECYCLED_ANNOTATION, ReclaimPolicy, Volume, VolumeSource, may_remove_directory,
};
use futures::StreamExt;
use k8s_openapi::api::core::v1::PersistentVolume;
use kube::Client;
use kube::api::Patch;
use runtime_contract::file_tree::{clear_directory, remove_tree};
use seam::Task;
use serde_json::{Value, json};

use crate::api_watch::{ApiWatch, Change};
use crate::context::Context;
use crate::events::{EventType, NewEvent};
use crate::raw_object::RawApi;

/// Wait before a failed watch or cleanup is tried again.
const RETRY: Duration = Duration::from_secs(5);

/// A cleanup of a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
struct VolumeTask {
    /// Cleanup of the volume's directory.
    work: VolumeAction,
    /// Patch of the PersistentVolume after the cleanup.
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
        let done = json!({"metadata": {"finalizers": remaining, "resourceVersion": meta["resourceVersion"]}});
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
    let done = json!({"metadata": {"annotations": {RECYCLED_ANNOTATION: claim.uid}}});
    is_due.then(|| VolumeTask { work: VolumeAction::Empty(path.into()), patch: done })
}

/// Starts cleaning up the node's volumes.
pub(crate) fn start(context: &Arc<Context>, client: Client) -> Task {
    context.seam.spawn("volumes of the node", watch_volumes(Arc::clone(context), client))
}

async fn watch_volumes(context: Arc<Context>, client: Client) {
    let volumes = RawApi::all::<PersistentVolume>(&client);
    let mut changes = ApiWatch::<Value>::new(RawApi::all::<PersistentVolume>(&client))
        .labels(&format!("{NODE_LABEL}={}", context.facts.name))
        .retry_after(RETRY)
        .start(&context.seam);
    let mut failed: BTreeMap<String, Box<Value>> = BTreeMap::new();

    loop {
        let mut due = BTreeMap::new();
        tokio::select! {
            batch = changes.next() => {
                let Some(batch) = batch else { return };
                for Change { key: (_, name), object, .. } in batch {
                    failed.remove(&name);
                    due.extend(object.map(|volume| (name, volume)));
                }
            }
            () = context.seam.sleep(RETRY), if !failed.is_empty() => due = std::mem::take(&mut failed),
        }

        for (name, volume) in due {
            if !process_volume(&context, &volumes, &volume).await {
                failed.insert(name, volume);
            }
        }
    }
}

/// Cleans up a volume if necessary. Returns whether nothing is left to do.
async fn process_volume(context: &Context, volumes: &RawApi, volume: &Value) -> bool {
    let Some(VolumeTask { work, patch: done }) = pending_task(volume) else {
        return true;
    };

    let name = api::json::text(volume, "/metadata/name");
    let reason = if matches!(work, VolumeAction::Empty(_)) { "VolumeFailedRecycle" } else { "VolumeFailedDelete" };
    let cleaned = tokio::task::spawn_blocking(move || clean_up(&work)).await;
    if let Err(error) = cleaned.unwrap_or_else(|panicked| std::panic::resume_unwind(panicked.into_panic())) {
        tracing::warn!(%error, volume = name, "cannot clean up the volume's directory; retrying");
        context.events.record(NewEvent::for_volume(volume, EventType::Warning, reason, error.to_string()));
        return false;
    }

    match volumes.patch(name, &Patch::Merge(done)).await {
        // The watch reports a volume that changed meanwhile.
        Ok(_) | Err(kube::Error::Api(_)) => true,
        Err(error) => {
            tracing::debug!(%error, volume = name, "cannot report the volume's cleanup; retrying");
            false
        }
    }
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
