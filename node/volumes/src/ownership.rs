//! Giving a persistent volume to a group (`fsGroup`). It works on descriptors, because pods that use the volume
//! meanwhile could replace a file by a link.

use std::fs::{Metadata, Permissions};
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use file_io::file_tree::{MountPoints, walk};
use nix::fcntl::{OFlag, open, openat};
use nix::sys::stat::Mode;

/// Permissions of the group for files: read and write.
const WRITABLE: u32 = 0o660;
/// Further permissions for directories. New files in them belong to the group, too.
const DIRECTORY: u32 = 0o2110;

/// `fsGroup` and `fsGroupChangePolicy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FsGroup {
    /// Group id.
    pub id: u32,
    /// A volume whose root already belongs to the group stays unchanged (`OnRootMismatch`).
    pub only_on_mismatch: bool,
}

/// Gives everything in a volume to the group. As in the kubelet, files that cannot be changed are logged and skipped.
pub(crate) fn set_group(path: &Path, group: FsGroup) -> io::Result<()> {
    let flags = OFlag::O_PATH | OFlag::O_CLOEXEC;
    let root = open(path, flags, Mode::empty())?;
    let root_metadata = metadata(&root)?;
    let bits = WRITABLE | DIRECTORY;
    if group.only_on_mismatch && root_metadata.gid() == group.id && root_metadata.mode() & bits == bits {
        return Ok(());
    }

    let mut first_failure = None;
    if root_metadata.is_dir() {
        walk(path, MountPoints::Enter, &mut |entry| {
            let file = openat(entry.parent, entry.name, flags | OFlag::O_NOFOLLOW, Mode::empty());
            if let Err(error) = file.map_err(io::Error::from).and_then(|file| set_file_group(&file, group.id)) {
                first_failure.get_or_insert_with(|| (entry.path(), error));
            }
            Ok(())
        })?;
    }

    // The root comes last, so that an interrupted change begins again.
    let root_failure = set_file_group(&root, group.id).err().map(|error| (path.to_owned(), error));
    if let Some((file, error)) = first_failure.or(root_failure) {
        tracing::warn!(?file, %error, "cannot apply fsGroup to some files of a volume; the pod starts anyway");
    }
    Ok(())
}

/// Gives a file to the group. Links stay unchanged: they have no permissions, and their path in `/proc` would lead to
/// their target.
fn set_file_group(file: &OwnedFd, group: u32) -> io::Result<()> {
    let metadata = metadata(file)?;
    if metadata.is_symlink() {
        return Ok(());
    }
    let path = fd_path(file);
    if metadata.gid() != group {
        chown(&path, None, Some(group)).map_err(runtime_contract::id_map::explain(0, group))?;
    }
    let mode = metadata.mode() & 0o7777;
    let new_mode = mode | WRITABLE | if metadata.is_dir() { DIRECTORY } else { 0 };
    // Changing the owner of a file clears its set-id bits.
    if new_mode != mode || metadata.gid() != group {
        std::fs::set_permissions(&path, Permissions::from_mode(new_mode))
    } else {
        Ok(())
    }
}

fn metadata(file: &OwnedFd) -> io::Result<Metadata> {
    std::fs::File::from(file.as_fd().try_clone_to_owned()?).metadata()
}

/// Path of a descriptor that was opened only as a reference.
pub(super) fn fd_path(file: &OwnedFd) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    fn state(path: &Path) -> (u32, u32) {
        let metadata = fs::symlink_metadata(path).unwrap();
        (metadata.gid(), metadata.mode() & 0o7777)
    }

    #[test]
    fn files_in_a_volume_get_the_group_and_files_outside_do_not() {
        assert!(nix::unistd::geteuid().is_root(), "giving files away needs root");
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("volume");
        let outside = dir.path().join("outside");
        fs::create_dir_all(root.join("inner")).unwrap();
        fs::set_permissions(&root, Permissions::from_mode(0o755)).unwrap();
        for path in [&outside, &root.join("inner/file")] {
            fs::write(path, "x").unwrap();
            fs::set_permissions(path, Permissions::from_mode(0o600)).unwrap();
        }
        symlink(&outside, root.join("link")).unwrap();
        let group = |only_on_mismatch| FsGroup { id: 4321, only_on_mismatch };
        set_group(&root, group(false)).unwrap();
        assert_eq!(state(&root.join("inner/file")), (4321, 0o660));
        assert_eq!((state(&root), state(&root.join("inner"))), ((4321, 0o2775), (4321, 0o2775)));
        assert_eq!(state(&outside), (0, 0o600));
        fs::set_permissions(root.join("inner/file"), Permissions::from_mode(0o600)).unwrap();
        set_group(&root, group(true)).unwrap();
        assert_eq!(state(&root.join("inner/file")), (4321, 0o600), "the root already belongs to the group");
    }
}
