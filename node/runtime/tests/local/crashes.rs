//! Tests of crashes and restarts of agent, shim and zygote.

use std::sync::Arc;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use runtime::cgroup::Hierarchy;
use runtime::layout::Layout;
use runtime_contract::{ContainerState, Limits, QosClass, Runtime, SandboxId};

use crate::node::{AWAIT_RELEASE, Node, default_config, is_running, shell_config, wait_until};

fn sigkill(pid: u32) {
    kill(Pid::from_raw(i32::try_from(pid).unwrap()), Signal::SIGKILL).unwrap();
}

pub(crate) async fn shim(node: &Node) -> u32 {
    node.runtime.list_pod_sandboxes().await.unwrap()[0].shim
}

/// Returns the zygote: the process in the shims' cgroup that is not the known shim.
pub(crate) fn zygote(node: &Node, shim: u32) -> u32 {
    let hierarchy = Hierarchy::detect().unwrap();
    let group = hierarchy.group(&format!("{}/shims", node.config.cgroup_root)).unwrap();
    let pids = group.procs().unwrap();
    let other = pids.into_iter().filter_map(|pid| u32::try_from(pid).ok()).find(|pid| *pid != shim && is_running(*pid));
    other.expect("a running zygote")
}

pub(crate) async fn pods_survive_an_agent_restart() {
    let mut node = Node::start().await;
    let image = node.pull("busybox").await;
    node.run_sandbox("pod").await;
    let script_text = format!("{AWAIT_RELEASE}; echo went; exit 4");
    let running = node.start_container(shell_config("pod", &image, &script_text)).await;
    let mut later = shell_config("pod", &image, "exit 9");
    later.name = "later".to_owned();
    let created = node.runtime.create_container(later).await.unwrap();
    let before = (shim(&node).await, node.pid(&running).await);
    node.restart(async {}).await;
    assert_eq!((shim(&node).await, node.pid(&running).await), before);
    assert!(node.runtime.list_pod_sandboxes().await.unwrap()[0].ready);
    assert!(node.runtime.image_status(&image, None).await.unwrap().is_some());
    node.release(&running).await;
    assert_eq!(node.wait_for_exit(&running).await.code, 4);
    assert_eq!(node.read_log(&running).await, "stdout F went\n");
    node.runtime.start_container(&created).await.unwrap();
    assert_eq!(node.wait_for_exit(&created).await.code, 9);
}

pub(crate) async fn interrupted_creations_leave_no_cgroups() {
    let mut node = Node::start().await;
    let image = node.pull("busybox").await;
    node.run_sandbox("pod").await;
    let running = node.start_container(shell_config("pod", &image, AWAIT_RELEASE)).await;
    let (layout, hierarchy) = (Layout::new(&node.config), Hierarchy::detect().unwrap());

    // A container and another pod, as an agent leaves them if it is killed before it has recorded them.
    let (pod, other_pod) = (SandboxId("pod".into()), SandboxId("other".into()));
    let mut config = shell_config("pod", &image, "exit 0");
    config.name = "interrupted".to_owned();
    let container = node.runtime.create_container(config).await.unwrap();
    std::fs::remove_file(layout.pod(&pod).container_file(&container)).unwrap();
    let container_group = hierarchy.group(&layout.container_cgroup(&pod, QosClass::Guaranteed, &container)).unwrap();
    std::fs::create_dir_all(layout.pod(&other_pod).containers()).unwrap();
    let pod_group = hierarchy.group(&layout.pod_cgroup(&other_pod, QosClass::Guaranteed)).unwrap();
    pod_group.create(&Limits::default()).unwrap();
    assert_eq!((container_group.exists(), pod_group.exists()), (true, true));

    node.restart(async {}).await;

    assert_eq!((container_group.exists(), pod_group.exists()), (false, false));
    assert!(is_running(node.pid(&running).await));
}

pub(crate) async fn exits_without_a_running_agent_are_reported() {
    let mut node = Node::start().await;
    let image = node.pull("busybox").await;
    node.run_sandbox("pod").await;
    let id = node.start_container(shell_config("pod", &image, "exec /bin/busybox sleep 1000")).await;
    let pid = node.pid(&id).await;
    node.restart(async move {
        sigkill(pid);
        wait_until("end of the container", || !is_running(pid)).await;
    })
    .await;
    let ContainerState::Exited(exit) = node.container(&id).await.state else { panic!("an ended container") };
    assert_eq!((exit.code, exit.signal), (137, Some(9)));
}

pub(crate) async fn the_death_of_a_shim_ends_its_pod() {
    let mut node = Node::start().await;
    let image = node.pull("busybox").await;
    node.run_sandbox("pod").await;
    let id = node.start_container(shell_config("pod", &image, "exec /bin/busybox sleep 1000")).await;
    let shim = shim(&node).await;
    let pid = node.pid(&id).await;
    sigkill(shim);
    assert_eq!(node.wait_for_lost_sandbox().await, SandboxId("pod".into()));
    wait_until("end of the container", || !is_running(pid)).await;
    let ContainerState::Exited(exit) = node.container(&id).await.state else { panic!("an ended container") };
    assert_eq!(exit.reason, "ContainerStatusUnknown");
    assert!(!node.runtime.list_pod_sandboxes().await.unwrap()[0].ready);
    assert!(node.runtime.create_container(default_config("pod", &image)).await.is_err());
    node.run_sandbox("pod").await;
    let again = node.start_container(shell_config("pod", &image, "exit 0")).await;
    assert_eq!(node.wait_for_exit(&again).await.code, 0);
    // The same if the agent is not running either.
    let id = node.start_container(shell_config("pod", &image, "exec /bin/busybox sleep 1000")).await;
    let shim = self::shim(&node).await;
    let pid = node.pid(&id).await;
    node.restart(async move { sigkill(shim) }).await;
    wait_until("end of the container", || !is_running(pid)).await;
    assert!(matches!(node.container(&id).await.state, ContainerState::Exited(_)));
}

pub(crate) async fn a_dead_zygote_is_replaced() {
    let mut node = Node::start().await;
    let image = node.pull("busybox").await;
    node.run_sandbox("first").await;
    let shim = shim(&node).await;
    let old = zygote(&node, shim);
    sigkill(old);
    node.run_sandbox("second").await;
    assert!(is_running(shim), "a shim does not die with its zygote");
    for pod in ["first", "second"] {
        let id = node.start_container(shell_config(pod, &image, "exit 2")).await;
        assert_eq!(node.wait_for_exit(&id).await.code, 2, "{pod}");
    }
}

pub(crate) async fn an_ephemeral_node_leaves_no_processes() {
    let (read, write) = nix::unistd::pipe2(nix::fcntl::OFlag::O_CLOEXEC).unwrap();
    let node = Node::with_parent(Some(Arc::new(read))).await;
    let image = node.pull("busybox").await;
    node.run_sandbox("pod").await;
    let id = node.start_container(shell_config("pod", &image, "exec /bin/busybox sleep 1000")).await;
    let shim = shim(&node).await;
    let pids = [node.pid(&id).await, shim, zygote(&node, shim)];
    assert!(pids.iter().all(|pid| is_running(*pid)));
    drop(write);
    wait_until("end of the tree", || pids.iter().all(|pid| !is_running(*pid))).await;
}

pub(crate) async fn cleanup_removes_a_running_node() {
    let mut node = Node::start().await;
    let image = node.pull("busybox").await;
    node.run_sandbox("pod").await;
    let id = node.start_container(shell_config("pod", &image, "exec /bin/busybox sleep 1000")).await;
    let pids = [node.pid(&id).await, shim(&node).await];
    let config = node.config.clone();

    // A running agent would start a new zygote in the cgroup that is being removed.
    node.restart(async {
        let report = runtime::cleanup::cleanup(&config).unwrap();
        assert!(report.killed >= pids.len(), "{report:?}");
        assert!(!config.run.exists());
        // A process leaves its cgroup shortly before it ends.
        wait_until("end of the container and its shim", || pids.iter().all(|pid| !is_running(*pid))).await;
    })
    .await;
    assert!(node.runtime.list_pod_sandboxes().await.unwrap().is_empty());
}
