//! The directory, file or block device behind a PersistentVolume: checks that it is not lost, creates it, and mounts it.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use api::storage::{DIRECTORY_PROVISIONER, IMAGE_MOUNT_OPTION, UseRecord, Volume, VolumeSource, accept_loss_command};
use nix::fcntl::{Flock, FlockArg};

use crate::VolumeError;
use crate::block_device::{self, FileSystem};
use crate::disk_image::{self, DiskImage};
use crate::host_path::{self, HostPathKind};
use crate::identity::{DIRECTORY_PREFIX, Loss, Storage, detect_loss, next_record};
use crate::mount_options::MountOptions;
use crate::persistent::Provisioning;
use crate::provisioned::{VolumeRoot, create_directory};

/// The storage of a PersistentVolume on this node, as the API describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backing {
    /// The PersistentVolume's name.
    pub name: String,
    /// Path in the PersistentVolume's specification.
    pub path: PathBuf,
    /// Origin of the storage.
    pub kind: Provisioning,
    /// Earlier use; `None` if a release that kept no record may have used the volume.
    pub record: Option<UseRecord>,
    options: MountOptions,
    /// `local.fsType`, or empty.
    fs_type: String,
    /// The size in bytes, if it is enforced by an image in the directory.
    pub enforced_size: Option<i64>,
    /// Command that accepts the volume's loss.
    command: String,
}

impl Backing {
    /// The storage of a volume on the named node.
    ///
    /// # Errors
    /// If this node does not support such volumes.
    pub fn of(volume: &Volume, node: &str) -> Result<Self, VolumeError> {
        let refused = |why: String| VolumeError::refused(&volume.name, why);
        let (path, kind) = match &volume.source {
            VolumeSource::HostPath { path, kind } => {
                let kind =
                    HostPathKind::parse(kind).ok_or_else(|| refused(format!("hostPath.type {kind} is unknown")))?;
                (path, Provisioning::Host(kind))
            }
            VolumeSource::Local(path) if volume.provisioner == DIRECTORY_PROVISIONER => {
                (path, Provisioning::CreatedOnUse)
            }
            VolumeSource::Local(path) => (path, Provisioning::Existing),
            VolumeSource::Other => {
                return Err(refused("this node supports only volumes of type csi, nfs, hostPath and local".to_owned()));
            }
        };

        // A pod that moves here expects the data that it wrote on another node, unless all nodes use the path at once.
        let is_shared = kind != Provisioning::CreatedOnUse && volume.modes.iter().any(|mode| mode.ends_with("Many"));
        let elsewhere = volume.uses.values().find(|record| !is_shared && record.current().is_some());
        // Only the provisioner marks new volumes.
        let default = (kind != Provisioning::CreatedOnUse).then_some(UseRecord::Never);
        let command = volume.claim.as_ref().map(|claim| accept_loss_command(&claim.namespace, &claim.name));
        Ok(Self {
            name: volume.name.clone(),
            path: PathBuf::from(path),
            kind,
            record: volume.uses.get(node).or(elsewhere).cloned().or(default),
            options: MountOptions::parse(&volume.mount_options),
            fs_type: volume.fs_type.clone(),
            enforced_size: volume.is_size_enforced().then(|| volume.size.bytes()),
            command: command.unwrap_or_default(),
        })
    }

    /// The storage of a volume that a pod is about to use.
    ///
    /// # Errors
    /// As for [`Backing::of`], and while the volume is being moved or restored.
    pub fn for_pod(volume: &Volume, node: &str) -> Result<Self, VolumeError> {
        if let Some((transfer, claim)) = volume.transfer.as_ref().zip(volume.claim.as_ref()) {
            return Err(VolumeError::refused(&volume.name, transfer.explanation(&claim.namespace, &claim.name)));
        }
        Self::of(volume, node)
    }

    /// The same volume in a directory that does not exist yet.
    pub(crate) fn unused_at(self, path: PathBuf) -> Self {
        Self { path, record: Some(UseRecord::Never), ..self }
    }

    /// Whether the mount options forbid all writes.
    pub(crate) fn is_read_only(&self) -> bool {
        self.options.is_read_only()
    }

    /// Returns a function that describes the failure of an operation on the path.
    pub fn failed(&self, attempt: &'static str) -> impl Fn(io::Error) -> VolumeError + '_ {
        move |cause| VolumeError::node(&self.name, format!("{attempt} {}", self.path.display()), cause)
    }

    fn missing(&self) -> VolumeError {
        VolumeError::Missing { volume: self.name.clone(), path: self.path.clone() }
    }

    /// The file system to mount. A `hostPath` volume shows the device file itself.
    fn file_system(&self) -> io::Result<Option<FileSystem>> {
        if self.kind == Provisioning::Existing { block_device::file_system(&self.path) } else { Ok(None) }
    }

    /// Returns the storage that is at the path now.
    pub fn inspect(&self) -> io::Result<Option<Storage>> {
        match self.file_system()? {
            // Device names can change at a reboot, so another file system is never taken for a restored copy.
            Some(found) => Ok(Some(Storage { identity: format!("uuid-{}", found.uuid), has_data: false })),
            None => Storage::at(&self.path),
        }
    }

    /// Returns the storage at the path, and the reason why it must not be used or created.
    pub(crate) fn examine(&self, root: &VolumeRoot) -> Result<(Option<Storage>, Option<Loss>), VolumeError> {
        let found = self.inspect().map_err(self.failed("inspect"))?;
        let loss = detect_loss(self.record.as_ref(), found.as_ref());
        if self.kind != Provisioning::CreatedOnUse || found.as_ref().is_some_and(|found| found.has_data) {
            return Ok((found, loss));
        }

        if self.path.parent() != Some(root.0.as_path())
            && let Some(copy) = root.moved_copy(&self.path).map_err(self.failed("look for a copy of"))?
        {
            let (path, copy) = (self.path.display(), copy.display());
            let why = format!(
                "the node's data directory has changed: the volume's files are in {copy}, not in {path}. Move them \
                 there, or make that path a symbolic link to them."
            );
            return Err(VolumeError::refused(&self.name, why));
        }
        let is_away = found.is_none() && root.is_away(&self.path).map_err(self.failed("inspect the disk of"))?;
        Ok((found, loss.or(is_away.then_some(Loss::DiskAway))))
    }

    /// If the volume's path is missing, but the node has other files of the volume, says how to use them.
    pub(crate) fn stranded_files(&self, root: &VolumeRoot) -> Option<String> {
        let is_missing = self.kind == Provisioning::CreatedOnUse && !self.path.exists();
        let other = is_missing.then(|| root.other_directory(&self.name)).flatten()?;
        Some(format!(
            "path {} does not exist, but {} has files of the volume, as after restoring the control plane from before a \
             restore of the volume. To use them, rename that directory to the path",
            self.path.display(),
            other.display()
        ))
    }

    /// Checks the storage, creates it at its first use, and returns the record that the API must have before any write.
    ///
    /// # Errors
    /// If the storage is lost, or cannot be created.
    pub fn open(&self, root: &VolumeRoot) -> Result<UseRecord, VolumeError> {
        match self.examine(root)? {
            (found, None) => self.put_to_use(found, root),
            _ if let Some(advice) = self.stranded_files(root) => Err(VolumeError::refused(&self.name, advice)),
            (_, Some(loss)) => Err(VolumeError::Lost {
                volume: self.name.clone(),
                path: self.path.clone(),
                loss,
                command: self.command.clone(),
            }),
        }
    }

    /// Continues with whatever is at the path, or with an empty directory. Returns `None` if nothing is lost.
    ///
    /// # Errors
    /// If the volume's files are known to be elsewhere, or the path cannot be created.
    pub(crate) fn accept_loss(&self, root: &VolumeRoot) -> Result<Option<UseRecord>, VolumeError> {
        match self.examine(root)? {
            (Some(_), None) => Ok(None),
            (found, _) => self.put_to_use(found, root).map(Some),
        }
    }

    /// Creates the storage if none was found, without any check, and returns its record.
    pub(crate) fn put_to_use(&self, found: Option<Storage>, root: &VolumeRoot) -> Result<UseRecord, VolumeError> {
        let found = found.map_or_else(|| self.create(), Ok)?;
        let is_new = self.record.as_ref().and_then(UseRecord::current) != Some(found.identity.as_str());
        if let Some(size) = self.enforced_size.filter(|_| is_new) {
            DiskImage::lock(&self.path)
                .and_then(|image| image.create(size))
                .map_err(self.failed("create an image in"))?;
        }
        let record = next_record(self.record.as_ref(), found);
        if self.kind == Provisioning::CreatedOnUse && self.record.as_ref() != Some(&record) {
            // A full disk must not keep a pod from the files that it would clean up.
            if let Err(error) = root.remember() {
                tracing::warn!(%error, "cannot record the identity of the volumes directory");
            }
        }
        Ok(record)
    }

    fn create(&self) -> Result<Storage, VolumeError> {
        let recorded = self.record.as_ref().and_then(UseRecord::current);
        match self.kind {
            Provisioning::CreatedOnUse => create_directory(&self.path).map_err(self.failed("create"))?,
            _ if recorded.is_some_and(|identity| identity.starts_with(DIRECTORY_PREFIX)) => {
                host_path::check(&self.name, &self.path, HostPathKind::DirectoryOrCreate)?;
            }
            Provisioning::Host(kind) => host_path::check(&self.name, &self.path, kind)?,
            Provisioning::Existing => return Err(self.missing()),
        }

        // After a power failure, the record must not name a directory that never reached the disk.
        file_io::sync_parent(&self.path).map_err(self.failed("sync the directory of"))?;
        self.inspect().map_err(self.failed("inspect"))?.ok_or_else(|| self.missing())
    }

    /// Returns the reason why deleting the files at the path would miss the volume's data.
    pub(crate) fn cleanup_obstacle(&self, root: &VolumeRoot) -> io::Result<Option<Loss>> {
        let found = self.inspect()?;
        let loss = detect_loss(self.record.as_ref(), found.as_ref());
        if found.is_some() || loss.is_none() {
            return Ok(loss);
        }

        // A missing directory on a disk that is present has been deleted already.
        let is_elsewhere = self.kind == Provisioning::CreatedOnUse
            && (root.is_away(&self.path)? || root.moved_copy(&self.path)?.is_some());
        Ok(is_elsewhere.then_some(Loss::DiskAway))
    }

    /// Gives the volume's file system the enforced size. Returns false if a pod has it mounted.
    pub fn grow(&self) -> io::Result<bool> {
        self.enforced_size.map_or(Ok(false), |size| DiskImage::lock(&self.path)?.grow(size))
    }

    /// Returns the path that [`Backing::mount`] has returned for this `dir`, possibly to an earlier process.
    pub fn mounted_path(&self, dir: &Path) -> PathBuf {
        match (dir.exists(), self.enforced_size) {
            (false, _) => self.path.clone(),
            (true, None) => dir.join("root"),
            (true, Some(_)) => dir.join("root").join(disk_image::DATA),
        }
    }

    /// Returns the directory with the files of a provisioned volume, ignoring its mount options. An image is first mounted
    /// inside `dir`.
    pub(crate) fn mount_files(&self, dir: &Path) -> io::Result<PathBuf> {
        let options = self.enforced_size.map(|_| IMAGE_MOUNT_OPTION.to_owned());
        Self { options: MountOptions::parse(options.as_slice()), ..self.clone() }.mount(dir)
    }

    /// Returns the path that containers mount. A device, or a directory with options, is first mounted inside `dir`.
    pub fn mount(&self, dir: &Path) -> io::Result<PathBuf> {
        let file_system = self.file_system()?;
        if file_system.is_none() && self.options.is_empty() {
            return Ok(self.path.clone());
        }

        // The containers of a pod start concurrently.
        fs::create_dir_all(dir)?;
        let _lock = Flock::lock(File::open(dir)?, FlockArg::LockExclusive).map_err(|(_, errno)| errno)?;
        let target = dir.join("root");
        if self.enforced_size.is_some() {
            DiskImage::lock(&self.path)?.mount(&self.options, &target)?;
            return Ok(target.join(disk_image::DATA));
        }
        match file_system {
            Some(found) if self.fs_type.is_empty() => self.options.mount_device(&self.path, found.fs_type, &target)?,
            Some(_) => self.options.mount_device(&self.path, &self.fs_type, &target)?,
            None => self.options.mount_directory(&self.path, &target)?,
        }
        Ok(target)
    }
}

#[cfg(test)]
mod tests {
    use api::storage::PROVISIONED_BY;
    use serde_json::json;

    use super::*;

    fn provisioned(path: &Path, record: &str) -> Backing {
        let annotations = json!({PROVISIONED_BY: DIRECTORY_PROVISIONER, "used.bireme.dev/n": record});
        let volume = json!({"metadata": {"annotations": annotations}, "spec": {"local": {"path": path}}});
        Backing::of(&Volume::of(&volume), "n").unwrap()
    }

    #[test]
    fn a_first_use_that_was_interrupted_before_its_record_is_repeated() {
        let dir = tempfile::tempdir().unwrap();
        let root = VolumeRoot(dir.path().join("volumes"));
        let new = provisioned(&root.0.join("a"), "never");
        assert_eq!(new.open(&root).unwrap(), new.open(&root).unwrap());
    }

    #[test]
    fn files_that_moved_with_the_data_directory_are_never_abandoned() {
        let dir = tempfile::tempdir().unwrap();
        let [old, new] = ["old", "new"].map(|name| VolumeRoot(dir.path().join(name)));
        let path = old.0.join("a");
        let record = provisioned(&path, "never").open(&old).unwrap();
        fs::write(path.join("table"), "orders").unwrap();
        fs::rename(&old.0, &new.0).unwrap();

        let used = provisioned(&path, &record.to_string());
        assert!(used.open(&new).unwrap_err().to_string().contains("new/a"));
        assert!(used.accept_loss(&new).is_err());
        assert!(used.cleanup_obstacle(&new).unwrap().is_some());
        assert!(!old.0.exists());

        std::os::unix::fs::symlink(&new.0, &old.0).unwrap();
        assert_eq!(used.open(&new).unwrap(), record);
    }

    #[test]
    fn files_that_a_forgotten_restore_has_left_are_named() {
        let dir = tempfile::tempdir().unwrap();
        let root = VolumeRoot(dir.path().join("volumes"));
        let lost = Backing { name: "a".to_owned(), ..provisioned(&root.0.join("a"), "dir-1-1") };
        let add = |name: &str| fs::create_dir_all(root.0.join(name).join("orders")).unwrap();

        ["a_1f.replaced", "a_2f.staged", "ab_3f"].into_iter().for_each(add);
        assert!(matches!(lost.open(&root), Err(VolumeError::Lost { .. })));
        add("a_4f");
        assert!(lost.open(&root).unwrap_err().to_string().contains("a_4f has files of the volume"));
    }

    #[test]
    fn a_host_path_that_was_used_on_another_node_is_not_created() {
        let dir = tempfile::tempdir().unwrap();
        let open = |mode: &str| {
            let volume = json!({"metadata": {"annotations": {"used.bireme.dev/other": "dir-1-1"}},
                "spec": {"accessModes": [mode], "hostPath": {"path": dir.path().join("a")}}});
            Backing::of(&Volume::of(&volume), "n").unwrap().open(&VolumeRoot(dir.path().join("volumes")))
        };
        assert!(matches!(open("ReadWriteOnce"), Err(VolumeError::Lost { .. })));
        assert!(open("ReadWriteMany").is_ok());
    }
}
