//! The separate disk on which a worker keeps its PersistentVolumes.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use tempfile::TempDir;

const OPTIONS: &str = "size=64m,mode=700";
/// The file that takes all free space of a full disk.
const FILLER: &str = "filler";

/// A small file system that keeps its files while it is not mounted on its machine.
pub(crate) struct Disk {
    /// A second mount, which the machine does not know.
    device: TempDir,
    mount_point: PathBuf,
}

impl Disk {
    /// Creates an empty disk, and mounts it in a node's data directory.
    pub(crate) fn install(data: &Path) -> Self {
        let disk = Self { device: tempfile::tempdir().unwrap(), mount_point: data.join("node/volumes") };
        mount(Some("tmpfs"), disk.device.path(), Some("tmpfs"), MsFlags::empty(), Some(OPTIONS)).unwrap();
        disk.mount();
        disk
    }

    pub(crate) fn mount(&self) {
        fs::create_dir_all(&self.mount_point).unwrap();
        mount(Some(self.device.path()), &self.mount_point, None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();
    }

    /// Leaves the empty mount point, unless the disk is unmounted already. Running containers keep their own mounts.
    pub(crate) fn unmount(&self) {
        let result = umount2(&self.mount_point, MntFlags::MNT_DETACH);
        assert!(matches!(result, Ok(()) | Err(Errno::EINVAL | Errno::ENOENT)), "{result:?}");
    }

    /// Whether a directory of the machine is on this disk.
    pub(crate) fn holds(&self, directory: &Path) -> bool {
        directory.strip_prefix(&self.mount_point).is_ok_and(|inner| self.device.path().join(inner).is_dir())
    }

    /// Takes all space that is free now.
    pub(crate) fn fill(&self) {
        let mut filler = File::options().create(true).append(true).open(self.device.path().join(FILLER)).unwrap();
        assert_eq!(io::copy(&mut io::repeat(0), &mut filler).unwrap_err().kind(), ErrorKind::StorageFull);
    }

    /// Undoes [`Disk::fill`].
    pub(crate) fn free(&self) {
        fs::remove_file(self.device.path().join(FILLER)).unwrap();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.unmount();
        umount2(self.device.path(), MntFlags::MNT_DETACH).unwrap_or_default();
    }
}
