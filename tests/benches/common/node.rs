//! The runtime with one pod, without an API server and an agent.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use runtime::config::LocalConfig;
use runtime::local::LocalRuntime;
use runtime::protocol::Versions;
use runtime_contract::{
    ContainerConfig, ContainerId, Limits, LogLimits, QosClass, Runtime, RuntimeEvent, SandboxConfig, SandboxId,
    SandboxOwner, Security, WasmConfig,
};
use tokio::sync::mpsc;

/// The runtime with one pod.
pub(crate) struct Node {
    config: LocalConfig,
    pub(crate) runtime: Arc<LocalRuntime>,
    events: mpsc::Receiver<RuntimeEvent>,
    pub(crate) image: String,
    pub(crate) shim: u32,
}

impl Node {
    pub(crate) async fn start(folder: &Path, image: &str) -> anyhow::Result<Self> {
        let config = LocalConfig {
            privileges: runtime_contract::privileges::Privileges::Root,
            state: folder.join("state"),
            run: folder.join("run"),
            cgroup_root: format!("bireme-bench-{}", std::process::id()),
            exe: std::env::current_exe()?,
            ephemeral: None,
            registry: registry_client::ClientConfig::default(),
            signatures: registry_client::signature::SignaturePolicy::default(),
            code_sharing: None,
            compile_limits: runtime::config::CompileLimits::default(),
            spin_source_ranges: runtime::images::SourceRanges::default(),
            default_ulimits: Vec::new(),
            protocol: Versions::default(),
        };
        let runtime = LocalRuntime::open(config.clone()).await?;
        let image = runtime.pull_image(image, None, None, None).await?.id;
        runtime.run_pod_sandbox(sandbox(folder)).await?;
        let shim = runtime.list_pod_sandboxes().await?.first().context("the pod has no shim")?.shim;
        let events = runtime.events();
        Ok(Self { config, runtime, events, image, shim })
    }

    /// Waits for the end of a container.
    pub(crate) async fn ended(&mut self, id: &ContainerId) -> anyhow::Result<()> {
        loop {
            match self.events.recv().await.context("the runtime's events have ended")? {
                RuntimeEvent::Exited(container) if container.id == *id => return Ok(()),
                RuntimeEvent::SandboxLost(_) => anyhow::bail!("the pod's shim died"),
                RuntimeEvent::Exited(_) | RuntimeEvent::LogLoss { .. } => {}
            }
        }
    }

    /// Stops the runtime and removes its containers.
    pub(crate) fn end(self) -> anyhow::Result<()> {
        drop(self.runtime);
        runtime::cleanup::cleanup(&self.config).context("cannot clean up after the containers")?;
        Ok(())
    }
}

fn sandbox(folder: &Path) -> SandboxConfig {
    SandboxConfig {
        id: SandboxId("bench".into()),
        namespace: "default".to_owned(),
        name: "bench".to_owned(),
        hostname: "bench".to_owned(),
        netns: None,
        addresses: Vec::new(),
        limits: Limits::default(),
        log_dir: folder.join("logs"),
        resolv_conf: String::new(),
        hosts: String::new(),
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

/// Configuration of a container that runs `/bin/busybox true`.
pub(crate) fn container(image: &str, attempt: u32) -> ContainerConfig {
    ContainerConfig {
        sandbox: SandboxId("bench".into()),
        name: "main".to_owned(),
        attempt,
        image: image.to_owned(),
        repo_digest: None,
        kind: None,
        command: vec!["/bin/busybox".to_owned(), "true".to_owned()],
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
