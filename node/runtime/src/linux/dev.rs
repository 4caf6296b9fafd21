//! `/dev` of a container. The devices are the node's own files, bound one by one, which works with every
//! [`DeviceBarrier`].

use std::ffi::CString;
use std::fs;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use libc::{MOUNT_ATTR_NODEV, MOUNT_ATTR_NOEXEC, MOUNT_ATTR_NOSUID, MOUNT_ATTR_STRICTATIME};
use nix::errno::Errno;
use nix::unistd::symlinkat;

use super::container_root::ContainerRoot;
use super::device_access::DeviceBarrier;
use super::tty::PseudoTerminal;
use super::{LaunchError, Process, Stdio, UserNamespace, mounts, sys};

/// Devices of every container, which are harmless.
const DEVICES: [&str; 6] = ["null", "zero", "full", "random", "urandom", "tty"];

/// Entries that the container has for itself, although the node's `/dev` has them too: terminals and memory.
const CONTAINER_OWN: [&str; 5] = ["ptmx", "console", "pts", "shm", "mqueue"];

/// Depth to which `/dev` is searched for devices (`input/by-id`); no known node has deeper ones.
const DEPTH_MAX: u32 = 4;

/// Id of the group `tty` on every distribution.
const TTY_GROUP: u32 = 5;

/// Links that programs expect (Linux Standard Base).
const LINKS: [(&str, &str); 5] = [
    ("ptmx", "pts/ptmx"),
    ("fd", "/proc/self/fd"),
    ("stdin", "/proc/self/fd/0"),
    ("stdout", "/proc/self/fd/1"),
    ("stderr", "/proc/self/fd/2"),
];

/// Creates `/dev`, with the pod's detached `shared_memory`. It also opens the container's terminal, which belongs to the
/// `devpts` mounted here.
pub(super) fn populate(
    root: &ContainerRoot,
    process: &Process,
    users: Option<&UserNamespace>,
    shared_memory: &OwnedFd,
    devices: DeviceBarrier,
) -> Result<Option<PseudoTerminal>, LaunchError> {
    let dev = Path::new("/dev");
    let quiet = MOUNT_ATTR_NOSUID | MOUNT_ATTR_NOEXEC;
    mounts::mount_file_system(
        root,
        c"tmpfs",
        &[(c"mode", Some(c"755")), (c"size", Some(c"65536k"))],
        MOUNT_ATTR_NOSUID | MOUNT_ATTR_STRICTATIME | devices.mount_attribute(),
        dev,
    )?;
    let tty = users.and_then(|users| users.ids().gids.to_node_id(TTY_GROUP)).unwrap_or(TTY_GROUP);
    let tty = CString::new(tty.to_string()).map_err(|_| LaunchError::Nul("a group".to_owned()))?;
    mounts::mount_file_system(
        root,
        c"devpts",
        &[(c"newinstance", None), (c"ptmxmode", Some(c"0666")), (c"mode", Some(c"0620")), (c"gid", Some(&tty))],
        quiet,
        &dev.join("pts"),
    )?;
    let closed = quiet | MOUNT_ATTR_NODEV;
    let shm = dev.join("shm");
    let attached = root.make_dir(&shm).and_then(|target| sys::move_mount(shared_memory.as_fd(), target.as_fd()));
    attached.map_err(LaunchError::mount("the pod's shared memory", shm))?;
    mounts::mount_file_system(root, c"mqueue", &[], closed, &dev.join("mqueue"))?;

    let directory = root.make_dir(dev).map_err(LaunchError::system("open /dev"))?;
    for (name, target) in LINKS {
        symlinkat(target, &directory, name).map_err(LaunchError::system(format!("link /dev/{name}")))?;
    }
    if process.security.privileged {
        bind_all(root)?;
    } else {
        DEVICES.iter().try_for_each(|name| bind_device(root, &dev.join(name)))?;
    }
    match process.stdio {
        Stdio::Pipes { .. } => Ok(None),
        Stdio::Terminal => PseudoTerminal::open_console(root).map(Some),
    }
}

fn bind_device(root: &ContainerRoot, path: &Path) -> Result<(), LaunchError> {
    bind_device_at(root, path, path)
}

/// Binds a device file of the node at a path of the container.
pub(super) fn bind_device_at(root: &ContainerRoot, device: &Path, path: &Path) -> Result<(), LaunchError> {
    let bound = || {
        let device = mounts::clone_mount(device)?;
        let target = root.make_file(path)?;
        sys::move_mount(device.as_fd(), target.as_fd())
    };
    bound().map_err(LaunchError::mount("device", path))
}

/// Binds all device files of the node's `/dev`, for privileged containers.
fn bind_all(root: &ContainerRoot) -> Result<(), LaunchError> {
    bind_below(root, Path::new("/dev"), DEPTH_MAX)
}

fn bind_below(root: &ContainerRoot, dir: &Path, depth: u32) -> Result<(), LaunchError> {
    let failed = |error: std::io::Error| LaunchError::system("list the node's devices")(super::error::errno_of(&error));
    for entry in fs::read_dir(dir).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let kind = entry.file_type().map_err(failed)?;
        let path = entry.path();
        if CONTAINER_OWN.iter().any(|own| Path::new("/dev").join(own) == path) {
            continue;
        }
        let bound = if kind.is_dir() && depth > 0 {
            bind_below(root, &path, depth - 1)
        } else if kind.is_char_device() || kind.is_block_device() {
            bind_device(root, &path)
        } else {
            Ok(())
        };
        match bound {
            // The device was unplugged meanwhile.
            Err(LaunchError::Mount { source: Errno::ENOENT, .. }) => {}
            other => other?,
        }
    }
    Ok(())
}
