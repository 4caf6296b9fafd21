//! A node for tests: directories, a cgroup, a registry with images, and a runtime.

use std::collections::BTreeMap;
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use registry_client::image_builder::{ImageFile, linux_image, wasm_artifact};
use registry_client::manifest::{ImageConfig, Manifest, ProcessConfig};
use registry_client::serve::{Registry, RegistryConfig, Rights};
use registry_client::{BlobStore, ClientConfig, Digest, RepositoryStore};
use runtime::config::LocalConfig;
use runtime::local::LocalRuntime;
use runtime::protocol::Versions;
use runtime_contract::{
    Container, ContainerConfig, ContainerId, ContainerState, Exit, Limits, LogLimits, QosClass, Runtime, RuntimeEvent,
    SandboxConfig, SandboxId, SandboxKind, SandboxOwner, Security, WasmConfig,
};
use tokio::sync::mpsc;

/// Timeout of all waits; a loaded machine is slow.
pub(crate) const TIMEOUT: Duration = Duration::from_millis(TIMEOUT_MS);
/// The same for calls of the runtime that must not time out.
pub(crate) const TIMEOUT_MS: u64 = 120_000;

/// A shell command that returns after [`Node::release`].
pub(crate) const AWAIT_RELEASE: &str = "until /bin/busybox test -e /go; do /bin/busybox sleep 0.02; done";

static NODE_COUNT: AtomicU32 = AtomicU32::new(0);

/// A node that is cleaned up when it is dropped, also after a panic.
pub(crate) struct Node {
    pub(crate) config: LocalConfig,
    pub(crate) runtime: Arc<LocalRuntime>,
    pub(crate) events: mpsc::Receiver<RuntimeEvent>,
    /// Content of the registry.
    pub(crate) blobs: Arc<BlobStore>,
    pub(crate) repositories: Arc<RepositoryStore>,
    registry: Registry,
    _cleanup: Cleanup,
    _dir: tempfile::TempDir,
}

/// Cleans up when it is dropped. It is a field after the runtime, so that the agent has ended before.
struct Cleanup(LocalConfig);

impl Drop for Cleanup {
    fn drop(&mut self) {
        if let Err(error) = runtime::cleanup::cleanup(&self.0) {
            println!("cannot clean up: {error}");
        }
    }
}

impl Node {
    pub(crate) async fn start() -> Node {
        Node::with_parent(None).await
    }

    pub(crate) async fn with_parent(ephemeral: Option<Arc<std::os::fd::OwnedFd>>) -> Node {
        let dir = tempfile::Builder::new().prefix("bireme-runtime-").tempdir().unwrap();
        let (registry, blobs, repositories) = registry(&dir.path().join("registry")).await;
        let number = NODE_COUNT.fetch_add(1, Ordering::Relaxed);
        let config = LocalConfig {
            privileges: runtime_contract::privileges::Privileges::Root,
            state: dir.path().join("state"),
            run: dir.path().join("run"),
            cgroup_root: format!("bireme-check-{}-{number}", std::process::id()),
            exe: std::env::current_exe().unwrap(),
            ephemeral,
            registry: ClientConfig::default(),
            signatures: registry_client::signature::SignaturePolicy::default(),
            code_sharing: None,
            compile_limits: runtime::config::CompileLimits::default(),
            spin_source_ranges: runtime::images::SourceRanges::default(),
            default_ulimits: Vec::new(),
            protocol: Versions::default(),
        };
        let runtime = LocalRuntime::open(config.clone()).await.unwrap();
        let events = runtime.events();
        let cleanup = Cleanup(config.clone());
        Node { config, runtime, events, blobs, repositories, registry, _cleanup: cleanup, _dir: dir }
    }

    /// Restarts the runtime, as a restart of the agent does.
    pub(crate) async fn restart(&mut self, meanwhile: impl Future<Output = ()>) {
        let (sender, closed) = mpsc::channel(1);
        drop(sender);
        drop(std::mem::replace(&mut self.events, closed));
        let placeholder = LocalRuntime::open(self.placeholder_config()).await.unwrap();
        drop(std::mem::replace(&mut self.runtime, placeholder));
        meanwhile.await;
        self.runtime = LocalRuntime::open(self.config.clone()).await.unwrap();
        self.events = self.runtime.events();
        runtime::cleanup::cleanup(&self.placeholder_config()).unwrap();
    }

    fn placeholder_config(&self) -> LocalConfig {
        let mut config = self.config.clone();
        config.state = config.state.with_file_name("placeholder-state");
        config.run = config.run.with_file_name("placeholder-run");
        config.cgroup_root.push_str("-placeholder");
        config
    }

    /// Pulls an image of the registry; returns its id.
    pub(crate) async fn pull(&self, name: &str) -> String {
        self.try_pull(name).await.unwrap()
    }

    pub(crate) async fn try_pull(&self, name: &str) -> Result<String, String> {
        let reference = format!("{}/{name}:1", self.registry.address());
        self.runtime
            .pull_image(&reference, None, None, None)
            .await
            .map(|image| image.id)
            .map_err(|error| error.to_string())
    }

    pub(crate) fn sandbox_config(&self, uid: &str) -> SandboxConfig {
        SandboxConfig {
            id: SandboxId(uid.into()),
            namespace: "default".to_owned(),
            name: uid.to_owned(),
            hostname: "pod-host".to_owned(),
            netns: None,
            addresses: Vec::new(),
            limits: Limits::default(),
            log_dir: self.logs().join(uid),
            resolv_conf: "nameserver 192.0.2.1\n".to_owned(),
            hosts: "127.0.0.1 localhost\n192.0.2.2 pod-host\n".to_owned(),
            sysctls: BTreeMap::new(),
            share_processes: false,
            host_pid: false,
            host_ipc: false,
            user_namespace: false,
            dense: false,
            handler: String::new(),
            qos: QosClass::Guaranteed,
            owner: SandboxOwner::Agent,
        }
    }

    pub(crate) fn logs(&self) -> PathBuf {
        self.config.run.with_file_name("logs")
    }

    pub(crate) async fn run_sandbox(&self, uid: &str) {
        self.runtime.run_pod_sandbox(self.sandbox_config(uid)).await.unwrap();
    }

    /// Creates a container and starts it.
    pub(crate) async fn start_container(&self, config: ContainerConfig) -> ContainerId {
        let id = self.runtime.create_container(config).await.unwrap();
        self.runtime.start_container(&id).await.unwrap();
        id
    }

    pub(crate) async fn container(&self, id: &ContainerId) -> Container {
        self.runtime.list_containers().await.unwrap().into_iter().find(|container| container.id == *id).unwrap()
    }

    /// Lets a container continue after [`AWAIT_RELEASE`], and checks that `exec_sync` works in it.
    pub(crate) async fn release(&self, id: &ContainerId) {
        let run = async |command: &str| {
            let command = ["/bin/busybox", command, "/go"].map(str::to_owned);
            self.runtime.exec_sync(id, &command, TIMEOUT_MS).await.unwrap().code
        };
        assert_eq!(run("echo").await, 0);

        // The container may exit before this command has, which kills the command.
        let code = run("touch").await;
        assert!(matches!(code, 0 | 137), "touch ended with {code}");
    }

    /// Waits for a container's exit event; returns the exit.
    pub(crate) async fn wait_for_exit(&mut self, id: &ContainerId) -> Exit {
        loop {
            let event =
                tokio::time::timeout(TIMEOUT, self.events.recv()).await.expect("an event").expect("an open queue");
            if let RuntimeEvent::Exited(container) = event
                && container.id == *id
            {
                let ContainerState::Exited(exit) = container.state else { panic!("an ended container") };
                // The user is known even if the container was short.
                let ran = exit.started_at != 0 && container.kind == SandboxKind::Linux;
                assert!(!ran || container.user.is_some(), "the user of {} is missing", container.name);
                return exit;
            }
        }
    }

    pub(crate) async fn wait_for_lost_sandbox(&mut self) -> SandboxId {
        loop {
            let event =
                tokio::time::timeout(TIMEOUT, self.events.recv()).await.expect("an event").expect("an open queue");
            if let RuntimeEvent::SandboxLost(id) = event {
                return id;
            }
        }
    }

    /// Returns a container's log without timestamps, one entry per line.
    pub(crate) async fn read_log(&self, id: &ContainerId) -> String {
        let text = std::fs::read_to_string(self.container(id).await.log_path).unwrap();
        text.split_terminator('\n').map(|line| line.split_once(' ').expect("a time").1.to_owned() + "\n").collect()
    }

    /// Waits until a container's log contains a text.
    pub(crate) async fn wait_for_log(&self, id: &ContainerId, text: &str) {
        let path = self.container(id).await.log_path;
        let contains_text = || std::fs::read_to_string(&path).is_ok_and(|log| log.contains(text));
        wait_until(&format!("{text:?} in {}", path.display()), contains_text).await;
    }

    pub(crate) async fn pid(&self, id: &ContainerId) -> u32 {
        match self.container(id).await.state {
            ContainerState::Running { pid, .. } => pid,
            other => panic!("a running container, not {other:?}"),
        }
    }
}

/// Waits for a condition.
pub(crate) async fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !holds() {
        assert!(Instant::now() < deadline, "no {what} within {TIMEOUT:?}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Whether a process runs. Zombies do not.
pub(crate) fn is_running(pid: u32) -> bool {
    let Ok(stat) = std::fs::read_to_string(format!("/proc/{pid}/stat")) else { return false };
    let state = stat.rsplit_once(") ").and_then(|(_, rest)| rest.chars().next());
    !matches!(state, Some('Z' | 'X') | None)
}

/// Returns the configuration of a container that runs a shell script.
pub(crate) fn shell_config(sandbox: &str, image: &str, script: &str) -> ContainerConfig {
    let command = ["/bin/busybox", "sh", "-c", script].map(str::to_owned).to_vec();
    ContainerConfig { command, ..default_config(sandbox, image) }
}

/// Returns the configuration of a container that runs its image's command.
pub(crate) fn default_config(sandbox: &str, image: &str) -> ContainerConfig {
    ContainerConfig {
        sandbox: SandboxId(sandbox.into()),
        name: "app".to_owned(),
        attempt: 0,
        image: image.to_owned(),
        repo_digest: None,
        kind: None,
        command: Vec::new(),
        args: Vec::new(),
        working_dir: None,
        env: Vec::new(),
        mounts: Vec::new(),
        limits: Limits::default(),
        log: LogLimits::default(),
        security: Security::default(),
        oom_score_adj: 0,
        stdin: false,
        stdin_once: false,
        tty: false,
        termination_message_path: "/dev/termination-log".to_owned(),
        stop_signal: None,
        processes_of: None,
        devices: runtime_contract::ContainerDevices::default(),
        wasm: WasmConfig::default(),
        client: None,
    }
}

/// Builds an image with these layers, the lowest first.
pub(crate) fn layered_image(blobs: &BlobStore, layers: &[&[ImageFile]], process: &ProcessConfig) -> Digest {
    fn read<T: serde::de::DeserializeOwned>(blobs: &BlobStore, digest: &Digest) -> T {
        serde_json::from_slice(&blobs.read(digest).unwrap()).unwrap()
    }
    let images = layers.iter().map(|files| linux_image(blobs, files, process.clone()).unwrap());
    let manifest = images.map(|digest| read::<Manifest>(blobs, &digest)).reduce(|mut below, above| {
        let mut config: ImageConfig = read(blobs, &below.config.digest);
        config.rootfs.diff_ids.extend(read::<ImageConfig>(blobs, &above.config.digest).rootfs.diff_ids);
        let config = serde_json::to_vec(&config).unwrap();
        below.config.digest = blobs.put(&config).unwrap();
        below.config.size = config.len() as u64;
        below.layers.extend(above.layers);
        below
    });
    blobs.put(&serde_json::to_vec(&manifest.unwrap()).unwrap()).unwrap()
}

async fn registry(dir: &std::path::Path) -> (Registry, Arc<BlobStore>, Arc<RepositoryStore>) {
    let blobs = Arc::new(BlobStore::open(&dir.join("blobs")).unwrap());
    let repositories = Arc::new(RepositoryStore::open(&dir.join("repositories"), Arc::clone(&blobs)).unwrap());
    let busybox =
        ImageFile { path: "bin/busybox".to_owned(), mode: 0o755, content: std::fs::read("/bin/busybox").unwrap() };
    let process = ProcessConfig {
        env: Some(vec!["FROM=image".to_owned()]),
        entrypoint: Some(vec!["/bin/busybox".to_owned(), "true".to_owned()]),
        ..ProcessConfig::default()
    };
    repositories.publish("busybox", "1", &linux_image(&blobs, &[busybox], process).unwrap()).unwrap();
    let fixtures = PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../../samples/fixtures"));
    let publish = |name: &str, wasm: &[u8]| {
        repositories.publish(name, "1", &wasm_artifact(&blobs, wasm, None).unwrap()).unwrap();
    };
    for name in ["hello-cli", "hello-module", "trap", "needs-import", "http-cases", "spin"] {
        publish(name, &std::fs::read(fixtures.join(format!("{name}.wasm"))).unwrap());
    }
    let file = |path: &str, content: &[u8]| ImageFile { path: path.into(), mode: 0o644, content: content.into() };
    let program = std::fs::read(fixtures.join("hello-cli.wasm")).unwrap();
    let below = [
        file("app.wasm", &program),
        file("greeting.txt", b"lower"),
        file("gone.txt", b"lower"),
        file("etc/app/default.yaml", b"lower"),
    ];
    let above = [file("greeting.txt", b"upper"), file(".wh.gone.txt", b"")];
    let process = ProcessConfig {
        entrypoint: Some(vec!["/app.wasm".to_owned()]),
        working_dir: Some("/srv".to_owned()),
        volumes: [("/var/state".into(), serde_json::json!({}))].into(),
        ..ProcessConfig::default()
    };
    repositories.publish("wasm-files", "1", &layered_image(&blobs, &[&below, &above], &process)).unwrap();
    let unlinkable = r#"(module (import "env" "log" (func)) (func (export "_start")) (memory (export "memory") 1))"#;
    publish("unlinkable", &wat::parse_str(unlinkable).unwrap());
    let library = r#"(module (func (export "answer") (result i32) (i32.const 42)))"#;
    publish("library", &wat::parse_str(library).unwrap());
    publish("native", &std::fs::read("/bin/busybox").unwrap());
    let config = RegistryConfig::plain("127.0.0.1:0".parse().unwrap(), Rights::Pull);
    (Registry::start(config, Arc::clone(&repositories)).await.unwrap(), blobs, repositories)
}
