//! Options of containers and commands that Docker or CRI has and pods do not.

use std::path::PathBuf;

use registry_client::Digest;
use serde::{Deserialize, Serialize};

/// Further options of a Linux container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ContainerOptions {
    /// Directory of a writable layer that the caller owns. It outlives the container, and the next one may reuse it.
    pub writable: Option<PathBuf>,
    /// Unpacked layers that the caller has leased, the lowest first. They replace the image, which need not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub layers: Option<Vec<Digest>>,
    /// A layer below those of the image.
    pub base_layer: Option<PathBuf>,
    /// `user[:group]`, as names or numbers; it replaces the image's user.
    pub user: Option<String>,
    /// File systems in memory.
    pub tmpfs: Vec<Tmpfs>,
    /// Devices of the node.
    pub devices: Vec<Device>,
    /// Further devices that it may open, whichever file leads to them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub device_rules: Vec<DeviceRule>,
    /// Whether the OOM killer kills only the process that it selects, as with Docker, and not the whole container.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub single_process_oom_kill: bool,
    /// Process namespace to join, as `/proc/<pid>/ns/pid`.
    pub pid_namespace: Option<PathBuf>,
    /// A process of another container, whose IPC namespace and `/dev/shm` it shares.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ipc_of: Option<u32>,
    /// Whether it stays in the node's cgroup namespace.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub host_cgroup_namespace: bool,
    /// Options of the first process.
    pub process: ProcessOptions,
    /// Paths that are masked in addition to the default ones.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub masked_paths: Vec<PathBuf>,
    /// Paths that are read-only in addition to the default ones.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub read_only_paths: Vec<PathBuf>,
    /// Mounts, by their paths in the container, that are not ID-mapped although the pod has a user namespace.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unmapped_mounts: Vec<PathBuf>,
    /// Programs of the node that run once its file system is mounted, before that becomes the root.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hooks: Vec<Hook>,
}

/// An OCI `createContainer` hook.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hook {
    /// Path of the program on the node.
    pub path: PathBuf,
    /// Its name and arguments.
    pub args: Vec<String>,
    /// Its variables, as `NAME=value`.
    pub env: Vec<String>,
    /// Timeout in seconds.
    pub timeout: Option<u64>,
}

/// The devices that a container requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerDevices {
    /// Device files.
    pub files: Vec<Device>,
    /// Qualified names of CDI devices, such as `nvidia.com/gpu=0`.
    pub cdi: Vec<String>,
}

impl ContainerDevices {
    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.files.is_empty() && self.cdi.is_empty()
    }
}

/// Further options of a process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ProcessOptions {
    /// Resource limits.
    pub ulimits: Vec<Ulimit>,
    /// First size of its terminal, as columns and lines.
    pub terminal_size: Option<(u16, u16)>,
    /// Whether it runs below an init process, which forwards signals and reaps orphans.
    pub init: bool,
}

/// A resource limit of a process (getrlimit(2)). `u64::MAX` is no limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ulimit {
    /// Name of the resource, such as `nofile`.
    pub name: String,
    /// Soft limit.
    pub soft: u64,
    /// Hard limit.
    pub hard: u64,
}

/// A file system in memory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tmpfs {
    /// Path in the container.
    pub path: PathBuf,
    /// Options as for mount(8), such as `size=64m` or `exec`. The defaults are `noexec`, `nosuid` and `nodev`.
    pub options: Vec<String>,
}

/// A device of the node that a container may use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    /// Its file on the node.
    pub host: PathBuf,
    /// Its path in the container.
    pub container: PathBuf,
    /// Some of the letters `r`, `w` and `m`, for read, write and mknod.
    pub access: String,
}

/// Permission to use the devices that have certain numbers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceRule {
    /// Type of the devices.
    pub kind: DeviceKind,
    /// Major number; all if absent.
    pub major: Option<u32>,
    /// Minor number; all if absent.
    pub minor: Option<u32>,
    /// Some of the letters `r`, `w` and `m`, for read, write and mknod.
    pub access: String,
}

/// The type of a device.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DeviceKind {
    /// A character device.
    Character,
    /// A block device.
    Block,
}

/// Further settings of a container's cgroup. Absent ones are not changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CgroupOptions {
    /// CPUs that it may use, such as `0-2,4`.
    pub cpus: Option<String>,
    /// Memory nodes that it may use.
    pub memory_nodes: Option<String>,
    /// Swap in addition to the memory limit, in bytes; `u64::MAX` is no limit.
    pub swap: Option<u64>,
    /// Memory that is reclaimed last, in bytes.
    pub memory_reservation: Option<u64>,
    /// Readiness to swap, from 0 to 100. Cgroup v2 lacks this setting, so it has no effect there.
    pub swappiness: Option<u64>,
}

/// Differences between a command and the first process of its container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ExecOptions {
    /// `user[:group]`, as names or numbers.
    pub user: Option<String>,
    /// Further environment variables.
    pub env: Vec<(String, String)>,
    /// Variables of the container that it does not get.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub removed_env: Vec<String>,
    /// Working directory.
    pub working_dir: Option<PathBuf>,
    /// Whether it has all capabilities.
    pub privileged: bool,
    /// First size of its terminal, as columns and lines.
    pub terminal_size: Option<(u16, u16)>,
    /// Whether it continues when its session is dropped.
    pub is_detached: bool,
}
