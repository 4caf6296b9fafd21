//! Sets up a container's root file system: mounts everything, then makes the overlay the only root.

use std::io;
use std::os::fd::AsFd;
use std::path::Path;

use nix::fcntl::OFlag;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::unistd::{chdir, fchdir, pivot_root};
use runtime_contract::{Mount, Tmpfs};

use super::container_root::ContainerRoot;
use super::device_access::DeviceBarrier;
use super::empty_namespace::{EmptyNamespace, STAGE};
use super::mounts::DetachedVolume;
use super::{LaunchError, LaunchSpec, dev, hooks, mounts, overlay, sys, tmpfs, tty};

/// Result of [`enter`].
pub(super) struct EnteredRootfs {
    /// The container's pseudo terminal, if it has one.
    pub(super) terminal: Option<tty::PseudoTerminal>,
}

/// Mounts the container's file system in this process' own mount namespace and makes it the root.
pub(super) fn enter(spec: &LaunchSpec, devices: DeviceBarrier) -> Result<EnteredRootfs, LaunchError> {
    let security = &spec.process.security;
    let users = spec.users.as_deref();
    let mapping = |mount: &Mount| users.filter(|_| !spec.options.unmapped_mounts.contains(&mount.container));
    let detach = |item| DetachedVolume::detach(item, mapping(item), devices);
    let sources: Vec<DetachedVolume<'_>> = spec.mounts.iter().map(detach).collect::<Result<_, _>>()?;
    let shared_memory = spec.shared_memory.detach().map_err(LaunchError::system("copy the pod's shared memory"))?;
    make_private()?;
    let root = ContainerRoot::new(overlay::mount_overlay(&spec.rootfs, users, devices)?);
    if let Some(users) = users {
        users.act_as_pod_root()?;
    }
    mounts::mount_kernel_file_systems(&root, spec)?;
    let terminal = dev::populate(&root, &spec.process, users, &shared_memory, devices)?;
    spec.options.devices.iter().try_for_each(|device| dev::bind_device_at(&root, &device.host, &device.container))?;
    attach_volumes(&root, sources, &spec.options.tmpfs, devices)?;
    hooks::run(&spec.options.hooks, &spec.rootfs.merged)?;
    if !security.privileged && !security.unmasked_proc {
        mounts::mask_paths(&root)?;
    }
    mounts::protect_requested_paths(&root, &spec.options)?;
    if security.read_only_root {
        // Later it could not be created any more. If this fails, entering the directory reports why.
        drop(root.make_dir(&spec.process.cwd));
        sys::mount_setattr(root.fd().as_fd(), libc::MOUNT_ATTR_RDONLY, false)
            .map_err(LaunchError::system("make the root file system read-only"))?;
    }
    pivot(&root).map_err(LaunchError::system("make the container's files the root"))?;
    Ok(EnteredRootfs { terminal })
}

/// Attaches volumes, which are in order, and file systems in memory, so that none hides one that is below it.
fn attach_volumes(
    root: &ContainerRoot,
    volumes: Vec<DetachedVolume<'_>>,
    tmpfs: &[Tmpfs],
    devices: DeviceBarrier,
) -> Result<(), LaunchError> {
    let depth = |path: &Path| path.components().count();
    let mut in_memory: Vec<&Tmpfs> = tmpfs.iter().collect();
    in_memory.sort_by_key(|tmpfs| depth(&tmpfs.path));

    let mut in_memory = in_memory.into_iter().peekable();
    for volume in volumes {
        while let Some(outer) = in_memory.next_if(|tmpfs| depth(&tmpfs.path) < depth(volume.target())) {
            tmpfs::mount(root, outer, devices)?;
        }
        volume.attach(root)?;
    }
    in_memory.try_for_each(|inner| tmpfs::mount(root, inner, devices))
}

/// Runs a function on a thread with a mount namespace of its own. Its mounts end with the thread, even if this process
/// is killed.
pub(super) fn with_private_mounts<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    let on_thread = || {
        unshare(CloneFlags::CLONE_NEWNS)?;
        make_private().map_err(io::Error::other)?;
        work()
    };
    let joined = std::thread::scope(|scope| scope.spawn(on_thread).join());
    joined.unwrap_or_else(|_| Err(io::Error::other("the thread that mounts has panicked")))
}

/// Moves the calling process to a new mount namespace whose root is an empty, read-only directory.
pub(super) fn enter_empty(namespace: &EmptyNamespace) -> Result<(), LaunchError> {
    let entered = || {
        namespace.enter_copy(CloneFlags::empty())?;

        let options = &[(c"size", Some(c"0")), (c"nr_inodes", Some(c"1"))];
        let empty = mounts::new_file_system(c"tmpfs", options, libc::MOUNT_ATTR_RDONLY)?;
        let mount_point = ContainerRoot::current()?.open(Path::new(STAGE), OFlag::O_PATH)?;
        sys::move_mount(empty.as_fd(), mount_point.as_fd())?;
        pivot(&ContainerRoot::new(empty))
    };
    entered().map_err(LaunchError::system("enter an empty root"))
}

pub(super) fn make_private() -> Result<(), LaunchError> {
    let private = MsFlags::MS_REC | MsFlags::MS_PRIVATE;
    mount(None::<&str>, "/", None::<&str>, private, None::<&str>)
        .map_err(LaunchError::system("make mounts private to the container"))
}

/// pivot_root(2) onto the same directory stacks the old root there, so that no directory for it is needed.
fn pivot(root: &ContainerRoot) -> Result<(), nix::errno::Errno> {
    fchdir(root.fd())?;
    pivot_root(".", ".")?;
    umount2(".", MntFlags::MNT_DETACH)?;
    chdir("/")
}
