//! A fake at the outermost boundary: a runtime that starts nothing.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::{Mutex, MutexGuard};
use runtime_contract::{
    Container, ContainerConfig, ContainerId, ContainerState, ContainerUsage, Credentials, DiskUsage, Duplex,
    ExecOutcome, Exit, IdMappings, Image, ImageFiles, ImageService, Limits, LinuxUser, PodUsage, PullProgress, Result,
    Runtime, RuntimeError, RuntimeEvent, SANDBOX_OUTDATED, Sandbox, SandboxConfig, SandboxId, SandboxKind, Session,
    StreamOptions, Usage, WasmMetrics,
};
use tokio::sync::mpsc;

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

/// A runtime that starts nothing. Images named `…/missing` cannot be pulled.
#[derive(Debug)]
pub(crate) struct FakeRuntime {
    sandboxes: Mutex<BTreeMap<SandboxId, Sandbox>>,
    containers: Mutex<BTreeMap<ContainerId, Container>>,
    pub(crate) configs: Mutex<Vec<ContainerConfig>>,
    events: mpsc::Sender<RuntimeEvent>,
    receiver: Mutex<Option<mpsc::Receiver<RuntimeEvent>>>,
    /// Memory usage of every pod and every container, in bytes.
    pub(crate) memory: Mutex<u64>,
    /// CPU time of every pod and every container, in nanoseconds.
    pub(crate) cpu_nanos: Mutex<u64>,
    /// Whether Wasm containers are refused until the next sandbox is created.
    pub(crate) outdated: Mutex<bool>,
    /// Every call that changed something, in order.
    pub(crate) calls: Mutex<Vec<String>>,
}

impl FakeRuntime {
    pub(crate) fn new() -> Arc<Self> {
        let (events, receiver) = mpsc::channel(64);
        Arc::new(Self {
            sandboxes: Mutex::default(),
            containers: Mutex::default(),
            configs: Mutex::default(),
            events,
            receiver: Mutex::new(Some(receiver)),
            memory: Mutex::default(),
            cpu_nanos: Mutex::default(),
            outdated: Mutex::default(),
            calls: Mutex::default(),
        })
    }

    fn call(&self, call: impl Into<String>) {
        lock(&self.calls).push(call.into());
    }

    /// Ends the running container of this name.
    pub(crate) async fn end(&self, name: &str, code: i32) {
        let ended = {
            let mut containers = lock(&self.containers);
            let running = containers
                .values_mut()
                .find(|c| c.name == name && matches!(c.state, ContainerState::Running { .. }))
                .expect("a running container of this name");
            exit(running, code);
            running.clone()
        };
        self.events.send(RuntimeEvent::Exited(Box::new(ended))).await.expect("the agent listens");
    }
}

fn exit(container: &mut Container, code: i32) {
    container.state = ContainerState::Exited(Exit {
        started_at: 1_000_000_000,
        finished_at: node_client::time::to_nanoseconds(seam::Seam::real().now()),
        code,
        signal: None,
        oom_killed: false,
        message: String::new(),
        reason: if code == 0 { "Completed" } else { "Error" }.to_owned(),
    });
}

pub(crate) fn image(reference: &str) -> Image {
    let kind = if reference.contains("wasm") { SandboxKind::Wasm } else { SandboxKind::Linux };
    Image {
        id: format!("{reference}@sha256:0"),
        reference: reference.to_owned(),
        kind,
        size: 10,
        user: None,
        imports: reference.ends_with("-filter").then(|| "wasi:http/handler@0.3.0".to_owned()).into_iter().collect(),
        exports: Vec::new(),
        uses_stores: false,
    }
}

impl ImageService for FakeRuntime {}

#[async_trait]
impl Runtime for FakeRuntime {
    fn version(&self) -> String {
        "bireme://fake".to_owned()
    }
    async fn image_status(&self, _: &str, _: Option<SandboxKind>) -> Result<Option<Image>> {
        Ok(None)
    }
    async fn image_files(&self, image: &str) -> Result<ImageFiles> {
        Err(RuntimeError::NotFound(image.to_owned()))
    }
    async fn pull_image(
        &self,
        reference: &str,
        _: Option<SandboxKind>,
        _: Option<Credentials>,
        _: Option<mpsc::Sender<PullProgress>>,
    ) -> Result<Image> {
        if reference.ends_with("/missing") {
            return Err(RuntimeError::Image { reason: "ErrImagePull", message: "manifest unknown".to_owned() });
        }
        Ok(image(reference))
    }
    async fn remove_unused_images(&self, _: &[String]) -> Result<u64> {
        Ok(0)
    }
    async fn list_images(&self) -> Result<Vec<Image>> {
        Ok(Vec::new())
    }
    async fn create_network_namespace(&self, id: &SandboxId, _: Option<IdMappings>) -> Result<OwnedFd> {
        Err(RuntimeError::Unsupported(format!("make a network for {}", id.0)))
    }
    async fn run_pod_sandbox(&self, config: SandboxConfig) -> Result<()> {
        self.call("run sandbox");
        *lock(&self.outdated) = false;
        let sandbox = Sandbox { config: config.clone(), ready: true, created_at: 0, shim: 1 };
        lock(&self.sandboxes).insert(config.id, sandbox);
        Ok(())
    }
    async fn stop_pod_sandbox(&self, id: &SandboxId) -> Result<()> {
        self.call("stop sandbox");
        if let Some(sandbox) = lock(&self.sandboxes).get_mut(id) {
            sandbox.ready = false;
        }
        Ok(())
    }
    async fn remove_pod_sandbox(&self, id: &SandboxId) -> Result<()> {
        self.call("remove sandbox");
        lock(&self.sandboxes).remove(id);
        lock(&self.containers).retain(|_, container| container.sandbox != *id);
        Ok(())
    }
    async fn list_pod_sandboxes(&self) -> Result<Vec<Sandbox>> {
        Ok(lock(&self.sandboxes).values().cloned().collect())
    }
    async fn create_container(&self, config: ContainerConfig) -> Result<ContainerId> {
        if *lock(&self.outdated) && config.image.contains("wasm") {
            return Err(RuntimeError::Start { reason: SANDBOX_OUTDATED, message: "another engine".to_owned() });
        }
        self.call(format!("create {}#{}", config.name, config.attempt));
        let id = ContainerId(format!("{}-{}-{}", config.sandbox.0, config.name, config.attempt).into());
        let container = Container {
            id: id.clone(),
            sandbox: config.sandbox.clone(),
            name: config.name.clone(),
            attempt: config.attempt,
            image: config.image.clone(),
            repo_digest: config.repo_digest.clone(),
            kind: SandboxKind::Linux,
            state: ContainerState::Created,
            user: None,
            log_path: PathBuf::from("/nonexistent"),
        };
        lock(&self.containers).insert(id.clone(), container);
        lock(&self.configs).push(config);
        Ok(id)
    }
    async fn start_container(&self, id: &ContainerId) -> Result<Option<LinuxUser>> {
        let mut containers = lock(&self.containers);
        let container = containers.get_mut(id).ok_or_else(|| RuntimeError::NotFound(id.0.to_string()))?;
        container.state = ContainerState::Running { started_at: 1_000_000_000, pid: 7 };
        Ok(container.user.clone())
    }
    fn container_state(&self, id: &ContainerId) -> Option<ContainerState> {
        lock(&self.containers).get(id).map(|container| container.state.clone())
    }
    async fn stop_container(&self, id: &ContainerId, _: u64) -> Result<()> {
        self.call(format!("stop {}", id.0.rsplit('-').nth(1).unwrap_or_default()));
        if let Some(container) = lock(&self.containers).get_mut(id) {
            exit(container, 0);
        }
        Ok(())
    }
    async fn remove_container(&self, id: &ContainerId) -> Result<()> {
        self.call("remove container");
        lock(&self.containers).remove(id);
        Ok(())
    }
    async fn list_containers(&self) -> Result<Vec<Container>> {
        Ok(lock(&self.containers).values().cloned().collect())
    }
    /// `false` fails, `missing` cannot be run, `hang` never ends, everything else succeeds.
    async fn exec_sync(&self, id: &ContainerId, command: &[String], _: u64) -> Result<ExecOutcome> {
        let name = id.0.rsplit('-').nth(1).unwrap_or_default();
        self.call(format!("exec {name} {}", command.join(" ")));
        match command.first().map(String::as_str) {
            Some("missing") => Err(RuntimeError::Unsupported("run a command that is missing".to_owned())),
            Some("hang") => std::future::pending().await,
            Some("false") => Ok(ExecOutcome { code: 1, output: b"not well".to_vec() }),
            _ => Ok(ExecOutcome { code: 0, output: Vec::new() }),
        }
    }
    async fn exec(&self, id: &ContainerId, _: &[String], _: StreamOptions) -> Result<Session> {
        Err(RuntimeError::NotFound(id.0.to_string()))
    }
    async fn attach(&self, id: &ContainerId, _: StreamOptions) -> Result<Session> {
        Err(RuntimeError::NotFound(id.0.to_string()))
    }
    async fn port_forward(&self, id: &SandboxId, _: u16) -> Result<Box<dyn Duplex>> {
        Err(RuntimeError::NotFound(id.0.to_string()))
    }
    async fn update_container(&self, id: &ContainerId, limits: Limits) -> Result<()> {
        let name = id.0.rsplit('-').nth(1).unwrap_or_default();
        self.call(format!("update {name} cpu {:?} memory {:?}", limits.cpu_limit_milli, limits.memory));
        Ok(())
    }
    async fn update_pod_sandbox(&self, id: &SandboxId, limits: Limits) -> Result<()> {
        if let Some(sandbox) = lock(&self.sandboxes).get_mut(id) {
            sandbox.config.limits = limits;
        }
        Ok(())
    }
    async fn limit_all_pods(&self, _: Limits) -> Result<()> {
        Ok(())
    }
    async fn disk_usage(&self, _: &ContainerId) -> Result<DiskUsage> {
        Ok(DiskUsage::default())
    }
    async fn usage(&self, id: &SandboxId) -> Result<PodUsage> {
        let (memory_working_set, cpu_nanos) = (*lock(&self.memory), *lock(&self.cpu_nanos));
        let usage = Usage { memory_working_set, cpu_nanos, ..Usage::default() };
        let containers = lock(&self.containers);
        let containers_of_pod = containers.values().filter(|container| container.sandbox == *id);
        let containers_of_pod = containers_of_pod.map(|container| ContainerUsage {
            io: Vec::new(),
            id: container.id.clone(),
            name: container.name.clone(),
            usage,
        });
        Ok(PodUsage { total: usage, containers: containers_of_pod.collect() })
    }
    async fn cpu_times(&self) -> Vec<(SandboxId, u64)> {
        let sandboxes = lock(&self.sandboxes);
        let ready = sandboxes.iter().filter(|(_, sandbox)| sandbox.ready);
        ready.map(|(id, _)| (id.clone(), *lock(&self.cpu_nanos))).collect()
    }
    async fn wasm_metrics(&self, id: &ContainerId) -> Result<WasmMetrics> {
        Err(RuntimeError::NotFound(id.0.to_string()))
    }
    fn events(&self) -> mpsc::Receiver<RuntimeEvent> {
        lock(&self.receiver).take().expect("events() is called once")
    }
}
