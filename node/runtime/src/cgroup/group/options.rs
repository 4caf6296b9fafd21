//! Settings of a cgroup that only Docker containers have.

use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};

use nix::sys::stat::{major, minor};
use runtime_contract::{CgroupOptions, Device};

use super::Cgroup;
use crate::cgroup::hierarchy::CgroupMounts;
use crate::cgroup::{CgroupError, Controller, files, subtree_control};

impl Cgroup {
    /// Applies options. `memory` is the cgroup's memory limit.
    ///
    /// # Errors
    /// The kernel refuses a value, or does not have the setting.
    pub fn set_options(&self, options: &CgroupOptions, memory: Option<u64>) -> Result<(), CgroupError> {
        let CgroupOptions { cpus, memory_nodes, swap, memory_reservation, swappiness } = options;
        if let CgroupMounts::Unified { root } = &*self.mounts
            && (cpus.is_some() || memory_nodes.is_some())
        {
            subtree_control::enable(root, &self.name, &[Controller::Cpuset])?;
        }

        let bytes =
            |bytes: u64, unlimited: &str| if bytes == u64::MAX { unlimited.to_owned() } else { bytes.to_string() };
        let (swap, reservation) = if self.is_unified() {
            (("memory.swap.max", swap.map(|swap| bytes(swap, "max"))), "memory.low")
        } else {
            let total = swap.zip(memory).map(|(swap, memory)| bytes(swap.saturating_add(memory), "-1"));
            (("memory.memsw.limit_in_bytes", total), "memory.soft_limit_in_bytes")
        };
        let settings = [
            (Controller::Cpuset, "cpuset.cpus", cpus.clone()),
            (Controller::Cpuset, "cpuset.mems", memory_nodes.clone()),
            (Controller::Memory, swap.0, swap.1),
            (Controller::Memory, reservation, memory_reservation.map(|bytes| bytes.to_string())),
            (Controller::Memory, "memory.swappiness", swappiness.map(|value| value.to_string())),
        ];

        for (controller, file, value) in settings {
            let Some(value) = value else { continue };
            let missing = || CgroupError::io("find", file, io::ErrorKind::NotFound.into());
            files::write(&self.controller(controller).ok_or_else(missing)?.join(file), &value)?;
        }
        Ok(())
    }

    /// Allows access to a device.
    ///
    /// # Errors
    /// The file is no device, or the access is partial and this machine cannot restrict it.
    pub fn allow_device(&self, device: &Device) -> Result<(), CgroupError> {
        let failed = |cause| CgroupError::io("allow access to device", &device.host, cause);
        let metadata = std::fs::metadata(&device.host).map_err(failed)?;
        let kind = match metadata.file_type() {
            kind if kind.is_char_device() => 'c',
            kind if kind.is_block_device() => 'b',
            _ => return Err(failed(io::Error::other("it is not a device"))),
        };

        match self.controller(Controller::Devices).filter(|_| !self.is_unified()) {
            Some(dir) => {
                let rule = format!("{kind} {}:{} {}", major(metadata.rdev()), minor(metadata.rdev()), device.access);
                files::write(&dir.join("devices.allow"), &rule)
            }
            // A container can open exactly the device files that are bound into it.
            None if device.access.contains('r') && device.access.contains('w') => Ok(()),
            None => Err(failed(io::Error::other("with cgroup v2, access cannot be limited to reading or writing"))),
        }
    }
}
