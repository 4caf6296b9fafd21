//! Isolation of processes that need nothing but their open descriptors.

use std::path::Path;

use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::unistd::{Gid, Uid, chdir, chroot, geteuid, setgroups, setresgid, setresuid};

use crate::sys::{clear_capabilities, drop_bounding_set};

/// `nobody`: owns nothing.
const NOBODY: u32 = 65_534;

/// Takes network, files and identity away from this process, which must have one thread.
///
/// Without root the user stays that of the caller, and where the kernel allows no user namespaces, network and files
/// stay as well. With `root`, which needs privileges, that directory becomes the root instead of an empty one.
///
/// The API server's seccomp profile lists the flags that are used here.
pub(crate) fn isolate(root: Option<&Path>) -> nix::Result<()> {
    let namespaces = CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWIPC | CloneFlags::CLONE_NEWNS;
    if geteuid().is_root() || root.is_some() {
        match unshare(namespaces) {
            Ok(()) => root.map_or_else(empty_root, enter)?,
            // Root without privileges, as in another container: the process has none either.
            Err(Errno::EPERM) if root.is_none() => {}
            Err(errno) => return Err(errno),
        }
        let user = Uid::from_raw(NOBODY);
        let group = Gid::from_raw(NOBODY);
        setgroups(&[])?;
        setresgid(group, group, group)?;
        drop_bounding_set()?;
        return setresuid(user, user, user);
    }
    match unshare(namespaces | CloneFlags::CLONE_NEWUSER).and_then(|()| empty_root()) {
        Ok(()) | Err(Errno::EPERM | Errno::EACCES | Errno::ENOSPC | Errno::EINVAL) => {}
        Err(errno) => return Err(errno),
    }
    // A process has all capabilities in its new user namespace, with which it could leave the root directory again.
    drop_bounding_set()?;
    clear_capabilities()
}

/// Makes an empty, read-only file system the root. It is mounted on `/proc`, the one directory that always exists.
fn empty_root() -> nix::Result<()> {
    let none: Option<&Path> = None;
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none)?;
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC | MsFlags::MS_RDONLY;
    mount(Some("none"), "/proc", Some("tmpfs"), flags, none)?;
    enter(Path::new("/proc"))
}

fn enter(root: &Path) -> nix::Result<()> {
    chroot(root)?;
    chdir("/")
}
