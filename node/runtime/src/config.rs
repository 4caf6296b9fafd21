//! Configuration of the [`crate::local::LocalRuntime`].

use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;

use runtime_contract::Ulimit;
use runtime_contract::privileges::Privileges;
pub use wasm::CompileLimits;

pub use crate::images::code_sharing::CodeSharing;
use crate::protocol::Versions;

/// Configuration of a node's container runtime.
#[derive(Clone, Debug)]
pub struct LocalConfig {
    /// Privileges of the node on its machine.
    pub privileges: Privileges,
    /// Directory of files that survive a reboot: images, compiled code, writable layers of containers.
    pub state: PathBuf,
    /// Directory of files that do not: run files and sockets of pods. Use a tmpfs such as `/run`.
    pub run: PathBuf,
    /// The node's cgroup, as a path below the hierarchy's mount points, e.g. `bireme`.
    pub cgroup_root: String,
    /// The binary that runs the hidden roles (see [`crate::roles`]): normally the running one.
    pub exe: PathBuf,
    /// Read end of a pipe whose write end only the parent process has: when it is closed, zygote, shims and containers
    /// end. Without it pods outlive the agent.
    pub ephemeral: Option<Arc<OwnedFd>>,
    /// Client configuration for registries.
    pub registry: registry_client::ClientConfig,
    /// Signatures that images must have.
    pub signatures: registry_client::signature::SignaturePolicy,
    /// Sharing of compiled code with other nodes, if enabled.
    pub code_sharing: Option<CodeSharing>,
    /// Limits for compiling Wasm artifacts.
    pub compile_limits: CompileLimits,
    /// Local addresses from which the components of Spin images may be downloaded.
    pub spin_source_ranges: crate::images::SourceRanges,
    /// Resource limits of Linux containers that replace the built-in defaults.
    pub default_ulimits: Vec<Ulimit>,
    /// Protocol versions for shims. Only tests of upgrades change the default.
    pub protocol: Versions,
}
