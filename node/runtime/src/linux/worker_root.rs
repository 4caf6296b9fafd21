//! The root file system of a Wasm worker: a read-only tmpfs with its volumes and a few files of the node.
//!
//! A new mount namespace is a copy of the current one, and the node's has two mounts for every pod. So that a start does
//! not get slower with each pod, a worker takes the mounts that it needs along, and copies an empty namespace instead.

use std::ffi::CString;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use libc::{MOUNT_ATTR_NODEV, MOUNT_ATTR_NOEXEC, MOUNT_ATTR_NOSUID, MOUNT_ATTR_RDONLY};
use nix::errno::Errno;
use nix::fcntl::AT_FDCWD;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::stat::{SFlag, fstat};
use nix::sys::wait::waitpid;
use nix::unistd::{chroot, pivot_root};
use runtime_contract::Propagation;
use wasm::Link;

use super::mounts::new_file_system;
use super::sys;
use crate::sys::{Fork, exit_now, fork};

/// Files of the node for name lookup and TLS, mounted read-only if they exist.
const SHARED_FILES: [&str; 2] = ["/etc/ssl/certs", "/usr/share/ca-certificates"];
/// Directory on which a new root is assembled. It exists on every node, and in the empty namespace.
const STAGE: &str = "/proc";
const RESTRICTED: MsFlags = MsFlags::MS_NOSUID.union(MsFlags::MS_NODEV);
const NONE: Option<&str> = None;

/// The empty mount namespace, which shims and workers inherit from the zygote, or the reason why there is none.
static EMPTY_NAMESPACE: OnceLock<Result<OwnedFd, String>> = OnceLock::new();

/// A file or directory of the node that is mounted in the worker's root.
#[derive(Clone, Debug)]
pub(crate) struct BindMount {
    pub(crate) source: PathBuf,
    /// Path in the worker's root.
    pub(crate) target: PathBuf,
    pub(crate) read_only: bool,
}

/// Creates the empty namespace. A failure is reported when a worker starts, because Linux containers do not need it.
pub(crate) fn preload() {
    EMPTY_NAMESPACE.get_or_init(|| create_in_child().map_err(|error| error.to_string()));
}

/// Returns the descriptor that must stay open until [`enter`].
pub(crate) fn descriptor() -> Option<RawFd> {
    EMPTY_NAMESPACE.get()?.as_ref().ok().map(AsRawFd::as_raw_fd)
}

fn create_in_child() -> io::Result<OwnedFd> {
    let (link, child_link) = Link::pair()?;
    let child = match fork()? {
        Fork::Parent(child) => child,
        Fork::Child => {
            let sent = match enter_empty_namespace() {
                Ok(namespace) => child_link.send_with_descriptors(&Ok::<(), String>(()), &[namespace.as_fd()]),
                Err(error) => child_link.send(&Err::<(), _>(error.to_string())),
            };
            exit_now(i32::from(sent.is_err()))
        }
    };
    drop(child_link);
    while waitpid(child, None) == Err(Errno::EINTR) {}

    let received = link.receive_with_descriptors::<Result<(), String>>()?;
    let (result, mut descriptors) = received.ok_or(io::ErrorKind::UnexpectedEof)?;
    result.map_err(io::Error::other)?;
    Ok(descriptors.pop().ok_or(io::ErrorKind::UnexpectedEof)?)
}

fn enter_empty_namespace() -> io::Result<File> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    // Mounts in this namespace must not propagate to the node.
    mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_PRIVATE, NONE)?;
    let namespace = File::open("/proc/self/ns/mnt")?;

    enter_new_tmpfs()?;
    fs::create_dir(relative(Path::new(STAGE)))?;
    pivot_root(".", ".")?;
    umount2(".", MntFlags::MNT_DETACH)?;
    make_root_read_only()?;
    Ok(namespace)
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

    let empty =
        EMPTY_NAMESPACE.get().ok_or_else(|| io::Error::other("the zygote has no mount namespace for workers"))?;
    setns(empty.as_ref().map_err(|reason| io::Error::other(reason.clone()))?, CloneFlags::CLONE_NEWNS)?;
    unshare(CloneFlags::CLONE_NEWNS | namespaces)?;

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

/// Mounts a tmpfs for a new root, and makes it the current directory.
fn enter_new_tmpfs() -> io::Result<()> {
    mount(Some("tmpfs"), STAGE, Some("tmpfs"), RESTRICTED, Some("mode=755,size=64k,nr_inodes=1k"))?;
    std::env::set_current_dir(STAGE)
}

fn make_root_read_only() -> io::Result<()> {
    std::env::set_current_dir("/")?;
    Ok(mount(NONE, "/", NONE, MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_RDONLY | RESTRICTED, NONE)?)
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
