//! A volume mount of a container, before paths of the node are known.

use runtime_contract::Propagation;

/// A volume mount of a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MountRequest {
    /// Volume name.
    pub volume: String,
    /// Path in the container.
    pub path: String,
    /// Path below the volume; empty for all of it.
    pub sub_path: String,
    /// Read-only.
    pub read_only: bool,
    /// Mounts below the volume are read-only too.
    pub recursive: bool,
    /// Propagation of later mounts below it.
    pub propagation: Propagation,
}
