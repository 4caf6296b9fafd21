//! Kernel settings that the pod network needs, and whether a node takes care of them.

use std::fs;
use std::path::Path;

use network::sysctls::{self, Sysctl};
use nix::unistd::{AccessFlags, access};

use crate::roles::instance::{self, Instance};

/// State of a kernel setting.
#[derive(Clone, Copy, Debug)]
pub(super) struct SysctlState {
    pub(super) sysctl: Sysctl,
    pub(super) value: u64,
    /// Whether this process could change it.
    pub(super) is_writable: bool,
}

impl SysctlState {
    fn read(sysctl: Sysctl) -> Option<Self> {
        let is_writable = access(&sysctl.path(), AccessFlags::W_OK).is_ok();
        Some(Self { sysctl, value: sysctl.read().ok()?, is_writable })
    }
}

/// Reads the forwarding settings for the families of the cluster in a data directory; without one, for IPv4.
pub(super) fn forwarding(data: &Path) -> Vec<SysctlState> {
    let instance =
        fs::read(instance::file(data)).ok().and_then(|bytes| serde_json::from_slice::<Instance>(&bytes).ok());
    let has_ipv6 = instance.is_some_and(|instance| instance.ranges().has_ipv6());
    let families = [false].into_iter().chain(has_ipv6.then_some(true));
    families.map(sysctls::forwarding).filter_map(SysctlState::read).collect()
}

/// Reads the limits of connection tracking, if its module is loaded.
pub(super) fn conntrack() -> Vec<SysctlState> {
    sysctls::conntrack().into_iter().filter_map(SysctlState::read).collect()
}

/// Whether a node runs in a data directory.
pub(super) fn has_running_node(data: &Path) -> bool {
    data.join("node").is_dir() && instance::holder::lock_holder(data).is_some()
}
