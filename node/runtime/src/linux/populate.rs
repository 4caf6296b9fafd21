//! Gives an empty, lasting volume the files of an image, as Docker does.
//!
//! The volume's directory cannot be replaced, because it may be mounted. The files are copied to a directory inside it,
//! which is renamed when it is complete, and are then moved up. The next call repeats or finishes an interrupted one.

use std::collections::HashMap;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, chroot};
use std::path::{Path, PathBuf};

use file_io::file_tree::remove_tree;
use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::unistd::{fchdir, syncfs};
use parking_lot::Mutex;

use super::container_root::ContainerRoot;
use super::image_volumes::{copy_directory, copy_metadata};
use super::{overlay, rootfs};

/// Directory of a copy that is incomplete.
const COPYING: &str = ".bireme-copying";
/// Directory of a complete copy whose files are being moved into the volume.
const COPIED: &str = ".bireme-copied";

/// Held during a copy, because replicas start at the same time. A container could hold a lock on the volume forever.
static COPY_LOCK: Mutex<()> = Mutex::new(());

/// Copies the directory `path` of an image, with its owner and mode, to a volume that is empty. The first layer is the
/// topmost; without layers, only an interrupted copy is cleaned up. `mount_point` is an empty directory.
///
/// # Errors
/// The volume is missing, the image cannot be mounted, `path` is not a directory, or the disk cannot be written.
pub fn populate_volume(lowers: &[PathBuf], mount_point: &Path, path: &Path, volume: &Path) -> io::Result<()> {
    let has = |name| volume.join(name).symlink_metadata().is_ok();
    // The order is that of the steps, so a concurrent copy cannot go unnoticed.
    if (lowers.is_empty() || !is_empty(volume)?) && !has(COPYING) && !has(COPIED) {
        return Ok(());
    }

    let _lock = COPY_LOCK.lock();
    remove_tree(volume.join(COPYING))?;

    rootfs::with_private_mounts(|| {
        let has_source = !lowers.is_empty() && is_empty(volume)? && enter_image(lowers, mount_point, path)?;
        // A running container could replace a directory by a link to the node's files. Only this thread is confined.
        chroot(volume)?;
        let volume = Path::new("/");

        if has_source {
            stage(Path::new("."), volume)?;
        }
        publish(volume)
    })?;
    remove_tree(volume.join(COPIED))
}

fn is_empty(directory: &Path) -> io::Result<bool> {
    Ok(fs::read_dir(directory)?.next().is_none())
}

/// Makes a directory of an image the working directory. Returns whether the image has it.
fn enter_image(lowers: &[PathBuf], mount_point: &Path, path: &Path) -> io::Result<bool> {
    let image = ContainerRoot::new(overlay::mount_read_only(lowers, mount_point)?);
    match image.open(path, OFlag::O_RDONLY | OFlag::O_DIRECTORY).and_then(fchdir) {
        Ok(()) => Ok(true),
        Err(Errno::ENOENT) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Gives the volume the owner and mode of `source`, and copies its files to [`COPIED`].
fn stage(source: &Path, volume: &Path) -> io::Result<()> {
    copy_metadata(source, volume, &fs::metadata(source)?)?;
    if is_empty(source)? {
        return Ok(());
    }

    let (copying, directory) = (volume.join(COPYING), File::open(volume)?);
    DirBuilder::new().mode(0o700).create(&copying)?;
    copy_directory(source, &copying, &mut HashMap::new())?;

    // Otherwise a power failure could leave empty files in a volume that counts as populated.
    syncfs(&directory)?;
    fs::rename(copying, volume.join(COPIED))
}

/// Moves the files in [`COPIED`], if there are any, into the volume.
fn publish(volume: &Path) -> io::Result<()> {
    let copied = volume.join(COPIED);
    if !copied.symlink_metadata().is_ok_and(|metadata| metadata.is_dir()) {
        return Ok(());
    }

    for entry in fs::read_dir(&copied)? {
        let entry = entry?;
        let target = volume.join(entry.file_name());
        // A file that a container has written meanwhile is kept.
        if target.symlink_metadata().is_err() {
            fs::rename(entry.path(), target)?;
        }
    }
    Ok(())
}
