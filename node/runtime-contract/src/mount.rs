//! Mounts of directories and files of the node in containers.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// A directory or file of the node that a container sees. For Wasm, a preopened directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    /// Path on the node.
    pub host: PathBuf,
    /// Path in the container.
    pub container: PathBuf,
    /// Whether the container can only read.
    pub read_only: bool,
    /// Whether the mounts below it are read-only too (`recursiveReadOnly`).
    #[serde(default)]
    pub recursive: bool,
    /// Propagation of later mounts below it.
    #[serde(default)]
    pub propagation: Propagation,
    /// Further mount options.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restrictions: Vec<MountRestriction>,
}

/// A mount option that restricts the use of files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MountRestriction {
    /// `nosuid`.
    NoSuid,
    /// `nodev`.
    NoDev,
    /// `noexec`.
    NoExec,
}

impl Mount {
    /// A mount without propagation.
    pub fn new(host: impl Into<PathBuf>, container: impl Into<PathBuf>, read_only: bool) -> Self {
        let host = host.into();
        let container = container.into();
        Self { host, container, read_only, recursive: false, propagation: Propagation::None, restrictions: Vec::new() }
    }
}

/// The files of an image volume. The image must stay as long as a pod uses them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImageFiles {
    /// Directories of layers, the lowest first, as overlay mounts them.
    Layers(Vec<PathBuf>),
    /// The only file of a Wasm artifact.
    File {
        /// Name in the volume.
        name: String,
        /// Path on the node.
        path: PathBuf,
    },
}

/// `mountPropagation`: whether node and container see what the other mounts later below a volume (mount_namespaces(7)).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Propagation {
    /// Neither sees the other's mounts.
    #[default]
    None,
    /// The container sees what the node mounts.
    HostToContainer,
    /// Both see what the other mounts.
    Bidirectional,
}
