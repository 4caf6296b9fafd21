//! Mounts of the agent: tmpfs for secrets and memory volumes, bind mounts for sub-paths.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use file_io::file_tree::remove_tree;
use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use runtime_contract::{Propagation, mount_table};

/// Mounts a tmpfs of at most `limit` bytes, unless one is mounted already. Returns whether it was mounted now. Without
/// the right to mount, the directory stays on disk and a warning is logged, so that Wasm pods of an agent without root
/// still get their volumes.
pub(super) fn tmpfs(path: &Path, limit: Option<u64>) -> io::Result<bool> {
    if is_mount(path)? {
        return Ok(false);
    }
    let options = limit.map(|limit| format!("size={limit},mode=0755")).unwrap_or_else(|| "mode=0755".to_owned());
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    match mount(Some("tmpfs"), path, Some("tmpfs"), flags, Some(options.as_str())) {
        Ok(()) => Ok(true),
        Err(Errno::EPERM) => {
            tracing::warn!(path = %path.display(), "no permission to mount a tmpfs; keeping the volume on disk");
            Ok(false)
        }
        Err(errno) => Err(errno.into()),
    }
}

/// Mounts a file system of huge pages of this size, of at most `limit` bytes, unless one is mounted already. Returns
/// whether it was mounted now. The pod's cgroups limit how many pages it may use.
pub(super) fn huge_pages(path: &Path, size: u64, limit: Option<u64>) -> io::Result<bool> {
    if is_mount(path)? {
        return Ok(false);
    }
    let limit = limit.map(|limit| format!(",size={limit}")).unwrap_or_default();
    let options = format!("pagesize={size}{limit}");
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    mount(Some("nodev"), path, Some("hugetlbfs"), flags, Some(options.as_str()))?;
    Ok(true)
}

/// Whether something is mounted at this directory.
pub(super) fn is_mount(path: &Path) -> io::Result<bool> {
    let Some(parent) = path.parent() else { return Ok(true) };
    Ok(fs::symlink_metadata(path)?.dev() != fs::symlink_metadata(parent)?.dev())
}

/// Bind-mounts `source` at `target`. Without the right to mount, the caller handles [`Errno::EPERM`].
pub(super) fn bind(source: &Path, target: &Path, propagation: Propagation) -> nix::Result<()> {
    mount(Some(source), target, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>)?;
    if propagation == Propagation::Bidirectional {
        return Ok(());
    }

    // Otherwise anybody who unmounts the copy of a disk below the target would unmount the node's disk too.
    mount(None::<&str>, target, None::<&str>, MsFlags::MS_SLAVE | MsFlags::MS_REC, None::<&str>)
}

/// Removes a path in a pod's directory together with its mounts, but not the files in those.
pub(crate) fn unmount_and_remove(path: &Path) -> io::Result<()> {
    mount_table::unmount_below(path)?;
    remove_tree(path)
}
