//! Mounts in a container's root: the kernel's file systems, the pod's volumes, and masks over paths that a container
//! must not see. Every target is a descriptor below the container's root, so that no link in an image or volume
//! redirects a mount.

use std::ffi::{CStr, CString};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use libc::{MOUNT_ATTR_NODEV, MOUNT_ATTR_NOEXEC, MOUNT_ATTR_NOSUID, MOUNT_ATTR_RDONLY};
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, OFlag};
use nix::sys::statfs::{PROC_SUPER_MAGIC, fstatfs};
use nix::unistd::symlinkat;
use runtime_contract::{ContainerOptions, Mount, Propagation};

use super::container_root::{ContainerRoot, is_dir};
use super::device_access::DeviceBarrier;
use super::{LaunchError, LaunchSpec, UserNamespace, sys};
use crate::cgroup::LegacyDirectory;

/// Attributes of file systems that hold neither programs nor devices.
pub(super) const RESTRICTED_ATTRIBUTES: u64 = MOUNT_ATTR_NOSUID | MOUNT_ATTR_NODEV | MOUNT_ATTR_NOEXEC;

/// Files and directories of `/proc` and `/sys` that reveal or change something of the node.
pub const MASKED_PATHS: [&str; 13] = [
    "/proc/acpi",
    "/proc/asound",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
    "/sys/kernel/security",
];

/// Paths that containers can only read, because writing there changes the whole node.
pub const READ_ONLY_PATHS: [&str; 5] = ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

/// Creates a file system and returns a detached mount of it.
pub(super) fn new_file_system(
    kind: &CStr,
    options: &[(&CStr, Option<&CStr>)],
    attributes: u64,
) -> Result<OwnedFd, Errno> {
    let context = sys::fsopen(kind)?;
    if options.iter().all(|(key, _)| *key != c"source") {
        // The first column of `df` and `mount`, which would be "none".
        sys::fsconfig(context.as_fd(), c"source", Some(kind))?;
    }
    for (key, value) in options {
        sys::fsconfig(context.as_fd(), key, *value)?;
    }
    sys::fsmount(context.as_fd(), attributes)
}

/// Mounts a new file system on a directory, which is created if it is missing. No link may be on its path.
pub(super) fn mount_file_system(
    root: &ContainerRoot,
    kind: &CStr,
    options: &[(&CStr, Option<&CStr>)],
    attributes: u64,
    target: &Path,
) -> Result<(), LaunchError> {
    let mounted = || {
        root.make_dir(target)?;
        let directory = root.open_without_symlinks(target)?;
        let mount = new_file_system(kind, options, attributes)?;
        sys::move_mount(mount.as_fd(), directory.as_fd())
    };
    mounted().map_err(LaunchError::mount(kind.to_string_lossy(), target))
}

/// Mounts `/proc`, `/sys` and the container's own cgroup, where programs find their limits.
pub(super) fn mount_kernel_file_systems(root: &ContainerRoot, spec: &LaunchSpec) -> Result<(), LaunchError> {
    let group = &spec.group;
    let read_only = if spec.process.security.privileged { 0 } else { MOUNT_ATTR_RDONLY };
    let cgroups = Path::new("/sys/fs/cgroup");
    mount_file_system(root, c"proc", &[], RESTRICTED_ATTRIBUTES, Path::new("/proc"))?;
    mount_file_system(root, c"sysfs", &[], RESTRICTED_ATTRIBUTES | read_only, Path::new("/sys"))?;
    if group.is_unified() && spec.shares_cgroup_namespace() {
        // A new mount in the node's cgroup namespace would change the options of the node's own.
        let shown = clone_mount(cgroups).and_then(|copy| {
            sys::mount_setattr(copy.as_fd(), RESTRICTED_ATTRIBUTES | read_only, true)?;
            attach(root, &copy, cgroups)
        });
        return shown.map_err(LaunchError::mount("the node's cgroups", cgroups));
    }
    if group.is_unified() {
        let options = &[(c"nsdelegate", None)];
        return mount_file_system(root, c"cgroup2", options, RESTRICTED_ATTRIBUTES | read_only, cgroups);
    }
    mount_file_system(root, c"tmpfs", &[(c"mode", Some(c"755"))], RESTRICTED_ATTRIBUTES, cgroups)?;
    let shown = || {
        for directory in group.legacy_directories() {
            bind_legacy_cgroup(root, cgroups, &directory, read_only)?;
        }
        sys::mount_setattr(root.open_without_symlinks(cgroups)?.as_fd(), read_only, false)
    };
    shown().map_err(LaunchError::mount("the container's cgroup", cgroups))
}

/// Binds a container's directory of one v1 tree, so that the container sees no other cgroup.
fn bind_legacy_cgroup(
    root: &ContainerRoot,
    cgroups: &Path,
    directory: &LegacyDirectory,
    read_only: u64,
) -> Result<(), Errno> {
    let own = clone_mount(&directory.path)?;
    sys::mount_setattr(own.as_fd(), RESTRICTED_ATTRIBUTES | read_only, false)?;
    sys::move_mount(own.as_fd(), root.make_dir(&cgroups.join(&directory.tree))?.as_fd())?;
    // A tree with several controllers is found by the name of each.
    let others =
        directory.controllers.iter().map(|controller| controller.name()).filter(|name| directory.tree != *name);
    let parent = root.open_without_symlinks(cgroups)?;
    others.into_iter().try_for_each(|name| symlinkat(directory.tree.as_os_str(), &parent, name))
}

/// A detached copy of a volume's mount, not yet attached in the container.
pub(super) struct DetachedVolume<'a> {
    mount: &'a Mount,
    detached: OwnedFd,
}

impl<'a> DetachedVolume<'a> {
    /// Copies the mount and sets the properties that the pod requests. Must happen before the process' mounts become
    /// private, because a copy of a private mount does not receive mounts that the node adds later.
    pub(super) fn detach(
        mount: &'a Mount,
        users: Option<&UserNamespace>,
        devices: DeviceBarrier,
    ) -> Result<Self, LaunchError> {
        let failed = |errno| LaunchError::mount(mount.host.display().to_string(), &mount.container)(errno);
        let detached = clone_mount(&mount.host).map_err(failed)?;
        if let Some(users) = users {
            users.idmap_mount(detached.as_fd(), &mount.host)?;
        }
        let restricted = || {
            sys::set_propagation(detached.as_fd(), mount.propagation)?;
            if devices == DeviceBarrier::Mounts {
                sys::mount_setattr(detached.as_fd(), MOUNT_ATTR_NODEV, true)?;
            }
            for restriction in &mount.restrictions {
                let attribute = match restriction {
                    runtime_contract::MountRestriction::NoSuid => libc::MOUNT_ATTR_NOSUID,
                    runtime_contract::MountRestriction::NoDev => MOUNT_ATTR_NODEV,
                    runtime_contract::MountRestriction::NoExec => libc::MOUNT_ATTR_NOEXEC,
                };
                sys::mount_setattr(detached.as_fd(), attribute, true)?;
            }
            if mount.read_only {
                sys::mount_setattr(detached.as_fd(), MOUNT_ATTR_RDONLY, mount.recursive)?;
            }
            Ok(())
        };
        restricted().map_err(failed)?;
        Ok(Self { mount, detached })
    }

    /// Returns its path in the container.
    pub(super) fn target(&self) -> &Path {
        &self.mount.container
    }

    /// Attaches it in the container.
    pub(super) fn attach(&self, root: &ContainerRoot) -> Result<(), LaunchError> {
        attach(root, &self.detached, self.target())
            .map_err(LaunchError::mount(self.mount.host.display().to_string(), self.target()))
    }
}

/// Attaches a detached mount at a path of the container, which is created if it is missing.
pub(super) fn attach(root: &ContainerRoot, mount: &OwnedFd, path: &Path) -> Result<(), Errno> {
    let target = root.make_mount_point(path, mount)?;
    // A mount inside /proc could forge files that the container's tools, and our own exec, read there.
    if fstatfs(&target)?.filesystem_type() == PROC_SUPER_MAGIC {
        return Err(Errno::EPERM);
    }
    sys::move_mount(mount.as_fd(), target.as_fd())
}

/// Masks the paths that a container must not see, and makes those read-only that it must not change. Paths that this
/// kernel does not have are skipped.
pub(super) fn mask_paths(root: &ContainerRoot) -> Result<(), LaunchError> {
    for path in MASKED_PATHS.map(Path::new) {
        ignore_missing(mask_path(root, path)).map_err(LaunchError::mount("cover", path))?;
    }
    for path in READ_ONLY_PATHS.map(Path::new) {
        ignore_missing(make_read_only(root, path, RESTRICTED_ATTRIBUTES))
            .map_err(LaunchError::mount("read-only view", path))?;
    }
    Ok(())
}

/// Protects the further paths that a client has requested. Paths that the container does not have are skipped.
pub(super) fn protect_requested_paths(root: &ContainerRoot, options: &ContainerOptions) -> Result<(), LaunchError> {
    for path in &options.read_only_paths {
        // Programs below the path must still run.
        ignore_missing(make_read_only(root, path, 0)).map_err(LaunchError::mount("read-only view", path))?;
    }
    for path in &options.masked_paths {
        ignore_missing(mask_path(root, path)).map_err(LaunchError::mount("cover", path))?;
    }
    Ok(())
}

/// Returns the requested paths that are not among the default ones.
pub fn additional_paths(requested: &[String], defaults: &[&str]) -> Vec<PathBuf> {
    let paths = requested.iter().map(PathBuf::from);
    paths.filter(|path| !defaults.iter().any(|default| path.starts_with(default))).collect()
}

/// Turns ENOENT into success.
fn ignore_missing(result: Result<(), Errno>) -> Result<(), Errno> {
    match result {
        Err(Errno::ENOENT) => Ok(()),
        other => other,
    }
}

fn mask_path(root: &ContainerRoot, path: &Path) -> Result<(), Errno> {
    let target = root.open(path, OFlag::O_PATH)?;
    let cover = if is_dir(&target)? {
        new_file_system(
            c"tmpfs",
            &[(c"size", Some(c"0")), (c"nr_inodes", Some(c"1"))],
            RESTRICTED_ATTRIBUTES | MOUNT_ATTR_RDONLY,
        )?
    } else {
        clone_mount(Path::new("/dev/null"))?
    };
    sys::move_mount(cover.as_fd(), target.as_fd())
}

fn make_read_only(root: &ContainerRoot, path: &Path, attributes: u64) -> Result<(), Errno> {
    let target = root.open(path, OFlag::O_PATH)?;
    let copy = sys::open_tree_clone(target.as_fd(), c"")?;
    sys::mount_setattr(copy.as_fd(), attributes | MOUNT_ATTR_RDONLY, true)?;
    sys::move_mount(copy.as_fd(), target.as_fd())
}

/// Opens a detached mount of a directory of the node, for a process that cannot see any other directory.
pub(crate) fn detached_mount(path: &Path, read_only: bool) -> Result<OwnedFd, Errno> {
    let mount = clone_mount(path)?;
    let attributes = MOUNT_ATTR_NOSUID | MOUNT_ATTR_NODEV | if read_only { MOUNT_ATTR_RDONLY } else { 0 };
    sys::mount_setattr(mount.as_fd(), attributes, true)?;
    sys::set_propagation(mount.as_fd(), Propagation::None)?;
    Ok(mount)
}

/// Creates a detached copy of the mount at a path of the node.
pub(super) fn clone_mount(path: &Path) -> Result<OwnedFd, Errno> {
    let path = CString::new(path.as_os_str().as_bytes()).map_err(|_| Errno::EINVAL)?;
    sys::open_tree_clone(AT_FDCWD, &path)
}
