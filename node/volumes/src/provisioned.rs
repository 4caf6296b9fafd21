//! The directory in which a node creates provisioned volumes. It is often the mount point of a separate disk.
//!
//! A file beside the directory holds its identity. That tells an absent disk, on which nothing may be created or
//! reported as deleted, from a node that has no volumes.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use crate::identity::Storage;
use crate::umask::without_umask;

/// Permissions of a directory that is created for a volume: any user of a container may write, as in an `emptyDir`.
const MODE: u32 = 0o777;

/// Serializes writes of the identity, which pods that start together would otherwise interleave.
static WRITING: Mutex<()> = Mutex::new(());

/// The node's directory of provisioned volumes.
#[derive(Clone, Debug)]
pub struct VolumeRoot(pub PathBuf);

impl VolumeRoot {
    fn identity_file(&self) -> PathBuf {
        self.0.with_extension("id")
    }

    fn recorded_identity(&self) -> io::Result<Option<Vec<u8>>> {
        match fs::read(self.identity_file()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            identity => identity.map(Some),
        }
    }

    fn record_identity(&self, identity: &str) -> io::Result<()> {
        if self.recorded_identity()?.is_some_and(|recorded| recorded == identity.as_bytes()) {
            return Ok(());
        }
        let _writing = WRITING.lock();
        file_io::write_durably(&self.identity_file(), identity.as_bytes(), file_io::OWNER_ONLY)
    }

    /// Whether the disk on which a volume belongs is absent.
    pub(crate) fn is_away(&self, volume: &Path) -> io::Result<bool> {
        let Some(parent) = volume.parent() else { return Ok(false) };
        let found = Storage::at(parent)?;
        if found.as_ref().is_some_and(|found| found.has_data) {
            return Ok(false);
        }
        if parent != self.0 {
            // The volume is from a former data directory, of which no identity is known.
            return Ok(true);
        }
        Ok(self
            .recorded_identity()?
            .is_some_and(|recorded| found.is_none_or(|found| recorded != found.identity.as_bytes())))
    }

    /// Returns the directory with a volume's files if they have moved here with the data directory.
    pub(crate) fn moved_copy(&self, volume: &Path) -> io::Result<Option<PathBuf>> {
        let Some(copy) = volume.file_name().map(|name| self.0.join(name)) else { return Ok(None) };
        Ok(Storage::at(&copy)?.is_some_and(|found| found.has_data).then_some(copy))
    }

    /// Returns another directory with data that a restore or a move has given to the volume with this name.
    pub(crate) fn other_directory(&self, volume: &str) -> Option<PathBuf> {
        let is_of_volume = |entry: &fs::DirEntry| {
            let name = entry.file_name();
            let id = name.to_str().and_then(|name| name.strip_prefix(volume)?.strip_prefix('_'));
            id.is_some_and(|id| id.bytes().all(|byte| byte.is_ascii_hexdigit()))
        };
        let mut paths = fs::read_dir(&self.0).ok()?.flatten().filter(is_of_volume).map(|entry| entry.path());
        paths.find(|path| Storage::at(path).is_ok_and(|found| found.is_some_and(|found| found.has_data)))
    }

    /// Records the directory's identity if it holds volumes, or is a disk that is seen for the first time.
    pub(crate) fn remember(&self) -> io::Result<()> {
        match Storage::at(&self.0)? {
            Some(found) if found.has_data || (self.is_separate_disk()? && self.recorded_identity()?.is_none()) => {
                self.record_identity(&found.identity)
            }
            _ => Ok(()),
        }
    }

    /// Treats an empty directory without a recorded identity as the mount point of an absent disk.
    pub(crate) fn distrust_if_empty(&self) -> io::Result<()> {
        let is_unknown = self.is_empty()? && self.recorded_identity()?.is_none();
        if is_unknown { self.record_identity("unknown") } else { Ok(()) }
    }

    /// Forgets a plain directory after its last volume was deleted, so that a disk can take its place.
    pub(crate) fn forget_if_empty(&self) -> io::Result<()> {
        let is_unused = self.is_empty()? && !self.is_separate_disk()? && self.recorded_identity()?.is_some();
        if is_unused { fs::remove_file(self.identity_file()) } else { Ok(()) }
    }

    fn is_empty(&self) -> io::Result<bool> {
        Ok(Storage::at(&self.0)?.is_some_and(|found| !found.has_data))
    }

    fn is_separate_disk(&self) -> io::Result<bool> {
        Ok(fs::metadata(&self.0)?.dev() != fs::metadata(self.0.parent().unwrap_or(&self.0))?.dev())
    }
}

/// Creates a directory that containers may write to, inside one that other users of the machine cannot enter.
pub(super) fn create_directory(path: &Path) -> io::Result<()> {
    if let Some(root) = path.parent().filter(|root| !root.exists()) {
        root.parent().map_or(Ok(()), fs::create_dir_all)?;
        DirBuilder::new().recursive(true).mode(0o700).create(root)?;
    }

    match without_umask(|| DirBuilder::new().mode(MODE).create(path)) {
        // Another pod of the same claim was faster.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => created.and_then(|()| fs::set_permissions(path, Permissions::from_mode(MODE))),
    }
}
