//! The overlay mount of a container's layers.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::sys::stat::Mode;
use nix::unistd::{Gid, Uid, chdir, chown};
use registry_client::overlay::is_in_user_namespace;

use super::device_access::DeviceBarrier;
use super::{LaunchError, Rootfs, UserNamespace, sys};
use crate::local::writable_layers;

/// An overlay in the node's mount namespace, from which containers can bind files. It is unmounted on drop, and after a
/// crash by [`writable_layers::unmount`].
#[derive(Debug)]
pub struct LayerMount(PathBuf);

impl LayerMount {
    /// Mounts layers, the topmost first, in a directory of [`writable_layers::create`]. With `is_writable`, that directory
    /// receives the changes.
    ///
    /// # Errors
    /// The mount fails.
    pub fn new(layers: &[PathBuf], directory: &Path, is_writable: bool) -> io::Result<Self> {
        let [upper, work, merged] = ["upper", "work", "merged"].map(|name| directory.join(name));
        let lowers: Vec<&Path> = layers.iter().chain([&merged]).map(PathBuf::as_path).collect();
        let writable = is_writable.then_some([upper.as_path(), work.as_path()]);

        // Mounting changes the working directory, which other threads must not notice.
        let on_thread = || {
            unshare(CloneFlags::CLONE_FS)?;
            mount_with_options(writable_layers::SOURCE, &lowers, writable, &merged, DeviceBarrier::Mounts).map(drop)
        };
        let joined = std::thread::scope(|scope| scope.spawn(on_thread).join());
        joined.map_err(|_| io::Error::other("the thread that mounts has panicked"))??;
        Ok(Self(merged))
    }

    /// Returns the mount point.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for LayerMount {
    fn drop(&mut self) {
        if let Err(error) = umount2(&self.0, MntFlags::MNT_DETACH) {
            tracing::warn!(path = %self.0.display(), %error, "cannot unmount layers");
        }
    }
}

/// Mounts the layers on `merged` and returns the root directory of the mount.
///
/// Must run in a private mount namespace.
///
/// In a pod with its own user namespace the layers are id-mapped, and the writable layer is owned by the pod's root.
pub(super) fn mount_overlay(
    rootfs: &Rootfs,
    users: Option<&UserNamespace>,
    devices: DeviceBarrier,
) -> Result<OwnedFd, LaunchError> {
    if let Some(users) = users {
        rootfs.lowers.iter().try_for_each(|lower| users.cover_with_idmapped_mount(lower))?;
        let ids = users.ids();
        chown(&rootfs.upper, Some(Uid::from_raw(ids.uids.first)), Some(Gid::from_raw(ids.gids.first)))
            .map_err(LaunchError::system("change the owner of the writable layer"))?;
    }
    let failed = |errno| LaunchError::mount("overlay", &rootfs.merged)(errno);
    match mount_with_fsconfig(rootfs, devices) {
        Ok(root) => Ok(root),
        // Before Linux 6.5 overlay does not know `lowerdir+`; an option is at most 255 bytes long.
        Err(Errno::EINVAL | Errno::ENOSYS | Errno::ENAMETOOLONG) => {
            let lowers: Vec<&Path> = lowers(rootfs).collect();
            let writable = Some([rootfs.upper.as_path(), rootfs.work.as_path()]);
            mount_with_options("overlay", &lowers, writable, &rootfs.merged, devices).map_err(failed)
        }
        Err(errno) => Err(failed(errno)),
    }
}

/// Returns the layers. An image without any, to which volumes bring the program, gets an empty one, because overlay needs
/// it.
fn lowers(rootfs: &Rootfs) -> impl Iterator<Item = &Path> {
    let empty = rootfs.lowers.is_empty().then_some(rootfs.merged.as_path());
    rootfs.lowers.iter().map(PathBuf::as_path).chain(empty)
}

/// Mounts the layers of an image read-only on an existing, empty directory; the first layer is the topmost. Must run in a
/// private mount namespace.
pub(super) fn mount_read_only(lowers: &[PathBuf], mount_point: &Path) -> Result<OwnedFd, Errno> {
    // An overlay without a writable layer needs two others.
    let lowers: Vec<&Path> = lowers.iter().map(PathBuf::as_path).chain([mount_point]).collect();
    mount_with_options("overlay", &lowers, None, mount_point, DeviceBarrier::Mounts)
}

/// Uses one option per layer, so that only overlay itself limits their number (500).
fn mount_with_fsconfig(rootfs: &Rootfs, devices: DeviceBarrier) -> Result<OwnedFd, Errno> {
    /// The kernel copies option values of up to 255 bytes.
    const OPTION_MAX: usize = 255;
    let context = sys::fsopen(c"overlay")?;
    let set = |key: &std::ffi::CStr, path: &Path| {
        let bytes = path.as_os_str().as_bytes();
        if bytes.len() > OPTION_MAX {
            return Err(Errno::ENAMETOOLONG);
        }
        sys::fsconfig(context.as_fd(), key, Some(&CString::new(bytes).map_err(|_| Errno::EINVAL)?))
    };
    for lower in lowers(rootfs) {
        set(c"lowerdir+", lower)?;
    }
    set(c"upperdir", &rootfs.upper)?;
    set(c"workdir", &rootfs.work)?;
    if is_in_user_namespace() {
        sys::fsconfig(context.as_fd(), c"userxattr", None)?;
    }
    let detached = sys::fsmount(context.as_fd(), devices.mount_attribute())?;
    let merged = open(&rootfs.merged, OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty())?;
    sys::move_mount(detached.as_fd(), merged.as_fd())?;
    Ok(detached)
}

/// Uses mount(2), whose options must fit in one page. The paths of many layers do not, but their descriptors do: an
/// open directory's number is a name in `/proc/self/fd`, and contains no character that separates options.
fn mount_with_options(
    source: &str,
    lowers: &[&Path],
    upper_and_work: Option<[&Path; 2]>,
    mount_point: &Path,
    devices: DeviceBarrier,
) -> Result<OwnedFd, Errno> {
    let open_dir = |path: &Path| open(path, OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty());
    let open_all = |paths: &[&Path]| paths.iter().map(|path| open_dir(path)).collect::<Result<Vec<_>, _>>();
    let lowers = open_all(lowers)?;
    let names: Vec<String> = lowers.iter().map(|lower| lower.as_raw_fd().to_string()).collect();
    let names = names.join(":");
    let writable = upper_and_work.map(|paths| open_all(&paths)).transpose()?.unwrap_or_default();
    let (options, access) = match writable.as_slice() {
        [upper, work] => {
            let (upper, work) = (upper.as_raw_fd(), work.as_raw_fd());
            (format!("lowerdir={names},upperdir={upper},workdir={work}"), MsFlags::empty())
        }
        _ => (format!("lowerdir={names}"), MsFlags::MS_RDONLY),
    };
    let options = if is_in_user_namespace() { options + ",userxattr" } else { options };
    let flags = if devices == DeviceBarrier::Mounts { access | MsFlags::MS_NODEV } else { access };
    chdir("/proc/self/fd")?;
    mount(Some(source), mount_point, Some("overlay"), flags, Some(options.as_str()))?;
    open_dir(mount_point)
}
