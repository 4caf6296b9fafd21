//! Messages between the agent, the zygote and the shims.
//!
//! | channel | writer | reader | versions |
//! | --- | --- | --- | --- |
//! | zygote socket | agent | its own zygote, of the same release | [`VERSION`] only |
//! | `shim.sock` requests | agent of this or a later release | shim | that of the shim: the agent adapts to it |
//! | `shim.sock` replies | shim of this or the previous release | agent | that of the shim, from [`OLDEST`] to [`VERSION`] |
//! | [`crate::wire::SHUTDOWN_FRAME`] | agent of any release | shim of any release | none: it never changes |
//!
//! The record of a sandbox has the version of its shim. Messages of version 1 are kept as recordings, and
//! `compatibility_tests.rs` checks every change of these types against them.
//!
//! A frame is a length (four bytes, big endian, of the part after the version), a version byte and a JSON body;
//! descriptors are attached to the first byte of their frame. A connection carries one request and its reply. Closing
//! it before the reply cancels requests that can be cancelled (an exec session is killed). Only [`Request::Watch`] has
//! many replies.

use std::net::IpAddr;
use std::path::PathBuf;

use runtime_contract::default_store::Location;
use runtime_contract::privileges::Privileges;
use runtime_contract::{
    ContainerId, ContainerOptions, ExecOptions, Exit, IdMappings, Limits, LinuxUser, LogFormat, LogLimits, Mount,
    SandboxId, Security, WasmConfig,
};
use serde::{Deserialize, Serialize};

/// Protocol version of this release.
pub const VERSION: u8 = 1;
/// The oldest version of shims that this release supports.
pub const OLDEST: u8 = 1;

/// Protocol versions that an agent uses with its shims.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Versions {
    /// The oldest version of existing shims.
    pub oldest: u8,
    /// The version of new shims.
    pub newest: u8,
}

impl Default for Versions {
    fn default() -> Self {
        Self { oldest: OLDEST, newest: VERSION }
    }
}

impl Versions {
    /// Returns why an agent does not support a shim of this version; `None` if it does.
    pub fn unsupported_reason(self, shim: u8) -> Option<String> {
        let Self { oldest, newest } = self;
        let refused = !(oldest..=newest).contains(&shim);
        refused
            .then(|| format!("its shim uses protocol version {shim}, and this release supports {oldest} to {newest}"))
    }
}

/// Largest body of a frame. Most of it are a container's environment and arguments (`ARG_MAX` is 2 MiB).
pub const BODY_LIMIT: usize = 4 << 20;
/// Maximum number of descriptors in one frame: the compiled code of a Spin application's components.
pub const DESCRIPTOR_LIMIT: usize = spin::MAX_COMPONENTS;

/// A request of the agent to its zygote.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ZygoteRequest {
    /// The first request. Its descriptor, if any, is the parent's pipe in ephemeral mode.
    Prepare {
        /// Cgroup of zygote and shims.
        cgroup: String,
        /// Privileges of zygote, shims and workers.
        privileges: Privileges,
    },
    /// Create a network namespace that a pod's own user namespace owns: [`ZygoteReply::Network`].
    Network {
        /// The pod's ids.
        ids: IdMappings,
    },
    /// Fork a shim for a pod.
    Fork {
        /// The pod's run directory.
        pod: PathBuf,
    },
}

/// A reply of the zygote.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ZygoteReply {
    /// The engine is preloaded.
    Prepared,
    /// The network namespace, as a descriptor.
    Network,
    /// The shim runs and listens.
    Forked {
        /// Its process id.
        pid: u32,
    },
    /// The request failed.
    Failed {
        /// The operation and the reason of its failure.
        message: String,
    },
}

/// A request of the agent to a shim.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Request {
    /// Check the sandbox: [`Reply::Ready`] or [`Reply::Failed`].
    Hello,
    /// Start a container. The descriptors are the compiled code of a Wasm container, or of [`SpinPlan::binaries`].
    Start(Box<StartPlan>),
    /// Send the stop signal and, after the grace period, kill the container: [`Reply::Ended`] once it has ended.
    Stop {
        /// The container.
        container: ContainerId,
        /// Milliseconds between stop signal and kill.
        grace_ms: u64,
    },
    /// Run a command in a Linux container, or call an export of a Wasm container. The descriptors are standard input,
    /// output and error, unless the command gets a terminal. Closing the connection before [`Reply::ExecEnded`] ends
    /// the command or call.
    Exec(ExecPlan),
    /// Attach to the streams of a running container: [`Reply::Joined`], and [`Reply::Ended`] once it has ended. The
    /// descriptors are pipes for the requested outputs.
    Attach(AttachPlan),
    /// Attach to a container that runs or is about to start: [`Reply::Done`] at once, then as for [`Request::Attach`].
    /// The container waits for this client, which therefore gets all output. Only for sandboxes of the Docker engine.
    AttachLossless(AttachPlan),
    /// Send a signal to the first process of a container: [`Reply::Done`]. Only for sandboxes of the Docker engine.
    Signal {
        /// The container.
        container: ContainerId,
        /// Number of the signal.
        signal: i32,
    },
    /// Set the size of a container's terminal: [`Reply::Done`]. Only for sandboxes of the Docker engine.
    Resize {
        /// The container.
        container: ContainerId,
        /// Columns.
        columns: u16,
        /// Lines.
        rows: u16,
    },
    /// Get the metrics of a Wasm container: [`Reply::Figures`].
    Figures {
        /// The container.
        container: ContainerId,
    },
    /// Watch all containers: first all that run ([`Reply::Running`]) or have ended ([`Reply::Ended`]) and
    /// [`Reply::Done`], then each exit as it happens.
    Watch,
    /// Get the resource usage of a shared worker's containers: [`Reply::Used`]. Only for shims of shared workers.
    Measure,
    /// Reopen the log of a running container: [`Reply::Done`].
    ReopenLog {
        /// The container.
        container: ContainerId,
    },
    /// Forget an ended container.
    Forget {
        /// The container.
        container: ContainerId,
    },
    /// Kill all containers and exit, which closes the connection. In all versions this is
    /// [`crate::wire::SHUTDOWN_FRAME`].
    #[serde(skip)]
    Shutdown,
}

/// A reply of a shim.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Reply {
    /// The sandbox is ready.
    Ready {
        /// The shim's process id.
        pid: u32,
    },
    /// The container runs.
    Started {
        /// Process id of its first process, in the node's process namespace.
        pid: u32,
        /// Nanoseconds since 1970.
        started_at: i64,
        /// User of that process at its start; absent for Wasm workers.
        #[serde(default)]
        user: Option<LinuxUser>,
    },
    /// A container that was started before and runs. Watchers get it again when its log cannot be written.
    Running {
        /// The container.
        container: ContainerId,
        /// Process id of its first process, in the node's process namespace.
        pid: u32,
        /// Nanoseconds since 1970.
        started_at: i64,
        /// User at its start, as in [`Reply::Started`].
        #[serde(default)]
        user: Option<LinuxUser>,
        /// Error while its log cannot be written, which loses output.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        log_loss: Option<String>,
    },
    /// A container has ended.
    Ended {
        /// The container.
        container: ContainerId,
        /// Its result.
        exit: Exit,
        /// User at its start, because this may be sent before [`Reply::Started`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        user: Option<Box<LinuxUser>>,
    },
    /// The session has started. The descriptor is its terminal, or the pipe to its standard input, if it has either.
    Joined {
        /// Whether the descriptor is a terminal.
        terminal: bool,
    },
    /// A command that was run in a container has ended.
    ExecEnded {
        /// Exit code; 128 + signal if a signal ended it.
        code: i32,
        /// Return value or error of a called export. A Linux container's command writes to its descriptors instead.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        output: String,
    },
    /// Metrics of a Wasm container.
    Figures(Box<wasm::WasmMetrics>),
    /// Resource usage of a shared worker's containers.
    Used {
        /// The running containers.
        containers: Vec<SharedContainerUsage>,
    },
    /// The request has succeeded.
    Done,
    /// The request has failed.
    Failed {
        /// Reason, as in `waiting.reason`.
        reason: FailureReason,
        /// The operation and the reason of its failure.
        message: String,
    },
}

/// Resource usage of a container in a shared worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SharedContainerUsage {
    /// The container.
    pub container: ContainerId,
    /// Bytes of memory.
    pub memory: u64,
    /// CPU time so far, in nanoseconds.
    pub cpu_nanos: u64,
}

/// Reasons of a failed request to a shim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureReason {
    /// The request is invalid, or does not fit the state.
    Invalid,
    /// The container does not exist here.
    NotFound,
    /// The container could not be started.
    StartError,
    /// The namespaces of the sandbox could not be created.
    SandboxError,
}

impl FailureReason {
    /// Returns the reason as users see it.
    pub fn as_str(self) -> &'static str {
        match self {
            FailureReason::Invalid => "Invalid",
            FailureReason::NotFound => "NotFound",
            FailureReason::StartError => "StartError",
            FailureReason::SandboxError => "SandboxError",
        }
    }
}

/// Everything that a shim needs to start a container. Images and configurations are already merged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StartPlan {
    /// Identity.
    pub container: ContainerId,
    /// Its cgroup, which exists.
    pub cgroup: String,
    /// Log file.
    pub log: PathBuf,
    /// Size and number of log files.
    #[serde(default)]
    pub log_limits: LogLimits,
    /// Format of the log.
    #[serde(default, skip_serializing_if = "LogFormat::is_cri")]
    pub log_format: LogFormat,
    /// Stop signal.
    pub stop_signal: i32,
    /// Program and arguments.
    pub argv: Vec<String>,
    /// Environment, complete.
    pub env: Vec<(String, String)>,
    /// Whether standard input is kept open.
    pub stdin: bool,
    /// Whether standard input is only for the first client.
    #[serde(default)]
    pub stdin_once: bool,
    /// Whether it gets a terminal.
    pub tty: bool,
    /// The part that depends on the kind of sandbox.
    pub sandbox: PlannedSandbox,
}

impl StartPlan {
    /// Returns the Spin application, if the container is one.
    pub(crate) fn spin(&self) -> Option<&SpinPlan> {
        match &self.sandbox {
            PlannedSandbox::Wasm(wasm) => wasm.spin.as_deref(),
            PlannedSandbox::Linux(_) => None,
        }
    }
}

/// The part of a plan that depends on the kind of sandbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum PlannedSandbox {
    /// Linux namespaces.
    Linux(LinuxPlan),
    /// The Wasm worker.
    Wasm(WasmPlan),
}

/// A Linux container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LinuxPlan {
    /// Unpacked layers, the lowest first.
    pub layers: Vec<PathBuf>,
    /// Directory of the writable layer.
    pub writable: PathBuf,
    /// Mounts in order, including the pod's own files.
    pub mounts: Vec<Mount>,
    /// Working directory.
    pub working_dir: PathBuf,
    /// User of the image (`uid[:gid]` or names), unless the security context has one.
    pub image_user: Option<String>,
    /// Security context.
    pub security: Security,
    /// `oom_score_adj`.
    pub oom_score_adj: i32,
    /// Running container whose process namespace it joins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub processes_of: Option<ContainerId>,
    /// Options that pods do not have. Sent only to shims of the Docker engine's sandboxes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub options: Option<Box<ContainerOptions>>,
}

/// A Wasm container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WasmPlan {
    /// Binary format of the artifact.
    pub form: wasm::BinaryFormat,
    /// Entry point.
    pub entry: wasm::EntryPoint,
    /// The pod's unprivileged uid and gid.
    pub uid: u32,
    /// Supplemental groups.
    pub groups: Vec<u32>,
    /// Preopened directories.
    pub mounts: Vec<Mount>,
    /// Granted permissions and other settings.
    pub config: Box<WasmConfig>,
    /// Limits, from which the worker gets its memory limit and its number of threads.
    pub limits: Limits,
    /// Settings of a container in a dense pod, which has no worker of its own. Sent only to shims of shared workers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shared: Option<SharedPlan>,
    /// Root file system, if the guest sees more than directories of volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rootfs: Option<Box<WasmRootfs>>,
    /// Set if the container is a Spin application.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spin: Option<Box<SpinPlan>>,
}

impl WasmPlan {
    /// Returns the directory of a default store that the worker opens itself, as in a Docker container.
    pub(crate) fn own_store(&self) -> Option<&PathBuf> {
        match self.config.backends.default_store.as_ref()? {
            Location::Directory(directory) => Some(directory),
            Location::Server(_) => None,
        }
    }
}

/// A Spin application.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SpinPlan {
    /// The application.
    pub application: spin::Application,
    /// Blobs of its components, in the order of [`spin::Application::sources`].
    pub binaries: Vec<registry_client::Digest>,
    /// Directory of its components' files.
    pub files: Option<PathBuf>,
}

/// Root file system of a Wasm container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WasmRootfs {
    /// Unpacked layers, the lowest first; none if the image contains only its program.
    pub layers: Vec<PathBuf>,
    /// Directory of the writable layer.
    pub writable: PathBuf,
    /// Whether only volumes can be written.
    pub read_only: bool,
    /// Directories that the image declares as volumes. They are in the writable layer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<PathBuf>,
    /// Mounts in order, including the pod's own files.
    pub mounts: Vec<Mount>,
}

/// Settings of a container in a shared worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SharedPlan {
    /// Sandbox whose shim runs the worker.
    pub worker: SandboxId,
    /// Run directory of the container's pod.
    pub pod: PathBuf,
    /// Network namespace of its pod; the node's if absent.
    pub netns: Option<PathBuf>,
    /// Addresses of its pod.
    pub addresses: Vec<IpAddr>,
}

/// Streams of a container that a client attaches to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AttachPlan {
    /// The container.
    pub container: ContainerId,
    /// Whether the client writes to standard input.
    pub stdin: bool,
    /// Whether the client reads standard output, or the terminal.
    pub stdout: bool,
    /// Whether the client reads standard error.
    pub stderr: bool,
}

/// A command for a running Linux container, or an exported function of a Wasm container to call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ExecPlan {
    /// The container.
    pub container: ContainerId,
    /// Program or export, and arguments.
    pub argv: Vec<String>,
    /// Whether it gets a terminal of the container instead of descriptors: [`Reply::Joined`] once it runs.
    pub tty: bool,
    /// Differences from the container's first process. Sent only to shims of the Docker engine's sandboxes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub options: Option<Box<ExecOptions>>,
}
