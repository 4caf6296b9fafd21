//! Settings of a cgroup that only Docker containers have.

use std::io;

use runtime_contract::CgroupOptions;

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
        let swappiness = swappiness.filter(|_| !self.is_unified());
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
}
