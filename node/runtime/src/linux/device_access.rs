//! The barrier between a container and the devices of its node.

use std::os::unix::fs::{FileTypeExt, MetadataExt};

use nix::errno::Errno;
use nix::sys::stat::{major, minor};
use runtime_contract::{Device, DeviceKind, DeviceRule};

use super::error::errno_of;
use super::{LaunchError, LaunchSpec};
use crate::cgroup::CgroupError;

/// The way in which a container is kept from opening the node's devices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeviceBarrier {
    /// It is privileged.
    None,
    /// Its cgroup has a filter.
    Cgroup,
    /// All its mounts are `nodev`, except for single device files of the node. This is the fallback for machines without a
    /// filter, such as containers that may not use BPF.
    Mounts,
}

impl DeviceBarrier {
    /// Restricts the cgroup of a container, if the machine can.
    pub(super) fn set_up(spec: &LaunchSpec) -> Result<Self, LaunchError> {
        if spec.process.security.privileged {
            return Ok(Self::None);
        }

        let (devices, further) = (&spec.options.devices, &spec.options.device_rules);
        let rules = devices.iter().map(rule_for).collect::<Result<Vec<_>, _>>()?;
        let is_unrestricted = |device: &Device| device.access.contains('r') && device.access.contains('w');
        match spec.group.restrict_devices(rules.into_iter().chain(further.iter().cloned())) {
            Ok(()) => Ok(Self::Cgroup),
            Err(CgroupError::NoDeviceFilter(_)) if further.is_empty() && devices.iter().all(is_unrestricted) => {
                Ok(Self::Mounts)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the attribute that the container's mounts need, if any.
    pub(super) fn mount_attribute(self) -> u64 {
        if self == Self::Mounts { libc::MOUNT_ATTR_NODEV } else { 0 }
    }
}

fn rule_for(device: &Device) -> Result<DeviceRule, LaunchError> {
    let rule = || {
        let metadata = std::fs::metadata(&device.host).map_err(|error| errno_of(&error))?;
        let kind = match metadata.file_type() {
            kind if kind.is_char_device() => DeviceKind::Character,
            kind if kind.is_block_device() => DeviceKind::Block,
            _ => return Err(Errno::ENODEV),
        };
        let number = |number: u64| u32::try_from(number).map(Some).map_err(|_| Errno::EOVERFLOW);
        let (major, minor) = (number(major(metadata.rdev()))?, number(minor(metadata.rdev()))?);
        Ok(DeviceRule { kind, major, minor, access: device.access.clone() })
    };
    rule().map_err(LaunchError::system(format!("allow access to device {}", device.host.display())))
}
