//! Clusters, clients and measurements that several benchmarks share.

pub(crate) mod cluster_dir;
pub(crate) mod cpu_time;
pub(crate) mod credentials;
pub(crate) mod disk;
pub(crate) mod example;
pub(crate) mod kubernetes;
pub(crate) mod load;
pub(crate) mod memory;
pub(crate) mod node;
pub(crate) mod objects;
pub(crate) mod plugin;
pub(crate) mod pods;
pub(crate) mod process;
pub(crate) mod servers;
pub(crate) mod table;
pub(crate) mod target;
pub(crate) mod watchers;

use std::path::PathBuf;

/// Returns the binary that the benchmarks run: the one that `BIREME_MEASURED` names, or else that of this build.
pub(crate) fn measured_binary() -> PathBuf {
    std::env::var_os("BIREME_MEASURED").map_or_else(|| crate::support::BIREME.into(), PathBuf::from)
}
