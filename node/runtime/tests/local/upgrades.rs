//! Tests of agents with shims of other releases: each shim has the protocol version of the agent that started it.

use runtime::protocol::{VERSION, Versions};
use runtime_contract::{Runtime, RuntimeError, SANDBOX_OUTDATED, SandboxConfig, SandboxId, SandboxOwner};

use crate::crashes::shim;
use crate::node::{AWAIT_RELEASE, Node, TIMEOUT_MS, default_config, is_running, shell_config, wait_until};

const NEXT: Versions = Versions { oldest: VERSION, newest: VERSION + 1 };

pub(crate) async fn shims_of_an_earlier_release_are_managed() {
    let mut node = Node::start().await;
    let image = node.pull("busybox").await;
    node.run_sandbox("old").await;
    let script_text = format!("{AWAIT_RELEASE}; echo went; exit 4");
    let running = node.start_container(shell_config("old", &image, &script_text)).await;
    let created = node.runtime.create_container(named("later", shell_config("old", &image, "exit 9"))).await.unwrap();
    let before = (shim(&node).await, node.pid(&running).await);

    node.config.protocol = NEXT;
    node.restart(async {}).await;
    assert_eq!((shim(&node).await, node.pid(&running).await), before);
    node.release(&running).await;
    assert_eq!(node.wait_for_exit(&running).await.code, 4);
    node.runtime.start_container(&created).await.unwrap();
    assert_eq!(node.wait_for_exit(&created).await.code, 9);
    // New limits rewrite the pod's record, which must keep the shim's version for the next agent.
    let old = SandboxId("old".into());
    node.runtime.update_pod_sandbox(&old, runtime_contract::Limits::default()).await.unwrap();
    node.restart(async {}).await;
    let waits =
        shell_config("old", &image, "trap 'exit 3' TERM; echo ready; while :; do /bin/busybox sleep 0.05; done");
    let again = node.start_container(named("again", waits)).await;
    node.wait_for_log(&again, "ready").await;
    node.runtime.stop_container(&again, TIMEOUT_MS).await.unwrap();
    assert_eq!(node.wait_for_exit(&again).await.code, 3);
    node.runtime.remove_pod_sandbox(&old).await.unwrap();
    wait_until("end of the old shim", || !is_running(before.0)).await;
}

pub(crate) async fn shims_of_a_newer_release_are_left_alone() {
    let mut node = Node::start().await;
    let image = node.pull("busybox").await;
    node.config.protocol = NEXT;
    node.restart(async {}).await;
    node.run_sandbox("new").await;
    let id = node.start_container(shell_config("new", &image, "echo begun; exec /bin/busybox sleep 1000")).await;
    node.wait_for_log(&id, "begun").await;
    let shim = shim(&node).await;
    let pid = node.pid(&id).await;

    node.config.protocol = Versions::default();
    node.restart(async {}).await;
    let reason =
        format!("its shim uses protocol version {}, and this release supports {VERSION} to {VERSION}", VERSION + 1);
    let new = SandboxId("new".into());
    assert_eq!(node.runtime.list_unmanaged_sandboxes().await.unwrap(), [(new.clone(), reason.clone())]);
    assert!(node.runtime.list_pod_sandboxes().await.unwrap().is_empty());
    let refused = node.runtime.run_pod_sandbox(node.sandbox_config("new")).await.unwrap_err();
    assert_eq!(refused.to_string(), reason);
    assert_eq!(node.runtime.remove_unused_images(&[]).await.unwrap(), 0, "its images are not known");
    assert!(node.config.state.join("containers").join(&*id.0).exists(), "its files stay");
    assert!(is_running(shim) && is_running(pid));

    // The newer release finds it unchanged.
    node.config.protocol = NEXT;
    node.restart(async {}).await;
    assert_eq!(node.pid(&id).await, pid);

    // Every release can remove the pod.
    node.config.protocol = Versions::default();
    node.restart(async {}).await;
    node.runtime.remove_pod_sandbox(&new).await.unwrap();
    assert!(node.runtime.list_unmanaged_sandboxes().await.unwrap().is_empty());
    wait_until("end of the pod", || !is_running(shim) && !is_running(pid)).await;
    assert!(!node.config.run.join("pods/new").exists() && !node.config.state.join("containers").join(&*id.0).exists());
    node.run_sandbox("new").await;
}

pub(crate) async fn a_pod_with_another_wasm_engine_gets_a_new_sandbox() {
    let mut node = Node::start().await;
    let (spin, hello, busybox) = (node.pull("spin").await, node.pull("hello-module").await, node.pull("busybox").await);
    node.run_sandbox("old").await;
    let running = node.start_container(default_config("old", &spin)).await;
    let pid = node.pid(&running).await;

    // Running containers stay, and Linux containers need no engine.
    assert_eq!(outdated_pods(&node), 0);
    restart_with_another_engine(&mut node).await;
    assert_eq!(outdated_pods(&node), 1);
    let linux = node.start_container(named("linux", shell_config("old", &busybox, "exit 4"))).await;
    assert_eq!(node.wait_for_exit(&linux).await.code, 4);
    assert_eq!(node.pid(&running).await, pid);

    let next = || named("next", default_config("old", &hello));
    let error = node.runtime.create_container(next()).await.unwrap_err();
    assert!(matches!(error, RuntimeError::Start { reason: SANDBOX_OUTDATED, .. }), "{error}");
    assert_eq!(node.pid(&running).await, pid, "the agent stops the containers");
    assert!(node.runtime.list_pod_sandboxes().await.unwrap()[0].ready);

    // The new sandbox is kept by the next agent.
    node.runtime.stop_pod_sandbox(&SandboxId("old".into())).await.unwrap();
    node.runtime.remove_pod_sandbox(&SandboxId("old".into())).await.unwrap();
    node.run_sandbox("old").await;
    node.restart(async {}).await;
    let id = node.start_container(next()).await;
    assert_eq!(node.wait_for_exit(&id).await.code, 3);
}

pub(crate) async fn a_cri_sandbox_with_another_wasm_engine_is_not_ready() {
    let mut node = Node::start().await;
    let (hello, busybox) = (node.pull("hello-module").await, node.pull("busybox").await);
    let config = SandboxConfig { owner: SandboxOwner::Client(Box::default()), ..node.sandbox_config("old") };
    node.runtime.run_pod_sandbox(config).await.unwrap();
    let linux = node.start_container(named("linux", shell_config("old", &busybox, AWAIT_RELEASE))).await;

    restart_with_another_engine(&mut node).await;
    assert!(node.runtime.list_pod_sandboxes().await.unwrap()[0].ready);
    node.runtime.create_container(default_config("old", &hello)).await.unwrap_err();
    assert!(!node.runtime.list_pod_sandboxes().await.unwrap()[0].ready);

    // The kubelet can still run a `preStop` hook.
    node.release(&linux).await;
}

pub(crate) async fn a_shared_worker_with_another_wasm_engine_gets_no_containers() {
    let mut node = Node::start().await;
    let spin = node.pull("spin").await;
    let _networks = [crate::dense::pod(&node, "a", "one").await, crate::dense::pod(&node, "b", "one").await];
    let old = node.start_container(default_config("a", &spin)).await;
    let pid = node.pid(&old).await;

    restart_with_another_engine(&mut node).await;
    let new = node.start_container(default_config("b", &spin)).await;
    assert_ne!(node.pid(&new).await, pid);
    assert_eq!(node.pid(&old).await, pid);
    assert_eq!(outdated_pods(&node), 1);
}

pub(crate) async fn only_a_shared_worker_of_the_same_binary_gets_containers() {
    let mut node = Node::start().await;
    let spin = node.pull("spin").await;
    let _networks = [crate::dense::pod(&node, "a", "one").await, crate::dense::pod(&node, "b", "one").await];
    let old = node.start_container(default_config("a", &spin)).await;
    let pid = node.pid(&old).await;

    node.restart(async {}).await;
    let before = node.start_container(default_config("b", &spin)).await;
    assert_eq!(node.pid(&before).await, pid);

    restart_without_field(&mut node, "binary").await;
    let after = node.start_container(named("after", default_config("b", &spin))).await;
    assert_ne!(node.pid(&after).await, pid);
}

pub(crate) async fn an_unsupported_shim_starts_no_further_container() {
    let mut node = Node::start().await;
    let busybox = node.pull("busybox").await;
    node.run_sandbox("old").await;
    let running = node.start_container(shell_config("old", &busybox, AWAIT_RELEASE)).await;
    let pid = node.pid(&running).await;

    restart_without_field(&mut node, "protectsPaths").await;
    let error = node.runtime.create_container(named("next", shell_config("old", &busybox, "true"))).await.unwrap_err();
    assert!(matches!(error, RuntimeError::Start { reason: SANDBOX_OUTDATED, .. }), "{error}");
    assert_eq!(node.pid(&running).await, pid);
}

fn outdated_pods(node: &Node) -> usize {
    let engine = wasm::engine_fingerprint().unwrap();
    runtime::local::outdated::pods_with_another_engine(&node.config.run, &engine).unwrap().len()
}

/// Restarts the runtime with the records of a release that did not name its engine.
async fn restart_with_another_engine(node: &mut Node) {
    restart_without_field(node, "engine").await;
}

/// Restarts the runtime with the records of a release whose sandboxes lack a field.
async fn restart_without_field(node: &mut Node, field: &'static str) {
    let pods = node.config.run.join("pods");
    node.restart(async move {
        for pod in std::fs::read_dir(pods).unwrap() {
            let path = pod.unwrap().path().join("sandbox.json");
            let mut record: serde_json::Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
            record["body"].as_object_mut().unwrap().remove(field);
            std::fs::write(path, record.to_string()).unwrap();
        }
    })
    .await;
}

fn named(name: &str, config: runtime_contract::ContainerConfig) -> runtime_contract::ContainerConfig {
    runtime_contract::ContainerConfig { name: name.to_owned(), ..config }
}
