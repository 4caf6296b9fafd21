//! The mounts of the node, and unmounting that leaves the node's other mounts alone.
//!
//! A recursive bind mount contains copies of the disks that are mounted below its source. With shared propagation,
//! which is systemd's default, unmounting such a copy also unmounts the original (mount_namespaces(7)).

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::unistd::{UnlinkatFlags, unlinkat};
use std_ext::CollectBTree;

pub use file_io::mountinfo::{MountEntry, read};

/// Flags for unmounting a mount with all mounts below it, even if they are in use.
const DETACH: MntFlags = MntFlags::MNT_DETACH.union(MntFlags::UMOUNT_NOFOLLOW);

/// Returns the mounts at and below a path, each with its mount point relative to the path.
///
/// # Errors
/// If the path exists but cannot be resolved, or the table cannot be read.
pub fn below(path: &Path) -> io::Result<Vec<(PathBuf, MountEntry)>> {
    let real = match fs::canonicalize(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        real => real?,
    };
    let with_relative_path = |entry: MountEntry| Some((entry.point.strip_prefix(&real).ok()?.to_owned(), entry));
    Ok(read()?.into_iter().filter_map(with_relative_path).collect())
}

/// Unmounts everything at and below a path where an administrator mounts nothing.
///
/// # Errors
/// As for [`unmount_matching`].
pub fn unmount_below(path: &Path) -> io::Result<()> {
    unmount_matching(path, &|_, _| true)
}

/// Unmounts those of the mounts [`below`] a path that `is_own` selects, with all mounts inside them. Empty mount points
/// may be removed.
///
/// # Errors
/// For the first mount that cannot be unmounted, or only together with another mount of the node.
pub fn unmount_matching(path: &Path, is_own: &dyn Fn(&Path, &MountEntry) -> bool) -> io::Result<()> {
    let mounts = below(path)?;
    let own: Vec<_> =
        mounts.iter().filter(|(relative, entry)| is_own(relative, entry)).map(|(_, entry)| entry).collect();
    let ids: BTreeSet<u64> = own.iter().map(|entry| entry.id).collect_btree();

    // Later mounts can hide earlier ones, so they go first.
    for outermost in own.iter().rev().filter(|entry| !ids.contains(&entry.parent)) {
        let children = mounts.iter().map(|(_, entry)| entry).filter(|entry| entry.parent == outermost.id);
        detach(&outermost.point, &children.collect::<Vec<_>>())
            .map_err(|error| io::Error::new(error.kind(), format!("unmount {}: {error}", outermost.point.display())))?;
    }
    Ok(())
}

fn detach(point: &Path, children: &[&MountEntry]) -> io::Result<()> {
    if !children.is_empty() {
        let removed = remove_mount_point(point);
        // A mount that another one covers cannot be made private, so it has no safe alternative.
        if removed.is_ok() || children.iter().any(|child| child.point == point) {
            return removed;
        }
    }

    match make_private(point).and_then(|()| umount2(point, DETACH)) {
        // Another process has unmounted it.
        Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}

/// Deletes an empty mount point from a temporary mount namespace in which nothing is mounted on it. The kernel then
/// detaches its mounts in all other namespaces, without propagation.
///
/// Unlike unmounting a private mount, this also reaches covered mounts, and the copies that exist if the data directory
/// is itself a bind mount.
fn remove_mount_point(point: &Path) -> io::Result<()> {
    let (Some(parent), Some(name)) = (point.parent(), point.file_name()) else { return Err(Errno::EINVAL.into()) };
    let parent = File::open(parent)?;

    let remove = || {
        unshare(CloneFlags::CLONE_NEWNS)?;
        make_private(Path::new("/"))?;
        umount2("/", DETACH)?;
        match unlinkat(&parent, name, UnlinkatFlags::RemoveDir) {
            Err(Errno::ENOTDIR) => unlinkat(&parent, name, UnlinkatFlags::NoRemoveDir),
            removed => removed,
        }
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, remove)?;
        Ok(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?)
    })
}

fn make_private(point: &Path) -> nix::Result<()> {
    mount(None::<&str>, point, None::<&str>, MsFlags::MS_PRIVATE | MsFlags::MS_REC, None::<&str>)
}
