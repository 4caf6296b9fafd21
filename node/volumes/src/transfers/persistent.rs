//! The directories of provisioned volumes in a transfer.
//!
//! The node reads each PersistentVolume from the API itself, and renames or deletes only a directory that the volume's
//! annotations name. So a command that is slow, or was replaced by another one, cannot touch the data in use.

use std::path::{Path, PathBuf};
use std::{fs, io};

use api::storage::{DIRECTORY_PROVISIONER, NODE_LABEL, UseRecord, Volume, VolumeSource};
use seam::blocking;
use volume_transfer::{CopyState, Retention, TransferProgress, VolumeId, VolumeState};

use super::copies::{self, CopyRecord, CopyRecords};
use super::users::VolumeReference;
use super::{Result, SessionError, mounts_dir};
use crate::backing::Backing;
use crate::context::Context;
use crate::identity::{Storage, next_record};
use crate::mounts;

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

pub(super) async fn provisioned(context: &Context, name: &str) -> Result<Volume> {
    let volume = context.cluster.volume(name).await?.ok_or_else(|| refused(name, "has been deleted"))?;
    let is_provisioned = volume.provisioner == DIRECTORY_PROVISIONER && matches!(volume.source, VolumeSource::Local(_));
    if is_provisioned { Ok(volume) } else { Err(refused(name, "is not a local-path volume")) }
}

/// Returns the storage of a volume that is on this node, and how containers refer to it.
pub(super) async fn find(context: &Context, name: &str) -> Result<(Backing, VolumeReference)> {
    let volume = provisioned(context, name).await?;
    if volume.labels[NODE_LABEL] != *context.node_name {
        return Err(refused(name, "has moved to another node: try again"));
    }

    let backing = Backing::of(&volume, &context.node_name)?;
    let claim = volume.claim.map(|claim| (claim.namespace, claim.name));
    let reference = VolumeReference { path: backing.path.clone(), claim, docker_name: None };
    Ok((backing, reference))
}

/// Refuses to read volumes of one pod while a transaction may have switched only some of them.
pub(super) async fn check_same_generation(context: &Context, volumes: &[VolumeId]) -> Result<()> {
    let (mut pending, mut has_settled) = (None, false);
    for volume in volumes.iter().filter(|_| volumes.len() > 1) {
        let VolumeId::Persistent(name) = volume else { continue };
        match provisioned(context, name).await?.transfer {
            Some(_) => pending = Some(name),
            None => has_settled = true,
        }
    }

    let why = "is being moved or restored: finish that, or run `bireme volume cancel`";
    pending.filter(|_| has_settled).map_or(Ok(()), |name| Err(refused(name, why)))
}

/// Returns the state of a volume's storage, without that of its users.
pub(super) async fn inspect(context: &Context, backing: &Backing) -> Result<VolumeState> {
    let (backing, root) = (backing.clone(), context.volume_root.clone());
    blocking(move || {
        let (found, loss) = backing.examine(&root)?;
        let found = found.filter(|_| loss.is_none());
        let stranded = loss.and_then(|_| backing.stranded_files(&root));
        Ok(VolumeState {
            exists: found.is_some(),
            has_data: stranded.is_some() || found.is_some_and(|found| found.has_data),
            loss: stranded.or_else(|| loss.map(|loss| format!("path {} {loss}", backing.path.display()))),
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

/// Creates a directory for new files of a volume. Returns them, and the record that identifies the directory.
pub(super) async fn create(
    context: &Context,
    volume: &Volume,
    path: PathBuf,
    is_restore: bool,
) -> Result<(VolumeFiles, UseRecord)> {
    let node = &context.node_name;
    if path.parent() != Some(&context.volume_root.0) || !is_spare_directory(volume, node, &path) || path.exists() {
        return Err(refused(&volume.name, &format!("cannot get the directory {}", path.display())));
    }

    let (backing, root) = (Backing::of(volume, node)?.unused_at(path), context.volume_root.clone());
    let created = backing.clone();
    // A restore is also the way to continue on a disk that has replaced a lost one.
    let record = blocking(move || if is_restore { created.put_to_use(None, &root) } else { created.open(&root) });
    let record = record.await?;
    Ok((VolumeFiles::of(context, backing).await?, record))
}

/// Returns the path that a volume's transfer names on this node.
fn transfer_path(context: &Context, volume: &Volume) -> Result<PathBuf> {
    let node = &context.node_name;
    let target = volume.transfer.as_ref().filter(|transfer| transfer.to.node == *node);
    let path = target.map(|transfer| PathBuf::from(&transfer.to.path));
    path.filter(|path| is_spare_directory(volume, node, path))
        .ok_or_else(|| refused(&volume.name, "is no longer being transferred by this command"))
}

/// Returns the progress of a volume's transfer, which uses the copy with this ID.
pub(super) async fn progress(context: &Context, name: &str, copy: &str) -> Result<TransferProgress> {
    let path = transfer_path(context, &provisioned(context, name).await?)?;
    let copy = CopyRecords::of(context).find_complete(copy, &VolumeId::Persistent(name.to_owned())).await?;
    blocking(move || {
        Ok(match copy {
            _ if path.try_exists()? => TransferProgress::Active,
            Some(_) => TransferProgress::Staged,
            None => TransferProgress::Pending,
        })
    })
    .await
}

/// Renames a copy to the path of its volume's transfer, unless that has been done. Returns the record that identifies it.
pub(super) async fn activate(context: &Context, name: &str, copy: &str) -> Result<UseRecord> {
    let (path, records) = (transfer_path(context, &provisioned(context, name).await?)?, CopyRecords::of(context));
    let record = records.find_complete(copy, &VolumeId::Persistent(name.to_owned())).await?;

    let (source, name) = (record.as_ref().map(CopyRecord::path), name.to_owned());
    let found = blocking(move || {
        if let Some(source) = source.filter(|_| !path.exists()) {
            rename(&source, &path)?;
        }
        Storage::at(&path)?.ok_or_else(|| refused(&name, "has lost the copy that was staged for it"))
    });
    let found = found.await?;
    if let Some(record) = record {
        records.forget(&record).await?;
    }
    Ok(next_record(None, found))
}

/// Returns the obsolete copy that a volume has on this node.
async fn obsolete_copy(context: &Context, name: &str) -> Result<Option<PathBuf>> {
    let (volume, node) = (provisioned(context, name).await?, &context.node_name);
    match volume.obsolete_copy.as_ref().filter(|copy| copy.node == *node).map(|copy| PathBuf::from(&copy.path)) {
        Some(path) if !is_spare_directory(&volume, node, &path) => {
            Err(refused(name, &format!("does not have the obsolete copy {}", path.display())))
        }
        path => Ok(path),
    }
}

/// Deletes the obsolete copy of a volume.
pub(super) async fn discard(context: &Context, name: &str) -> Result<()> {
    let Some(path) = obsolete_copy(context, name).await? else { return Ok(()) };
    let root = context.volume_root.clone();
    blocking(move || Ok(copies::remove_directory(&path, &root)?)).await
}

/// Keeps the obsolete copy of a volume as a replaced one.
///
/// It gets another name, so that a control plane from an older backup finds the volume lost instead of using outdated files.
pub(super) async fn retain(context: &Context, name: &str, retention: Retention) -> Result<()> {
    let Some(path) = obsolete_copy(context, name).await?.filter(|path| path.exists()) else { return Ok(()) };
    let id = copies::new_id(context);
    let kept = path.with_file_name(format!("{name}_{id}.replaced"));

    let state = CopyState::Replaced(retention);
    let record = CopyRecord::new(context, id, VolumeId::Persistent(name.to_owned()), &kept, state);
    CopyRecords::of(context).save(&record).await?;
    blocking(move || Ok(rename(&path, &kept)?)).await
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    let renamed = fs::rename(from, to).and_then(|()| file_io::sync_parent(to));
    renamed.map_err(|cause| io::Error::new(cause.kind(), format!("rename {}: {cause}", from.display())))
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
