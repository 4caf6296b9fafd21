//! File systems in memory that a container requests.

use std::ffi::{CStr, CString};

use libc::{MOUNT_ATTR_NOATIME, MOUNT_ATTR_NODEV, MOUNT_ATTR_NOEXEC, MOUNT_ATTR_NOSUID, MOUNT_ATTR_RDONLY};
use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::sys::stat::fstat;
use runtime_contract::Tmpfs;

use super::container_root::ContainerRoot;
use super::device_access::DeviceBarrier;
use super::{LaunchError, mounts};

/// Mounts a new file system. Unless an option says otherwise, it has the mode of the directory that it covers.
pub(super) fn mount(root: &ContainerRoot, tmpfs: &Tmpfs, devices: DeviceBarrier) -> Result<(), LaunchError> {
    let mounted = || {
        let covered = root.open(&tmpfs.path, OFlag::O_PATH | OFlag::O_DIRECTORY).and_then(fstat);
        let mode = covered.map_or(0o1777, |directory| directory.st_mode & 0o7777);

        let mut attributes = mounts::RESTRICTED_ATTRIBUTES;
        let mut options = vec![parameter(&format!("mode={mode:o}"))?];
        for option in &tmpfs.options {
            match attribute(option) {
                Some((attribute, true)) => attributes |= attribute,
                Some((attribute, false)) => attributes &= !attribute,
                None => options.push(parameter(option)?),
            }
        }

        if devices == DeviceBarrier::Mounts && attributes & MOUNT_ATTR_NODEV == 0 {
            return Err(Errno::EPERM);
        }
        let options: Vec<(&CStr, Option<&CStr>)> =
            options.iter().map(|(key, value)| (&**key, value.as_deref())).collect();
        mounts::attach(root, &mounts::new_file_system(c"tmpfs", &options, attributes)?, &tmpfs.path)
    };
    mounted().map_err(LaunchError::mount(format!("tmpfs with options {:?}", tmpfs.options.join(",")), &tmpfs.path))
}

/// Returns the attribute of the mount that an option sets or clears; `None` for options of the file system.
fn attribute(option: &str) -> Option<(u64, bool)> {
    Some(match option {
        "ro" | "rw" => (MOUNT_ATTR_RDONLY, option == "ro"),
        "noexec" | "exec" => (MOUNT_ATTR_NOEXEC, option == "noexec"),
        "nosuid" | "suid" => (MOUNT_ATTR_NOSUID, option == "nosuid"),
        "nodev" | "dev" => (MOUNT_ATTR_NODEV, option == "nodev"),
        "noatime" | "relatime" => (MOUNT_ATTR_NOATIME, option == "noatime"),
        "defaults" | "private" | "rprivate" => (0, true),
        _ => return None,
    })
}

fn parameter(option: &str) -> Result<(CString, Option<CString>), Errno> {
    let text = |text: &str| CString::new(text).map_err(|_| Errno::EINVAL);
    match option.split_once('=') {
        Some((key, value)) => Ok((text(key)?, Some(text(value)?))),
        None => Ok((text(option)?, None)),
    }
}
