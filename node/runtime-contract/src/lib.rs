//! The [`Runtime`] trait, whose methods have the names of CRI's calls, and its data.
//!
//! CRI v1 is the model (sandbox, container, image). It has no place for some things, which are added here: the sandbox
//! kind of a container, a Wasm specification, facts about artifacts, traps. A runtime knows no Kubernetes object: the
//! agent translates pods into these structs.
//!
//! The public modules have the files that a runtime and its clients both read, such as logs and run files.
//!
//! This crate must not depend on a runtime or on the Wasm engine, so that a change to them does not rebuild the agent.

#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests assert"))]

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
pub use registry_client::docker_config::{DockerConfig, Keyring, matches};
pub use registry_client::keyed_lock::KeyedLocks;
pub use registry_client::{Credentials, Reference, id_map};
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, watch};

mod client;
mod features;
mod images;
mod limits;
mod log_format;
mod mount;
mod options;
mod security;
pub mod pressure;
mod usage;

pub mod disk;
pub mod log_lines;
pub mod log_reader;
pub mod logs;
pub mod mount_table;
pub mod privileges;
pub mod runfile;
pub mod sysctls;
pub mod traffic;

pub use crate::logs::Limits as LogLimits;
pub use client::{ClientContainer, ClientPod, ContainerDetails, HostPort, SandboxOwner};
pub use features::RuntimeFeatures;
pub use images::{
    ArchiveStream, IMAGE_IN_USE, ImageDetails, ImageLineage, ImageRemoval, ImageService, Layer, NamedImage,
};
pub use limits::{Limits, QosClass};
pub use log_format::LogFormat;
pub use mount::{ImageFiles, Mount, MountRestriction, Propagation};
pub use options::{
    CgroupOptions, ContainerDevices, ContainerOptions, Device, DeviceKind, DeviceRule, ExecOptions, Hook,
    ProcessOptions, Tmpfs, Ulimit,
};
pub use security::{APPARMOR_DEFAULT, APPARMOR_UNCONFINED, IdMapping, IdMappings, LinuxUser, Seccomp, Security};
pub use streams::{Duplex, Session, StreamOptions, TerminalSize};
pub use usage::{CgroupDetails, ContainerUsage, DeviceIo, DiskUsage, IoCounts, NodeCgroups, PodUsage, Usage};
pub use wasm_types::default_store;
pub use wasm_types::{
    AccessKind, BackendSettings, FilterCallers, GrantSource, Grants, HttpRequestMetrics, LATENCY_BOUNDS, Reuse,
    ReuseError, Secret, ServiceEndpoints, ServiceNames, WasmMetrics,
};
pub use wasm_types::{AccessRecord, AccessReport, PROBE_HEADER};

/// The image of the default store's server. It is built into the node, and no registry can have its name.
pub const STORE_IMAGE: &str = "builtin.invalid/bireme/store:1";

/// Id of a pod sandbox: the pod's uid.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SandboxId(pub Arc<str>);

/// Id of a container, unique over the life of a node. The ids of another container runtime begin with its name and
/// `://`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ContainerId(pub Arc<str>);

/// Kind of sandbox that a container runs in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SandboxKind {
    /// Linux namespaces.
    Linux,
    /// The Wasm worker.
    Wasm,
}

/// A pulled image or Wasm artifact.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    /// `registry/repository@sha256:…`, with the digest of the manifest for this machine.
    pub id: String,
    /// The reference that was requested.
    pub reference: String,
    /// Kind of sandbox that its containers run in.
    pub kind: SandboxKind,
    /// Bytes on disk.
    pub size: u64,
    /// User in the image's config (`uid[:gid]` or a name), if there is one.
    pub user: Option<String>,
    /// Interfaces that a Wasm artifact imports, e.g. `wasi:http/outgoing-handler@0.2.0`; empty for Linux images.
    pub imports: Vec<String>,
    /// Interfaces that a Wasm artifact exports; empty for Linux images.
    pub exports: Vec<String>,
    /// Whether it is a Spin application with a component that is granted a key-value store or a database.
    #[serde(default)]
    pub uses_stores: bool,
}

/// Progress of a pull.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PullProgress {
    /// Bytes fetched.
    pub done: u64,
    /// Bytes in total, if known.
    pub total: u64,
}

/// Configuration of a pod sandbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SandboxConfig {
    /// Pod uid.
    pub id: SandboxId,
    /// Pod namespace.
    pub namespace: String,
    /// Pod name.
    pub name: String,
    /// Host name inside the pod.
    pub hostname: String,
    /// Path of the network namespace; the host's if absent.
    pub netns: Option<PathBuf>,
    /// Addresses of the pod, one per family, for Wasm listeners and `/etc/hosts`.
    pub addresses: Vec<IpAddr>,
    /// Limits over all containers of the pod.
    pub limits: Limits,
    /// Directory for container logs: `<log_dir>/<container>/<attempt>.log`.
    pub log_dir: PathBuf,
    /// Name servers, search domains and options as lines of `/etc/resolv.conf`.
    pub resolv_conf: String,
    /// Lines of `/etc/hosts`.
    pub hosts: String,
    /// `sysctl` settings for the pod's namespaces.
    pub sysctls: BTreeMap<String, String>,
    /// Whether the containers share one process namespace.
    pub share_processes: bool,
    /// Whether the containers are in the host's process namespace.
    pub host_pid: bool,
    /// Whether the containers are in the host's IPC namespace.
    pub host_ipc: bool,
    /// Whether the pod has its own user namespace: root in its Linux containers is no user of the node (`hostUsers:
    /// false`).
    #[serde(default)]
    pub user_namespace: bool,
    /// Quality of service class.
    #[serde(default)]
    pub qos: QosClass,
    /// Whether its containers, which must all be Wasm, run in a process that the dense pods of its namespace share.
    #[serde(default)]
    pub dense: bool,
    /// Handler of its RuntimeClass, for a sandbox of another kind than Bireme's own.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub handler: String,
    /// The creator: the agent or a CRI client.
    #[serde(default)]
    pub owner: SandboxOwner,
}

impl SandboxConfig {
    /// Returns the ID mappings that its CRI client has chosen. Without them, the runtime allocates IDs.
    pub fn id_mappings(&self) -> Option<IdMappings> {
        match &self.owner {
            SandboxOwner::Client(client) => client.id_mappings,
            SandboxOwner::Agent => None,
        }
    }
}

/// Configuration of a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerConfig {
    /// The pod.
    pub sandbox: SandboxId,
    /// Container name in the pod.
    pub name: String,
    /// Number of earlier containers of this name in the pod.
    pub attempt: u32,
    /// [`Image::id`] of a pulled image.
    pub image: String,
    /// [`Runtime::repo_digest`] of the image, which stays with the container when the tag moves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repo_digest: Option<String>,
    /// Kind of sandbox that `runtimeClassName` demands; the image decides if absent.
    pub kind: Option<SandboxKind>,
    /// `command`: replaces the image's entrypoint unless empty.
    pub command: Vec<String>,
    /// `args`: replaces the image's arguments unless empty.
    pub args: Vec<String>,
    /// `workingDir`; the image's if absent.
    pub working_dir: Option<String>,
    /// Environment, in order; it overrides the image's.
    pub env: Vec<(String, String)>,
    /// Mounts, in order.
    pub mounts: Vec<Mount>,
    /// Limits of this container.
    pub limits: Limits,
    /// Size and number of log files.
    #[serde(default)]
    pub log: LogLimits,
    /// Security context.
    pub security: Security,
    /// `oom_score_adj`, if the node may set it.
    pub oom_score_adj: i32,
    /// `stdin: true`.
    pub stdin: bool,
    /// `stdinOnce: true`: standard input ends when the first client that attached to it leaves.
    #[serde(default)]
    pub stdin_once: bool,
    /// `tty: true`.
    pub tty: bool,
    /// `terminationMessagePath` inside the container.
    pub termination_message_path: String,
    /// `lifecycle.stopSignal`; the image's signal if absent.
    #[serde(default)]
    pub stop_signal: Option<String>,
    /// Running container of the pod whose processes this one sees (`targetContainerName`).
    #[serde(default)]
    pub processes_of: Option<ContainerId>,
    /// Devices of the node that it may use.
    #[serde(default, skip_serializing_if = "ContainerDevices::is_empty")]
    pub devices: ContainerDevices,
    /// Settings of a Wasm container.
    pub wasm: WasmConfig,
    /// Data of the CRI client that created it.
    #[serde(default)]
    pub client: Option<Box<ClientContainer>>,
}

/// Settings that only Wasm containers have. Everything that is not granted is denied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WasmConfig {
    /// Port on which a `wasi:http` component is served: the first `containerPort`.
    pub port: Option<u16>,
    /// The guest's grants.
    #[serde(flatten)]
    pub grants: Grants,
    /// The backends of its state and messages.
    #[serde(default)]
    pub backends: BackendSettings,
    /// Timeout of an HTTP request, in milliseconds; the worker's default if absent.
    pub request_timeout_ms: Option<u64>,
    /// Number of HTTP requests that one instance serves.
    #[serde(default)]
    pub reuse: Reuse,
    /// Most concurrent HTTP requests; the worker's own limit if absent.
    #[serde(default)]
    pub concurrency: Option<NonZeroU32>,
    /// Whether an HTTP server goes on serving after the stop signal while requests keep arriving, as they do in a pod.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lame_duck: bool,
    /// The value of [`PROBE_HEADER`] in the node's probes, which do not wait behind other requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe_token: Option<String>,
    /// Whether a handler goes on after its client has disconnected; by default, it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finish_requests: Option<bool>,
    /// IDs of the images whose components satisfy imports of this one, as [`wasm::compose`] takes them.
    #[serde(default)]
    pub dependencies: Vec<String>,
    /// Names of Services for outgoing HTTP, on a node without root.
    #[serde(default)]
    pub services: Option<ServiceNames>,
    /// The callers that the component accepts if it is an HTTP filter, which does not start without them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter_callers: Option<FilterCallers>,
}

/// State of a container. Times are nanoseconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", tag = "state")]
pub enum ContainerState {
    /// Created, not started.
    Created,
    /// Running.
    Running {
        /// Start.
        started_at: i64,
        /// Process id of its first process, in the node's process namespace.
        pid: u32,
    },
    /// Ended.
    Exited(Exit),
}

/// Result of a container that has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exit {
    /// Start; 0 if it never started.
    pub started_at: i64,
    /// End.
    pub finished_at: i64,
    /// Exit code; 128 + signal if a signal ended it.
    pub code: i32,
    /// Signal that ended it.
    pub signal: Option<i32>,
    /// Whether the kernel killed it for lack of memory.
    pub oom_killed: bool,
    /// Termination message that the container wrote; otherwise the reason of a failed start, or the Wasm trap with its
    /// backtrace.
    pub message: String,
    /// Machine-readable reason: `Completed`, `Error`, `OOMKilled`, `StartError`, `ContainerCannotRun`, `WasmTrap`.
    pub reason: String,
}

/// A container and its state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Container {
    /// Identity.
    pub id: ContainerId,
    /// The pod.
    pub sandbox: SandboxId,
    /// Container name in the pod.
    pub name: String,
    /// Number of earlier containers of this name in the pod.
    pub attempt: u32,
    /// [`Image::id`].
    pub image: String,
    /// [`ContainerConfig::repo_digest`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repo_digest: Option<String>,
    /// Kind of sandbox that it runs in.
    pub kind: SandboxKind,
    /// State.
    pub state: ContainerState,
    /// User of its first process at its start (KEP-3619), if known; only of Linux containers that have started.
    pub user: Option<LinuxUser>,
    /// Log file.
    pub log_path: PathBuf,
}

impl Container {
    /// Returns the name under which scanners and signature tools find its image in the registry: `imageID` of a pod.
    pub fn image_ref(&self) -> &str {
        self.repo_digest.as_deref().unwrap_or(&self.image)
    }
}

/// A sandbox and its state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sandbox {
    /// Its configuration.
    pub config: SandboxConfig,
    /// Whether its shim is alive. A CRI client's sandbox is also not ready after an error [`SANDBOX_OUTDATED`].
    pub ready: bool,
    /// Time of creation, nanoseconds since 1970.
    pub created_at: i64,
    /// Process id of its shim; 0 for a dense pod, which has none.
    pub shim: u32,
}

/// A change that no call caused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuntimeEvent {
    /// A container has ended.
    Exited(Box<Container>),
    /// The output of a running container is lost, because its log cannot be written. The event may repeat.
    LogLoss {
        /// The container.
        container: Box<Container>,
        /// Error of the file system.
        why: String,
    },
    /// A pod's shim died, and its containers with it.
    SandboxLost(SandboxId),
}

/// Result of a command that ran in a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExecOutcome {
    /// Exit code; for a called export as in [`wasm::CallAnswer::code`].
    pub code: i32,
    /// Output of both streams, or the return value of the export; at most 16 KiB.
    pub output: Vec<u8>,
}

/// Reason of [`RuntimeError::Start`] if the sandbox cannot run a Wasm container, and its owner has to replace it.
pub const SANDBOX_OUTDATED: &str = "SandboxOutdated";

/// Error of a runtime call. Messages say what was attempted and on what; users see them in pod status and events.
#[derive(Debug, thiserror::Error)]
pub enum RuntimeError {
    /// The reference or configuration is invalid; the message names the field. A retry without a change is useless.
    #[error("{0}")]
    Invalid(String),
    /// The image is not available. `reason` is one of `waiting.reason` (`ErrImagePull`, `InvalidImageName`,
    /// `ErrImageNeverPull`).
    #[error("{message}")]
    Image {
        /// `waiting.reason`.
        reason: &'static str,
        /// Message for the user.
        message: String,
    },
    /// The sandbox, container or image does not exist.
    #[error("{0} not found")]
    NotFound(String),
    /// The container cannot be started. `reason` is one of `terminated.reason` or `waiting.reason`.
    #[error("{message}")]
    Start {
        /// `CreateContainerError`, `RunContainerError`, `StartError`, …
        reason: &'static str,
        /// Message for the user.
        message: String,
    },
    /// This runtime does not support the call; the text continues "this runtime cannot".
    #[error("this runtime cannot {0}")]
    Unsupported(String),
    /// An operation of the operating system failed.
    #[error("{attempt}: {cause}")]
    System {
        /// The operation and its object.
        attempt: String,
        /// Cause.
        #[source]
        cause: std::io::Error,
    },
}

/// Result of a runtime call.
pub type Result<T> = std::result::Result<T, RuntimeError>;

/// A container runtime. All calls are idempotent as CRI's are: stopping a stopped sandbox or removing a missing one
/// succeeds.
#[async_trait]
pub trait Runtime: ImageService + Send + Sync + std::fmt::Debug {
    /// Name and version, e.g. `bireme://0.1.0`, as `status.nodeInfo.containerRuntimeVersion` shows it.
    fn version(&self) -> String;

    /// Features that this runtime supports.
    fn features(&self) -> RuntimeFeatures {
        RuntimeFeatures {
            wasm: true,
            user_namespaces: true,
            recursive_read_only: true,
            strict_groups: true,
            limits: true,
        }
    }

    /// Whether containers that name no profile should be given [`APPARMOR_DEFAULT`], where that is the default. Other
    /// runtimes apply a default of their own.
    fn supports_default_apparmor(&self) -> bool {
        false
    }

    /// Checks whether it can run pods now. An error describes the problem and makes the node not ready.
    async fn health(&self) -> std::result::Result<(), String> {
        Ok(())
    }

    /// Returns the local image for a reference (tag or digest) or an [`Image::id`]. An image for several platforms can
    /// be there twice: once pulled for `kind`, and once as pulled without a kind.
    async fn image_status(&self, reference: &str, kind: Option<SandboxKind>) -> Result<Option<Image>>;

    /// Returns the files that an image volume contains, by [`Image::id`].
    async fn image_files(&self, image: &str) -> Result<ImageFiles>;

    /// Gives an empty volume the files, owner and mode that an image ([`Image::id`]) has at its mount path. A runtime
    /// that cannot read its images leaves the volume empty.
    async fn populate_volume(&self, _image: &str, _volume: Mount) -> Result<()> {
        Ok(())
    }

    /// Pulls an image; a Wasm artifact is compiled before this returns.
    async fn pull_image(
        &self,
        reference: &str,
        kind: Option<SandboxKind>,
        credentials: Option<Credentials>,
        progress: Option<mpsc::Sender<PullProgress>>,
    ) -> Result<Image>;

    /// Returns once a call waits for the Wasm compiler: a pull of this reference, or the creation or start of a
    /// container with this [`Image::id`]. Never returns otherwise.
    async fn compilation_awaited(&self, _image: &str) {
        std::future::pending::<()>().await;
    }

    /// Removes all images that are neither in `used` ([`Image::id`]) nor used by containers. Returns the freed bytes.
    async fn remove_unused_images(&self, used: &[String]) -> Result<u64>;

    /// Lists the images ([`Image::id`]) that cannot be pulled again, which [`Runtime::remove_unused_images`] keeps.
    fn protected_images(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns `registry/repository@sha256:…` with the digest of the index through which `reference` led to an image.
    /// `None` if [`Image::id`] already has the digest that the registry reports.
    fn repo_digest(&self, _reference: &str, _image: &Image) -> Option<String> {
        None
    }

    /// Returns how an image came to the node.
    fn image_lineage(&self, _image: &Image) -> ImageLineage {
        ImageLineage::Independent
    }

    /// Whether a reference names an image that was built here and that no registry has.
    fn is_built(&self, _reference: &str) -> bool {
        false
    }

    /// Whether the node's image of this name may only be used through [`Runtime::pull_image`], because the built-in registry
    /// has the name, and either requires a login or has not delivered that image.
    fn must_pull(&self, _reference: &str) -> bool {
        false
    }

    /// Whether a Wasm container was started with a grant that `current` lacks.
    fn exceeds_grants(&self, _id: &ContainerId, _current: &Grants) -> bool {
        false
    }

    /// Returns the imports of a Wasm component that link, but whose functions only return errors.
    fn unimplemented_imports(&self, _image: &Image) -> Vec<String> {
        Vec::new()
    }

    /// Lists all local images.
    async fn list_images(&self) -> Result<Vec<Image>>;

    /// Creates a network namespace that the user namespace of a future sandbox owns, so that capabilities of its
    /// containers apply to their network. Pass it as [`SandboxConfig::netns`] of a sandbox with
    /// [`SandboxConfig::user_namespace`]. `ids` are its [`SandboxConfig::id_mappings`].
    async fn create_network_namespace(&self, id: &SandboxId, ids: Option<IdMappings>) -> Result<OwnedFd>;

    /// Creates a sandbox: cgroup, namespaces, shim.
    async fn run_pod_sandbox(&self, config: SandboxConfig) -> Result<()>;

    /// Stops a sandbox: kills its containers and its shim.
    async fn stop_pod_sandbox(&self, id: &SandboxId) -> Result<()>;

    /// Removes a stopped sandbox with its containers, files and cgroup. The logs of the agent's pods stay.
    async fn remove_pod_sandbox(&self, id: &SandboxId) -> Result<()>;

    /// Lists all sandboxes, including those from before a restart of the agent.
    async fn list_pod_sandboxes(&self) -> Result<Vec<Sandbox>>;

    /// Lists sandboxes that an agent of another release created and that this runtime cannot manage, each with the
    /// reason. They keep running until they are stopped, which kills them without a grace period.
    async fn list_unmanaged_sandboxes(&self) -> Result<Vec<(SandboxId, String)>> {
        Ok(Vec::new())
    }

    /// Creates a container: root file system, log file, id.
    async fn create_container(&self, config: ContainerConfig) -> Result<ContainerId>;

    /// Starts a created container. Returns once its process runs (Linux: `execve` succeeded; Wasm: the instance is
    /// linked, and listens if it serves HTTP). Returns the user of a Linux process, if it is known.
    async fn start_container(&self, id: &ContainerId) -> Result<Option<LinuxUser>>;

    /// Returns the state of a container, if it exists.
    fn container_state(&self, id: &ContainerId) -> Option<ContainerState>;

    /// Sends the stop signal and, after `grace_ms`, SIGKILL. Returns once the container has ended.
    async fn stop_container(&self, id: &ContainerId, grace_ms: u64) -> Result<()>;

    /// Removes the files of an ended container. Its log stays.
    async fn remove_container(&self, id: &ContainerId) -> Result<()>;

    /// Lists all containers.
    async fn list_containers(&self) -> Result<Vec<Container>>;

    /// Lists the containers of one sandbox.
    async fn list_sandbox_containers(&self, id: &SandboxId) -> Result<Vec<Container>> {
        Ok(self.list_containers().await?.into_iter().filter(|container| container.sandbox == *id).collect())
    }

    /// Freezes all processes of a container, or resumes them. A dense pod shares its process with others.
    async fn set_paused(&self, _id: &ContainerId, _is_paused: bool) -> Result<()> {
        Err(RuntimeError::Unsupported("freeze containers".to_owned()))
    }

    /// Lists all containers with their configurations.
    async fn inspect_containers(&self) -> Result<Vec<ContainerDetails>> {
        Err(RuntimeError::Unsupported("inspect containers".to_owned()))
    }

    /// Reopens the log of a running container, after its file was renamed.
    async fn reopen_log(&self, _id: &ContainerId) -> Result<()> {
        Err(RuntimeError::Unsupported("reopen logs".to_owned()))
    }

    /// Runs a command in a container and waits for it, for probes and hooks. In a Wasm container, the command is an
    /// exported function with its arguments, called in a new instance: the exit code is 0 unless it returns false or an
    /// error.
    async fn exec_sync(&self, id: &ContainerId, command: &[String], timeout_ms: u64) -> Result<ExecOutcome>;

    /// Runs a command in a running container, with streams to a client. Wasm containers support only some commands and
    /// options; others return [`RuntimeError::Unsupported`].
    async fn exec(&self, id: &ContainerId, command: &[String], options: StreamOptions) -> Result<Session>;

    /// Attaches to the streams of a running container. `tty` is ignored: the container has a terminal or not.
    async fn attach(&self, id: &ContainerId, options: StreamOptions) -> Result<Session>;

    /// Connects to a TCP port on the loopback interface of a pod's network.
    async fn port_forward(&self, id: &SandboxId, port: u16) -> Result<Box<dyn Duplex>>;

    /// Changes the limits of a container without a restart.
    async fn update_container(&self, id: &ContainerId, limits: Limits) -> Result<()>;

    /// Changes the limits that all containers of a pod share.
    async fn update_pod_sandbox(&self, id: &SandboxId, limits: Limits) -> Result<()>;

    /// Limits the resources of all pods together to the node's allocatable amounts.
    async fn limit_all_pods(&self, limits: Limits) -> Result<()>;

    /// Measures the disk usage of a container.
    async fn disk_usage(&self, id: &ContainerId) -> Result<DiskUsage>;

    /// Reads the resource usage of a pod and its running containers at one time. A node without root has no cgroups and
    /// returns an error.
    async fn usage(&self, id: &SandboxId) -> Result<PodUsage>;

    /// Reads only the CPU time, in nanoseconds, of all ready pods for which that is much cheaper than [`Runtime::usage`].
    async fn cpu_times(&self) -> Vec<(SandboxId, u64)> {
        Vec::new()
    }

    /// Reads the current limits and the less common counters of all cgroups. It opens many files, so call it only on request.
    async fn cgroup_details(&self) -> NodeCgroups {
        NodeCgroups::default()
    }

    /// Reads the metrics of a running Wasm container. This wakes its worker, so call it only on request.
    async fn wasm_metrics(&self, id: &ContainerId) -> Result<WasmMetrics>;

    /// Reads what a Wasm container used or was denied; `None` if there is no record.
    async fn wasm_accesses(&self, id: &ContainerId) -> Result<Option<AccessRecord>> {
        Ok(self.wasm_metrics(id).await?.accesses)
    }

    /// Events of the runtime. Called once; the queue is bounded and loses nothing: while it is full, the runtime waits.
    fn events(&self) -> mpsc::Receiver<RuntimeEvent>;

    /// A counter that changes whenever a sandbox or container is created, started, ended or removed.
    fn changes(&self) -> Result<watch::Receiver<u64>> {
        Err(RuntimeError::Unsupported("report changes".to_owned()))
    }
}
