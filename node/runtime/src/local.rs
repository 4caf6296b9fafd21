//! The node's own implementation of [`Runtime`].
//!
//! Reading order: [`plan`] computes how a container is started, [`state`] has all sandboxes and containers in memory,
//! [`sandboxes`], [`containers`] and [`resources`] implement the calls, [`shared_workers`] manages the workers of dense
//! pods, [`watch`] receives events of the shims, [`restore`] reads the pods of an earlier agent; [`zygote`] and
//! [`shim_client`] talk to the processes; [`exec`], [`attach`], [`pipes`], [`terminal`] and [`port_forward`] implement
//! the sessions of clients; [`standalone`] has the calls that only the Docker engine needs.

mod restore;
mod attach;
mod shim_client;
mod containers;
mod dense;
mod exec;
mod freeze;
mod image_volumes;
mod port_forward;
mod pipes;
mod images;
mod plan;
mod resources;
mod sandboxes;
mod shared_workers;
mod standalone;
mod state;
mod terminal;
mod wasm_rootfs;
mod id_allocation;
pub mod outdated;
mod watch;
pub mod writable_layers;
mod zygote;

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use async_trait::async_trait;
use futures::future::LocalBoxFuture;
use parking_lot::{Mutex, MutexGuard};
use runtime_contract::privileges::Privileges;
use runtime_contract::{
    Container, ContainerConfig, ContainerDetails, ContainerId, ContainerState, Credentials, DiskUsage, Duplex,
    ExecOutcome, IdMappings, Image, ImageFiles, ImageLineage, Limits, LinuxUser, Mount, NodeCgroups, PodUsage,
    PullProgress, Result, Runtime, RuntimeError, RuntimeEvent, RuntimeFeatures, Sandbox, SandboxConfig, SandboxId,
    SandboxKind, Session, StreamOptions, WasmMetrics,
};
use std_ext::error_chain;
use tokio::sync::{mpsc, watch as signal};
use tokio::task::JoinHandle;

use crate::cgroup::Cgroup;
use crate::config::LocalConfig;
use crate::images::ImageStore;
use crate::layout::Layout;
use crate::pod_cgroups::PodCgroups;
use crate::protocol::Versions;

pub use attach::PendingSession;
pub use exec::ExecTimeout;
pub use plan::signal_number;
#[cfg(test)]
pub(crate) use state::ContainerRecord;

/// Length of the event queue. While it is full, the tasks that watch the shims wait, but never the shims themselves.
const EVENT_QUEUE: usize = 1024;

/// State that all tasks of the runtime share.
#[derive(Debug)]
pub(crate) struct Inner {
    privileges: Privileges,
    protocol: Versions,
    default_ulimits: Vec<runtime_contract::Ulimit>,
    layout: Layout,
    groups: PodCgroups,
    images: Arc<ImageStore>,
    zygote: Arc<zygote::Zygote>,
    state: Mutex<state::State>,
    /// Locked while a shared worker is created.
    worker_creation: tokio::sync::Mutex<()>,
    usage_cache: tokio::sync::Mutex<shared_workers::UsageCache>,
    events: mpsc::Sender<RuntimeEvent>,
}

/// The container runtime of a node. Dropping it leaves the pods running, unless it is in ephemeral mode and the parent
/// process ends.
#[derive(Debug)]
pub struct LocalRuntime {
    inner: Arc<Inner>,
    receiver: Mutex<Option<mpsc::Receiver<RuntimeEvent>>>,
    zygote_task: JoinHandle<()>,
    compile_task: JoinHandle<()>,
}

impl LocalRuntime {
    /// Opens the node's directories, starts the zygote, restores the pods of an earlier agent, and removes the remains
    /// of dead ones.
    ///
    /// # Errors
    /// A directory, the cgroup hierarchy or the zygote cannot be used.
    pub fn open(config: LocalConfig) -> LocalBoxFuture<'static, Result<Arc<LocalRuntime>>> {
        Box::pin(async move {
            let privileges = config.privileges;
            let protocol = config.protocol;
            let layout = Layout::new(&config);
            restore::make_directories(&layout)?;
            if privileges.has_namespaces() {
                let prepared = writable_layers::prepare(&layout.writable_layers());
                prepared.map_err(|errno| system_error("prepare the directory of writable layers", errno.into()))?;
            }
            let groups = PodCgroups::open(privileges, layout.clone())?;
            groups.create(&layout.shims_cgroup(), Limits::default(), "create the cgroup of the shims").await?;
            let images_dir = layout.images();
            let code_dir = layout.compiled();
            let sharing = config.code_sharing;
            let images = ImageStore::open(&images_dir, &code_dir, &config.exe, config.registry, privileges, sharing)
                .map_err(|error| system_error("open the image store", io::Error::other(error_chain(&error))))?
                .with_compile_limits(config.compile_limits)
                .allowing_sources(config.spin_source_ranges)
                .requiring_signatures(config.signatures);
            let cgroup = layout.shims_cgroup();
            let LocalConfig { exe, ephemeral, default_ulimits, .. } = config;
            let zygote_config = zygote::ZygoteConfig { exe, privileges, cgroup, ephemeral };
            let (zygote, zygote_task) = zygote::Zygote::start(zygote_config)
                .await
                .map_err(|error| system_error("start the zygote", io::Error::other(error_chain(&error))))?;
            let (events, receiver) = mpsc::channel(EVENT_QUEUE);
            let state = Mutex::new(state::State::default());
            let images = Arc::new(images);
            let inner = Arc::new(Inner {
                privileges,
                protocol,
                default_ulimits,
                layout,
                groups,
                images,
                zygote,
                state,
                worker_creation: tokio::sync::Mutex::default(),
                usage_cache: tokio::sync::Mutex::default(),
                events,
            });
            if privileges == Privileges::Rootless && !inner.groups.is_usable() {
                crate::processes::kill_orphans();
            }
            restore::restore_pods(&inner).await?;
            resources::update_qos_weights(&inner).await?;
            let compile_task = tokio::spawn(Arc::clone(&inner.images).refresh_compiled_code());
            Ok(Arc::new(LocalRuntime { inner, receiver: Mutex::new(Some(receiver)), zygote_task, compile_task }))
        })
    }

    /// Repositories of the built-in registry, in the node's image store.
    pub fn repositories(&self) -> &Arc<registry_client::RepositoryStore> {
        self.inner.images.repositories()
    }
}

impl Drop for LocalRuntime {
    fn drop(&mut self) {
        self.zygote_task.abort();
        self.compile_task.abort();
        self.inner.state().sandboxes.values().filter_map(|entry| entry.watcher.as_ref()).for_each(JoinHandle::abort);
    }
}

impl Inner {
    fn state(&self) -> MutexGuard<'_, state::State> {
        // Each change of the state is one statement, so a panic in another thread leaves it consistent.
        self.state.lock()
    }

    fn group(&self, path: &str) -> Result<Cgroup> {
        self.groups.cgroup(path)
    }

    /// Returns the address of a sandbox's shim.
    fn shim_address(&self, id: &SandboxId) -> shim_client::ShimAddress {
        let version = self.state().sandboxes.get(id).map_or(self.protocol.newest, |entry| entry.record.protocol);
        shim_client::ShimAddress { pod: self.layout.pod(id), version }
    }
}

/// Returns an error of the operating system.
fn system_error(attempt: impl Into<String>, cause: io::Error) -> RuntimeError {
    RuntimeError::System { attempt: attempt.into(), cause }
}

pub(crate) fn cgroup_error(attempt: &str, error: &crate::cgroup::CgroupError) -> RuntimeError {
    system_error(attempt, io::Error::other(error_chain(error)))
}

/// Runs work that may block, such as file access, on a thread for it.
pub(crate) async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let joined = tokio::task::spawn_blocking(work).await;
    joined.map_err(|error| system_error("run a blocking task", io::Error::other(error)))?
}

#[async_trait]
impl Runtime for LocalRuntime {
    fn version(&self) -> String {
        concat!("bireme://", env!("CARGO_PKG_VERSION")).to_owned()
    }

    async fn image_status(&self, reference: &str, kind: Option<SandboxKind>) -> Result<Option<Image>> {
        let images = &self.inner.images;
        // An image that lacks a required signature counts as absent, so that the caller pulls it, which verifies it.
        let found = images.find_intact(reference, kind).await.filter(|stored| images.check_signature(stored).is_ok());
        Ok(found.map(|stored| stored.image.clone()))
    }

    async fn image_files(&self, image: &str) -> Result<ImageFiles> {
        self.inner.images.files(image).ok_or_else(|| RuntimeError::NotFound(format!("image {image}")))
    }

    async fn populate_volume(&self, image: &str, volume: Mount) -> Result<()> {
        let ImageFiles::Layers(mut layers) = self.image_files(image).await? else { return Ok(()) };
        layers.reverse();

        let attempt = format!("copy {} from the image to its volume", volume.container.display());
        let mount_point = self.inner.layout.image_mount_point();
        let populated = tokio::task::spawn_blocking(move || {
            std::fs::create_dir_all(&mount_point)?;
            crate::linux::populate_volume(&layers, &mount_point, &volume.container, &volume.host)
        });
        populated.await.map_err(io::Error::other).flatten().map_err(|cause| system_error(attempt, cause))
    }

    async fn pull_image(
        &self,
        reference: &str,
        kind: Option<SandboxKind>,
        credentials: Option<Credentials>,
        progress: Option<mpsc::Sender<PullProgress>>,
    ) -> Result<Image> {
        let pulled =
            self.inner.images.pull(reference, kind, credentials.as_ref(), progress.map(forward_progress)).await;
        match pulled {
            Ok(stored) => Ok(stored.image.clone()),
            Err(error) => Err(RuntimeError::Image { reason: error.reason(), message: error_chain(&error) }),
        }
    }

    async fn compilation_awaited(&self, image: &str) {
        self.inner.images.compilation_awaited(image).await;
    }

    async fn remove_unused_images(&self, used: &[String]) -> Result<u64> {
        resources::remove_unused_images(&self.inner, used).await
    }

    fn protected_images(&self) -> Vec<String> {
        self.inner.images.protected_images()
    }

    fn unimplemented_imports(&self, image: &Image) -> Vec<String> {
        image.imports.iter().filter(|name| wasm::is_stubbed(name)).cloned().collect()
    }

    fn repo_digest(&self, reference: &str, image: &Image) -> Option<String> {
        self.inner.images.repo_digest(reference, image)
    }

    fn image_lineage(&self, image: &Image) -> ImageLineage {
        self.inner.images.lineage(&image.id)
    }

    fn is_built(&self, reference: &str) -> bool {
        self.inner.images.is_built(reference)
    }

    fn must_pull(&self, reference: &str) -> bool {
        self.inner.images.must_pull(reference)
    }

    fn exceeds_grants(&self, id: &ContainerId, current: &runtime_contract::Grants) -> bool {
        self.inner.state().container(id).is_some_and(|entry| match &entry.record.plan.sandbox {
            crate::protocol::PlannedSandbox::Wasm(wasm) => wasm.config.grants.exceed(current, wasm.spin.is_some()),
            crate::protocol::PlannedSandbox::Linux(_) => false,
        })
    }

    async fn list_images(&self) -> Result<Vec<Image>> {
        Ok(self.inner.images.list().iter().map(|stored| stored.image.clone()).collect())
    }

    async fn create_network_namespace(&self, id: &SandboxId, ids: Option<IdMappings>) -> Result<OwnedFd> {
        sandboxes::create_network_namespace(&self.inner, id, ids).await
    }

    async fn run_pod_sandbox(&self, config: SandboxConfig) -> Result<()> {
        sandboxes::run(&self.inner, config).await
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
        Ok(self.inner.state().unmanaged.clone().into_iter().collect())
    }

    async fn create_container(&self, config: ContainerConfig) -> Result<ContainerId> {
        containers::create(&self.inner, config).await
    }

    async fn start_container(&self, id: &ContainerId) -> Result<Option<LinuxUser>> {
        containers::start(&self.inner, id).await
    }

    fn container_state(&self, id: &ContainerId) -> Option<ContainerState> {
        self.inner.state().container(id).map(|entry| entry.state.clone())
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

    async fn list_sandbox_containers(&self, id: &SandboxId) -> Result<Vec<Container>> {
        Ok(self.inner.state().list_sandbox_containers(id))
    }

    async fn inspect_containers(&self) -> Result<Vec<ContainerDetails>> {
        Ok(self.inner.state().inspect_containers())
    }

    async fn set_paused(&self, id: &ContainerId, is_paused: bool) -> Result<()> {
        freeze::set_paused(self, id, is_paused).await
    }

    fn features(&self) -> RuntimeFeatures {
        RuntimeFeatures {
            wasm: true,
            user_namespaces: self.inner.privileges != Privileges::Rootless,
            recursive_read_only: true,
            strict_groups: true,
            limits: self.inner.groups.is_usable(),
        }
    }

    fn supports_default_apparmor(&self) -> bool {
        crate::linux::can_load_default_profile()
    }

    async fn reopen_log(&self, id: &ContainerId) -> Result<()> {
        containers::reopen_log(&self.inner, id).await
    }

    async fn exec_sync(&self, id: &ContainerId, command: &[String], timeout_ms: u64) -> Result<ExecOutcome> {
        exec::exec_sync(&self.inner, id, command, timeout_ms).await
    }

    async fn exec(&self, id: &ContainerId, command: &[String], options: StreamOptions) -> Result<Session> {
        exec::exec(&self.inner, id, command, options, None).await
    }

    async fn attach(&self, id: &ContainerId, options: StreamOptions) -> Result<Session> {
        attach::attach(&self.inner, id, options).await
    }

    async fn port_forward(&self, id: &SandboxId, port: u16) -> Result<Box<dyn Duplex>> {
        port_forward::connect(&self.inner, id, port).await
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

    async fn cpu_times(&self) -> Vec<(SandboxId, u64)> {
        resources::cpu_times(&self.inner).await
    }

    async fn cgroup_details(&self) -> NodeCgroups {
        resources::cgroup_details(&self.inner).await
    }

    async fn wasm_metrics(&self, id: &ContainerId) -> Result<WasmMetrics> {
        resources::wasm_figures(&self.inner, id).await
    }

    async fn wasm_accesses(&self, id: &ContainerId) -> Result<Option<wasm::AccessRecord>> {
        resources::wasm_accesses(&self.inner, id).await
    }

    fn events(&self) -> mpsc::Receiver<RuntimeEvent> {
        let receiver = self.receiver.lock().take();
        // A second caller gets a closed queue.
        receiver.unwrap_or_else(|| mpsc::channel(1).1)
    }

    fn changes(&self) -> Result<signal::Receiver<u64>> {
        Ok(self.inner.state().changes.subscribe())
    }
}

/// Converts progress to the contract's type and forwards it.
fn forward_progress(listener: mpsc::Sender<PullProgress>) -> mpsc::Sender<registry_client::Progress> {
    let (sender, mut receiver) = mpsc::channel::<registry_client::Progress>(1);
    tokio::spawn(async move {
        while let Some(registry_client::Progress { done, total }) = receiver.recv().await {
            if listener.send(PullProgress { done, total }).await.is_err() {
                return;
            }
        }
    });
    sender
}
