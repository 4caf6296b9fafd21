//! Another container runtime behind our [`Runtime`] trait: containerd, CRI-O, or any other that serves CRI v1 on a
//! socket.
//!
//! Reading order: [`client`] connects to it and [`runtime_info`] queries its features; [`metadata`] has the labels and
//! annotations by which a later agent finds its pods, and [`state`] the known pods; [`sandbox`] and [`container`]
//! convert configurations to CRI; [`sandboxes`], [`containers`], [`images`], [`resources`] and [`sessions`] implement
//! the trait; [`watch`] detects changes, [`log_rotation`] limits logs, and [`cleanup`] removes all pods.
//!
//! Bireme creates the pods' cgroups ([`runtime::pod_cgroups`]), and the runtime those of containers below them. So
//! limits and metrics of pods do not depend on the runtime. Settings that CRI cannot express are refused by name.

mod cleanup;
mod client;
mod container;
mod containers;
mod images;
mod log_rotation;
mod metadata;
mod resources;
mod runtime_info;
mod sandbox;
mod sandboxes;
mod sessions;
mod state;
mod watch;

use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use futures::future::LocalBoxFuture;
use parking_lot::{Mutex, MutexGuard};
use runtime::config::LocalConfig;
use runtime::layout::Layout;
use runtime::pod_cgroups::PodCgroups;
use runtime_contract::{
    Container, ContainerConfig, ContainerId, ContainerState, Credentials, DiskUsage, Duplex, ExecOutcome, IdMappings,
    Image, ImageFiles, Limits, LinuxUser, NodeCgroups, PodUsage, PullProgress, Result, Runtime, RuntimeError,
    RuntimeEvent, RuntimeFeatures, Sandbox, SandboxConfig, SandboxId, SandboxKind, Session, StreamOptions, WasmMetrics,
};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

pub use cleanup::{CleanupError, remove_node_pods};
pub use client::{Endpoint, EndpointError};

use self::client::CriClient;
use self::runtime_info::RuntimeInfo;

/// Events that wait for the agent.
const EVENT_QUEUE: usize = 1024;

/// State that the tasks share.
#[derive(Debug)]
struct Inner {
    node: LocalConfig,
    layout: Layout,
    groups: PodCgroups,
    client: CriClient,
    info: RuntimeInfo,
    state: Mutex<state::State>,
    events: mpsc::Sender<RuntimeEvent>,
}

/// A remote runtime. Dropping it leaves the pods running.
#[derive(Debug)]
pub struct RemoteRuntime {
    inner: Arc<Inner>,
    receiver: Mutex<Option<mpsc::Receiver<RuntimeEvent>>>,
    tasks: [JoinHandle<()>; 2],
}

impl RemoteRuntime {
    /// Connects, and adopts the pods of an earlier agent. `node` has the directories, the cgroup and the registries
    /// that the node's own runtime would have.
    ///
    /// # Errors
    /// The socket does not answer for a while, or the runtime has unsupported settings.
    pub fn open(endpoint: Endpoint, node: LocalConfig) -> LocalBoxFuture<'static, Result<Arc<Self>>> {
        Box::pin(async move {
            let client = CriClient::new(endpoint);
            let info = RuntimeInfo::query(&client).await?;
            let layout = Layout::new(&node);
            let groups = PodCgroups::open(node.privileges, layout.clone())?;
            let (events, receiver) = mpsc::channel(EVENT_QUEUE);
            let inner = Arc::new(Inner { node, layout, groups, client, info, state: Mutex::default(), events });
            sandboxes::adopt(&inner).await?;
            resources::update_qos_weights(&inner).await?;
            let tasks = [
                tokio::spawn(watch::watch(Arc::clone(&inner))),
                tokio::spawn(log_rotation::rotate_logs(Arc::clone(&inner))),
            ];
            Ok(Arc::new(Self { inner, receiver: Mutex::new(Some(receiver)), tasks }))
        })
    }

    /// Returns the runtime's image directory, whose disk may fill.
    ///
    /// # Errors
    /// The runtime does not report it.
    pub fn image_dir(&self) -> LocalBoxFuture<'_, Result<PathBuf>> {
        Box::pin(images::image_dir(&self.inner))
    }
}

impl Drop for RemoteRuntime {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

impl Inner {
    fn state(&self) -> MutexGuard<'_, state::State> {
        // Each change of the state is one statement, so a panic in another thread leaves it consistent.
        self.state.lock()
    }

    /// Refuses an operation that this runtime cannot do; `what` follows "cannot".
    fn unsupported<T>(&self, what: &str) -> Result<T> {
        Err(RuntimeError::Unsupported(format!("{what}: the node uses {}", self.info.name)))
    }
}

/// Runs file system work on a thread where it may block.
async fn run_blocking<T: Send + 'static>(
    attempt: impl Into<String>,
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T> {
    let result = tokio::task::spawn_blocking(work).await.map_err(std::io::Error::other);
    result.and_then(|result| result).map_err(|cause| RuntimeError::System { attempt: attempt.into(), cause })
}

#[async_trait]
impl Runtime for RemoteRuntime {
    fn version(&self) -> String {
        format!("{}://{}", self.inner.info.name, self.inner.info.version)
    }

    fn features(&self) -> RuntimeFeatures {
        let RuntimeInfo { recursive_read_only, strict_groups, .. } = self.inner.info;
        RuntimeFeatures { wasm: false, user_namespaces: false, recursive_read_only, strict_groups, limits: true }
    }

    async fn health(&self) -> std::result::Result<(), String> {
        runtime_info::health(&self.inner.client).await
    }

    async fn image_status(&self, reference: &str, kind: Option<SandboxKind>) -> Result<Option<Image>> {
        images::status(&self.inner, reference, kind).await
    }

    async fn image_files(&self, image: &str) -> Result<ImageFiles> {
        self.inner.unsupported(&format!("mount image {image} as a volume"))
    }

    async fn pull_image(
        &self,
        reference: &str,
        kind: Option<SandboxKind>,
        credentials: Option<Credentials>,
        _: Option<mpsc::Sender<PullProgress>>,
    ) -> Result<Image> {
        // Boxed: the future that queries a registry is large.
        Box::pin(images::pull(&self.inner, reference, kind, credentials)).await
    }

    async fn remove_unused_images(&self, used: &[String]) -> Result<u64> {
        images::remove_unused(&self.inner, used).await
    }

    async fn list_images(&self) -> Result<Vec<Image>> {
        images::list(&self.inner).await
    }

    async fn create_network_namespace(&self, _: &SandboxId, _: Option<IdMappings>) -> Result<OwnedFd> {
        self.inner.unsupported("give a pod its own user namespace (hostUsers: false)")
    }

    async fn run_pod_sandbox(&self, config: SandboxConfig) -> Result<()> {
        Box::pin(sandboxes::run(&self.inner, config)).await
    }

    async fn stop_pod_sandbox(&self, id: &SandboxId) -> Result<()> {
        sandboxes::stop(&self.inner, id).await
    }

    async fn remove_pod_sandbox(&self, id: &SandboxId) -> Result<()> {
        sandboxes::remove(&self.inner, id).await
    }

    async fn list_pod_sandboxes(&self) -> Result<Vec<Sandbox>> {
        Ok(self.inner.state().list_sandboxes())
    }

    async fn list_unmanaged_sandboxes(&self) -> Result<Vec<(SandboxId, String)>> {
        Ok(self.inner.state().unreadable.clone().into_iter().collect())
    }

    async fn create_container(&self, config: ContainerConfig) -> Result<ContainerId> {
        containers::create(&self.inner, config).await
    }

    async fn start_container(&self, id: &ContainerId) -> Result<Option<LinuxUser>> {
        containers::start(&self.inner, id).await
    }

    fn container_state(&self, id: &ContainerId) -> Option<ContainerState> {
        self.inner.state().container(id).ok().map(|tracked| tracked.container.state.clone())
    }

    async fn stop_container(&self, id: &ContainerId, grace_ms: u64) -> Result<()> {
        containers::stop(&self.inner, id, grace_ms).await
    }

    async fn remove_container(&self, id: &ContainerId) -> Result<()> {
        containers::remove(&self.inner, id).await
    }

    async fn list_containers(&self) -> Result<Vec<Container>> {
        Ok(self.inner.state().list_containers())
    }

    async fn exec_sync(&self, id: &ContainerId, command: &[String], timeout_ms: u64) -> Result<ExecOutcome> {
        sessions::exec_sync(&self.inner, id, command, timeout_ms).await
    }

    async fn exec(&self, id: &ContainerId, command: &[String], wanted: StreamOptions) -> Result<Session> {
        sessions::exec(&self.inner, id, command, wanted).await
    }

    async fn attach(&self, id: &ContainerId, wanted: StreamOptions) -> Result<Session> {
        sessions::attach(&self.inner, id, wanted).await
    }

    async fn port_forward(&self, id: &SandboxId, port: u16) -> Result<Box<dyn Duplex>> {
        sessions::port_forward(&self.inner, id, port).await
    }

    async fn update_container(&self, id: &ContainerId, limits: Limits) -> Result<()> {
        resources::update_container(&self.inner, id, limits).await
    }

    async fn update_pod_sandbox(&self, id: &SandboxId, limits: Limits) -> Result<()> {
        resources::update_sandbox(&self.inner, id, limits).await
    }

    async fn limit_all_pods(&self, limits: Limits) -> Result<()> {
        self.inner.groups.limit_all_pods(limits).await
    }

    async fn disk_usage(&self, id: &ContainerId) -> Result<DiskUsage> {
        resources::disk_usage(&self.inner, id).await
    }

    async fn usage(&self, id: &SandboxId) -> Result<PodUsage> {
        resources::usage(&self.inner, id).await
    }

    async fn cgroup_details(&self) -> NodeCgroups {
        resources::cgroup_details(&self.inner).await
    }

    async fn wasm_metrics(&self, id: &ContainerId) -> Result<WasmMetrics> {
        self.inner.unsupported(&format!("collect metrics of Wasm container {}", id.0))
    }

    fn events(&self) -> mpsc::Receiver<RuntimeEvent> {
        let receiver = self.receiver.lock().take();
        // A second caller gets a closed queue.
        receiver.unwrap_or_else(|| mpsc::channel(1).1)
    }
}
