//! The directories of provisioned volumes in a transfer.
//!
//! The node reads each PersistentVolume from the API itself, and fills or deletes only a directory that the volume's
//! annotations name. So a command that is slow, or was replaced by another one, cannot touch the data in use.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::storage::{DIRECTORY_PROVISIONER, NODE_LABEL, TransferKind, UseRecord, Volume, VolumeSource};
use file_io::file_tree::remove_tree;
use volume_transfer::VolumeState;

use super::users::VolumeReference;
use super::{Result, SessionError, mounts_dir};
use crate::context::Context;
use crate::steps::blocking;
use crate::volumes::backing::Backing;
use crate::volumes::mounts;

/// Maximum time to wait for another session that fills a directory of the same volume.
const LOCK_TIMEOUT: Duration = Duration::from_mins(1);

/// The files of a volume. An image that holds them stays mounted until this is dropped, which blocks.
#[derive(Debug)]
pub(super) struct VolumeFiles {
    pub path: PathBuf,
    mount_dir: Option<PathBuf>,
}

impl VolumeFiles {
    pub(super) fn plain(path: PathBuf) -> Self {
        Self { path, mount_dir: None }
    }

    async fn of(context: &Context, backing: Backing) -> Result<Self> {
        let dir = mounts_dir(context).join(context.seam.uuid().to_string());
        blocking(move || {
            let mut files = Self { path: PathBuf::new(), mount_dir: Some(dir.clone()) };
            files.path = backing.mount_files(&dir).map_err(backing.failed("mount the image in"))?;
            Ok(files)
        })
        .await
    }
}

impl Drop for VolumeFiles {
    fn drop(&mut self) {
        if let Some(Err(error)) = self.mount_dir.as_deref().filter(|dir| dir.exists()).map(mounts::unmount_and_remove) {
            tracing::warn!(%error, "cannot unmount a volume after its transfer");
        }
    }
}

fn refused(volume: &str, why: &str) -> SessionError {
    SessionError::Refused(format!("PersistentVolume {volume} {why}"))
}

async fn provisioned(context: &Context, name: &str) -> Result<Volume> {
    let volume = context.cluster.volume(name).await?.ok_or_else(|| refused(name, "has been deleted"))?;
    let is_provisioned = volume.provisioner == DIRECTORY_PROVISIONER && matches!(volume.source, VolumeSource::Local(_));
    if is_provisioned { Ok(volume) } else { Err(refused(name, "is not a local-path volume")) }
}

/// Returns the storage of a volume that is on this node, and how containers refer to it.
pub(super) async fn find(context: &Context, name: &str) -> Result<(Backing, VolumeReference)> {
    let volume = provisioned(context, name).await?;
    if volume.labels[NODE_LABEL] != *context.facts.name {
        return Err(refused(name, "has moved to another node: try again"));
    }

    let backing = Backing::of(&volume, &context.facts.name)?;
    let claim = volume.claim.map(|claim| (claim.namespace, claim.name));
    let reference = VolumeReference { path: backing.path.clone(), claim, docker_name: None };
    Ok((backing, reference))
}

/// Returns the state of a volume's storage, without that of its users.
pub(super) async fn inspect(context: &Context, backing: &Backing) -> Result<VolumeState> {
    let (backing, root) = (backing.clone(), context.volume_root.clone());
    blocking(move || {
        let (found, loss) = backing.examine(&root)?;
        let found = found.filter(|_| loss.is_none());
        Ok(VolumeState {
            exists: found.is_some(),
            has_data: found.is_some_and(|found| found.has_data),
            loss: loss.map(|loss| format!("path {} {loss}", backing.path.display())),
            is_in_use: false,
        })
    })
    .await
}

/// Returns the files of a volume that is not lost.
pub(super) async fn open(context: &Context, backing: Backing) -> Result<VolumeFiles> {
    match inspect(context, &backing).await? {
        VolumeState { loss: Some(loss), .. } => Err(refused(&backing.name, &format!("is lost: {loss}"))),
        _ => VolumeFiles::of(context, backing).await,
    }
}

/// Runs work while no other session fills or deletes a directory of the volume.
pub(super) async fn exclusively<T>(context: &Context, name: &str, work: impl Future<Output = Result<T>>) -> Result<T> {
    let guard = context.seam.timeout(LOCK_TIMEOUT, context.transfers.locks.lock(&name.to_owned())).await;
    let _guard = guard.map_err(|_| refused(name, "is still being written by another command: stop that one"))?;
    work.await
}

/// Creates the new directory of a volume's transfer. Returns its files, and the record that identifies it.
pub(super) async fn create(context: &Context, name: &str, path: &str) -> Result<(VolumeFiles, UseRecord)> {
    let (volume, node) = (provisioned(context, name).await?, &context.facts.name);
    let transfer = volume.transfer.as_ref().filter(|transfer| (&transfer.to.node, &*transfer.to.path) == (node, path));
    let kind = transfer.ok_or_else(|| refused(name, "is no longer being transferred by this command"))?.kind;

    let path = PathBuf::from(path);
    if path.parent() != Some(&context.volume_root.0) || !is_spare_directory(&volume, node, &path) || path.exists() {
        return Err(refused(name, &format!("cannot get the directory {}", path.display())));
    }

    let (backing, root) = (Backing::of(&volume, node)?.unused_at(path), context.volume_root.clone());
    let created = backing.clone();
    // A restore is also the way to continue on a disk that has replaced a lost one.
    let record = blocking(move || match kind {
        TransferKind::Move => created.open(&root),
        TransferKind::Restore => created.put_to_use(None, &root),
    });
    let record = record.await?;
    Ok((VolumeFiles::of(context, backing).await?, record))
}

/// Deletes the obsolete copy of a volume.
pub(super) async fn discard(context: &Context, name: &str) -> Result<()> {
    let (volume, node) = (provisioned(context, name).await?, &context.facts.name);
    let Some(copy) = volume.obsolete_copy.as_ref().filter(|copy| copy.node == *node) else { return Ok(()) };

    let (path, root) = (PathBuf::from(&copy.path), context.volume_root.clone());
    if !is_spare_directory(&volume, node, &path) {
        return Err(refused(name, &format!("does not have the obsolete copy {}", path.display())));
    }

    blocking(move || {
        let existed = path.exists();
        let removed = remove_tree(&path).and_then(|()| if existed { root.forget_if_empty() } else { Ok(()) });
        Ok(removed.map_err(|cause| io::Error::new(cause.kind(), format!("remove {}: {cause}", path.display())))?)
    })
    .await
}

/// Whether a path on a node is named after a volume, and is not the directory that the volume uses.
fn is_spare_directory(volume: &Volume, node: &str, path: &Path) -> bool {
    let suffix = path.file_name().and_then(|name| name.to_str()?.strip_prefix(&volume.name));
    let is_current = volume.labels[NODE_LABEL] == *node
        && matches!(&volume.source, VolumeSource::Local(current) if Path::new(current).file_name() == path.file_name());
    suffix.is_some_and(|suffix| suffix.is_empty() || suffix.starts_with('_')) && !is_current
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_other_directories_of_the_same_volume_are_spare() {
        let metadata = json!({"name": "pvc-1", "labels": {NODE_LABEL: "a"}});
        let volume = Volume::of(&json!({"metadata": metadata, "spec": {"local": {"path": "/v/pvc-1_x"}}}));
        let is_spare = |node, path| is_spare_directory(&volume, node, Path::new(path));

        assert!(is_spare("a", "/v/pvc-1") && is_spare("a", "/v/pvc-1_y") && is_spare("b", "/v/pvc-1_x"));
        for path in ["/v/pvc-1_x", "/v/pvc-1_x/", "/link/pvc-1_x", "/v/pvc-12", "/v", "/v/pvc-1/.."] {
            assert!(!is_spare("a", path), "{path}");
        }
    }
}
