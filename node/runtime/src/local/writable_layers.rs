//! The file system of writable layers. An overlay cannot have its writable layer on another overlay, which is what a container
//! has as its root. A node in one keeps these layers in memory, unless its directory is a volume.

use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use nix::sys::statfs::{OVERLAYFS_SUPER_MAGIC, statfs};
use runtime_contract::mount_table;

/// Source of the node's own mounts in the mount table, which distinguishes them from those of an administrator.
pub(crate) const SOURCE: &str = "bireme";

/// Whether writable layers at this path would be in memory.
///
/// # Errors
/// If its file system cannot be asked.
pub fn are_in_memory(path: &Path) -> Result<bool, Errno> {
    Ok(statfs(path)?.filesystem_type() == OVERLAYFS_SUPER_MAGIC)
}

/// Creates the directories of one writable layer, unless they exist.
///
/// # Errors
/// If the disk cannot be written.
pub fn create(dir: &Path) -> io::Result<()> {
    let mut builder = std::fs::DirBuilder::new();
    builder.recursive(true).mode(0o700).create(dir)?;
    ["upper", "work", "merged"].iter().try_for_each(|name| builder.mode(0o755).create(dir.join(name)))
}

/// Makes the directory fit for writable layers. The mount ends with the cleanup of the node.
///
/// # Errors
/// If its file system cannot be asked, or the mount fails.
pub fn prepare(directory: &Path) -> Result<(), Errno> {
    if !are_in_memory(directory)? {
        return Ok(());
    }
    let directory_name = directory.display();
    tracing::warn!("files that containers write are in memory: {directory_name} is on an overlay; use a volume for it");
    mount(Some(SOURCE), directory, Some("tmpfs"), MsFlags::MS_NOSUID, Some("mode=0700"))
}

/// Unmounts what [`prepare`] and [`crate::linux::LayerMount`] have mounted at or below a directory.
///
/// # Errors
/// If a mount cannot be unmounted.
pub fn unmount(directory: &Path) -> io::Result<()> {
    mount_table::unmount_matching(directory, &|_, mount| {
        (mount.file_system == "tmpfs" || mount.file_system == "overlay") && mount.source == SOURCE
    })
}
