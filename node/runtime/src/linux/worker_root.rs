//! The root file system of a Wasm worker: a read-only tmpfs with its volumes and a few files of the node.
//!
//! A worker takes the mounts that it needs along into a copy of the [`EmptyNamespace`].

use std::ffi::CString;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use libc::{MOUNT_ATTR_NODEV, MOUNT_ATTR_NOEXEC, MOUNT_ATTR_NOSUID, MOUNT_ATTR_RDONLY};
use nix::fcntl::AT_FDCWD;
use nix::mount::{MsFlags, mount};
use nix::sched::CloneFlags;
use nix::sys::stat::{SFlag, fstat};
use nix::unistd::chroot;
use runtime_contract::Propagation;

use super::empty_namespace::{EmptyNamespace, enter_new_tmpfs, make_root_read_only};
use super::mounts::new_file_system;
use super::sys;

/// Files of the node for name lookup and TLS, mounted read-only if they exist.
const SHARED_FILES: [&str; 2] = ["/etc/ssl/certs", "/usr/share/ca-certificates"];
const NONE: Option<&str> = None;

/// A file or directory of the node that is mounted in the worker's root.
#[derive(Clone, Debug)]
pub(crate) struct BindMount {
    pub(crate) source: PathBuf,
    /// Path in the worker's root.
    pub(crate) target: PathBuf,
    pub(crate) read_only: bool,
}

/// Moves the calling process to a new root with these mounts, and to new namespaces of the given further kinds.
pub(crate) fn enter(bind_mounts: &[BindMount], namespaces: CloneFlags) -> io::Result<()> {
    let shared = SHARED_FILES.map(PathBuf::from).into_iter().filter(|path| path.exists());
    let shared = shared.map(|path| BindMount { source: path.clone(), target: path, read_only: true });
    let mut mounts = Vec::new();
    for bind in bind_mounts.iter().cloned().chain(shared) {
        let with_path =
            |error: io::Error| io::Error::new(error.kind(), format!("mount {}: {error}", bind.source.display()));
        mounts.push((detach(&bind).map_err(with_path)?, bind.target));
    }
    mounts.push(proc_mount()?);

    EmptyNamespace::get()?.enter_copy(namespaces)?;
    enter_new_tmpfs()?;
    mounts.iter().try_for_each(|(mount, target)| attach(mount, relative(target)))?;

    // The old root is empty and read-only, so it is safe to leave it below the new one. pivot_root(2) visits
    // every thread of the machine, and an unmount waits for an RCU grace period.
    mount(Some("."), "/", NONE, MsFlags::MS_MOVE, NONE)?;
    chroot(".")?;
    make_root_read_only()
}

/// Returns a mount that shows the worker its own process and no other, and its path.
fn proc_mount() -> io::Result<(OwnedFd, PathBuf)> {
    // Only the owner of a PID namespace can create a `proc` for it.
    if registry_client::overlay::is_in_user_namespace() {
        let own = BindMount {
            source: format!("/proc/{}", std::process::id()).into(),
            target: "/proc/self".into(),
            read_only: false,
        };
        return Ok((detach(&own)?, own.target));
    }
    let options = [(c"hidepid", Some(c"invisible")), (c"subset", Some(c"pid"))];
    Ok((new_file_system(c"proc", &options, MOUNT_ATTR_NOSUID | MOUNT_ATTR_NODEV | MOUNT_ATTR_NOEXEC)?, "/proc".into()))
}

fn relative(path: &Path) -> &Path {
    path.strip_prefix("/").unwrap_or(path)
}

/// Copies a mount of the node, without the mounts below it.
fn detach(bind: &BindMount) -> io::Result<OwnedFd> {
    let mount = sys::open_mount_clone(AT_FDCWD, &CString::new(bind.source.as_os_str().as_bytes())?)?;
    let read_only = if bind.read_only { MOUNT_ATTR_RDONLY } else { 0 };
    sys::mount_setattr(mount.as_fd(), MOUNT_ATTR_NOSUID | MOUNT_ATTR_NODEV | read_only, false)?;
    sys::set_propagation(mount.as_fd(), Propagation::None)?;
    Ok(mount)
}

fn attach(mount: &OwnedFd, target: &Path) -> io::Result<()> {
    let mount_point = if fstat(mount)?.st_mode & SFlag::S_IFMT.bits() == SFlag::S_IFDIR.bits() {
        fs::create_dir_all(target)?;
        File::open(target)?
    } else {
        target.parent().map_or(Ok(()), fs::create_dir_all)?;
        File::create(target)?;
        File::open(target)?
    };
    Ok(sys::move_mount(mount.as_fd(), mount_point.as_fd())?)
}
