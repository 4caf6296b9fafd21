//! Copies directories of an image to volumes, which begin with the image's files.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, lchown, symlink};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, OFlag};
use nix::sys::stat::{Mode, UtimensatFlags, utimensat};
use nix::sys::time::TimeSpec;
use nix::unistd::mkfifo;

use super::container_root::ContainerRoot;
use super::{overlay, rootfs};

/// Copies directories of an image: each path in the image to an existing, empty directory of the node, which gets its
/// owner and mode too. Paths that the image lacks are skipped. The first layer is the topmost; `mount_point` is an empty
/// directory, on which the image is mounted meanwhile for the calling thread alone.
///
/// # Errors
/// The image cannot be mounted, a path is not a directory, or the disk cannot be written.
pub(crate) fn copy_image_directories(
    lowers: &[PathBuf],
    mount_point: &Path,
    directories: &[(&Path, &Path)],
) -> io::Result<()> {
    let copy = || -> io::Result<()> {
        let image = ContainerRoot::new(overlay::mount_read_only(lowers, mount_point)?);
        for (from, to) in directories {
            match image.open(from, OFlag::O_RDONLY | OFlag::O_DIRECTORY) {
                Ok(directory) => {
                    let from = PathBuf::from(format!("/proc/self/fd/{}", directory.as_raw_fd()));
                    copy_directory(&from, to, &mut HashMap::new())?;
                    copy_metadata(&from.join("."), to, &fs::metadata(&from)?)?;
                }
                Err(Errno::ENOENT) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    };
    rootfs::with_private_mounts(copy)
}

/// Copies everything in a directory. `copies` has the first copy of each file with several names.
pub(super) fn copy_directory(from: &Path, to: &Path, copies: &mut HashMap<u64, PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        let metadata = entry.metadata()?;
        let kind = metadata.file_type();
        if !kind.is_dir() && metadata.nlink() > 1 {
            if let Some(copy) = copies.get(&metadata.ino()) {
                fs::hard_link(copy, &to)?;
                continue;
            }
            copies.insert(metadata.ino(), to.clone());
        }
        if kind.is_dir() {
            fs::create_dir(&to)?;
            copy_directory(&from, &to, copies)?;
        } else if kind.is_symlink() {
            symlink(fs::read_link(&from)?, &to)?;
        } else if kind.is_file() {
            // An existing file could be a device that a container has put there.
            io::copy(&mut File::open(&from)?, &mut File::create_new(&to)?)?;
        } else {
            // Images have no devices, and no layer can hold a socket.
            mkfifo(&to, Mode::S_IRUSR)?;
        }
        copy_metadata(&from, &to, &metadata)?;
    }
    Ok(())
}

/// Copies owner, extended attributes, mode and time.
pub(super) fn copy_metadata(from: &Path, to: &Path, metadata: &Metadata) -> io::Result<()> {
    // In this order, because a change of owner removes set-user-ID bits and capabilities.
    lchown(to, Some(metadata.uid()), Some(metadata.gid()))?;
    if !metadata.is_symlink() {
        for name in xattr::list(from)? {
            match xattr::get(from, &name)? {
                Some(value) if is_content(&name) => xattr::set(to, &name, &value)?,
                _ => {}
            }
        }
        fs::set_permissions(to, metadata.permissions())?;
    }
    let modified = TimeSpec::new(metadata.mtime(), metadata.mtime_nsec());
    Ok(utimensat(AT_FDCWD, to, &TimeSpec::UTIME_OMIT, &modified, UtimensatFlags::NoFollowSymlink)?)
}

/// Whether an extended attribute belongs to the file. Overlayfs and SELinux have theirs for its place.
fn is_content(attribute: &OsStr) -> bool {
    let has_prefix = |prefix: &str| attribute.as_encoded_bytes().starts_with(prefix.as_bytes());
    !has_prefix("trusted.") && !has_prefix(registry_client::overlay::USER_PREFIX) && attribute != "security.selinux"
}
