//! Sub-paths of volumes, opened so that no symbolic link inside a volume leads out of it.

use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat, openat2};
use nix::sys::stat::{Mode, mkdirat};
use nix::unistd::geteuid;

use crate::ownership::fd_path;
use crate::umask::without_umask;
use crate::{MountRequest, mounts};

/// Bits of its volume's mode that a new directory gets: the permissions, setgid and sticky.
const INHERITED_BITS: u32 = 0o3777;

/// The treatment of a sub-path that does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IfMissing {
    /// It is created as a directory.
    Create,
    Fail,
}

/// Opens a sub-path below `root`, and bind-mounts it at `target`, which the container's processes cannot replace. Returns
/// the path to mount.
pub(super) fn bind_sub_path(
    root: &Path,
    request: &MountRequest,
    target: &Path,
    missing: IfMissing,
) -> io::Result<PathBuf> {
    let opened = open_below(root, Path::new(&request.sub_path), missing)?;
    let source = fd_path(&opened);
    let opened = File::from(opened);
    if let Some(parent) = target.parent() {
        fs::create_dir_all(parent)?;
    }
    // A restarted container gets the present directory of the sub-path.
    mounts::unmount_and_remove(target)?;
    if opened.metadata()?.is_dir() {
        fs::create_dir_all(target)?;
    } else {
        drop(OpenOptions::new().create(true).append(true).mode(0o600).open(target)?);
    }
    match mounts::bind(&source, target, request.propagation) {
        Ok(()) => Ok(target.to_owned()),
        // Without the right to mount, the node runs only Wasm containers, which open their directories once.
        Err(Errno::EPERM) => fs::read_link(&source),
        Err(errno) => Err(errno.into()),
    }
}

/// Opens or creates one component after another. The kernel refuses every step that leaves the volume.
pub(super) fn open_below(volume: &Path, sub_path: &Path, missing: IfMissing) -> io::Result<OwnedFd> {
    let path = OFlag::O_PATH | OFlag::O_CLOEXEC;
    let root = OwnedFd::from(OpenOptions::new().read(true).custom_flags(path.bits()).open(volume)?);
    let beneath = OpenHow::new().flags(path).resolve(ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_MAGICLINKS);
    let mode = File::from(root.try_clone()?).metadata()?.mode() & INHERITED_BITS;
    let mut path_so_far = PathBuf::new();
    let mut current = openat2(&root, ".", beneath)?;
    for component in sub_path.components().filter(|component| matches!(component, Component::Normal(_))) {
        let parent = current;
        path_so_far.push(component);
        current = match openat2(&root, &path_so_far, beneath) {
            Ok(next) => next,
            Err(Errno::ENOENT) if missing == IfMissing::Create => {
                create_directory(&parent, component.as_os_str(), mode)?;
                openat2(&root, &path_so_far, beneath)?
            }
            // The kernel refuses all absolute links. It checks the resolved path again, in case that has changed.
            Err(Errno::EXDEV) => {
                path_so_far = resolve_links(volume, &path_so_far)?;
                openat2(&root, &path_so_far, beneath)?
            }
            Err(errno) => return Err(errno.into()),
        };
    }
    Ok(current)
}

/// Resolves the links of a path in a volume as the node sees them. Both paths are relative to the volume.
fn resolve_links(volume: &Path, path: &Path) -> io::Result<PathBuf> {
    let volume = fs::canonicalize(volume)?;
    // All failures look the same, so that a pod cannot find out which files the node has.
    let real = fs::canonicalize(volume.join(path)).unwrap_or_default();
    match real.strip_prefix(&volume) {
        Ok(inside) => Ok(Path::new(".").join(inside)),
        Err(_) => Err(io::Error::other(format!("the link {} does not lead to a path in the volume", path.display()))),
    }
}

/// Creates a directory with the permissions of its volume, so that everybody who may write there may write here. An
/// existing directory stays unchanged.
fn create_directory(parent: &OwnedFd, name: &OsStr, mode: u32) -> io::Result<()> {
    match without_umask(|| Ok(mkdirat(parent, name, Mode::from_bits_truncate(mode))?)) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(()),
        directory => directory?,
    }
    // The umask may have removed permissions. If a container has replaced the directory meanwhile, it stays unchanged:
    // then it is not empty, or does not belong to the agent.
    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let directory = openat(parent, name, flags, Mode::empty())?;
    let path = fd_path(&directory);
    if fs::read_dir(&path)?.next().is_none() && fs::metadata(&path)?.uid() == geteuid().as_raw() {
        fs::set_permissions(&path, Permissions::from_mode(mode))?;
    }
    Ok(())
}
