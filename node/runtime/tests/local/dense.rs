//! Tests of dense pods, whose containers share a process.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use runtime_contract::{
    ContainerConfig, ContainerState, Exit, Limits, Mount, Runtime, RuntimeError, SandboxConfig, SandboxId, WasmConfig,
};

use crate::network::Network;
use crate::node::{Node, TIMEOUT_MS, default_config, is_running, wait_until};

/// Port of all servers in these tests.
pub(crate) const PORT: u16 = 80;

/// Creates a dense pod with its own network.
pub(crate) async fn pod(node: &Node, uid: &str, namespace: &str) -> Network {
    let network = Network::new(node.config.run.with_file_name(format!("net-{uid}")));
    let config = SandboxConfig {
        namespace: namespace.to_owned(),
        netns: Some(network.0.clone()),
        addresses: vec![IpAddr::V4(Ipv4Addr::LOCALHOST)],
        dense: true,
        ..node.sandbox_config(uid)
    };
    node.runtime.run_pod_sandbox(config).await.unwrap();
    network
}

pub(crate) fn server(uid: &str, image: &str) -> ContainerConfig {
    let wasm = WasmConfig {
        port: Some(PORT),
        grants: wasm::Grants { outgoing_hosts: vec!["neighbour".to_owned()], ..wasm::Grants::default() },
        ..WasmConfig::default()
    };
    ContainerConfig { wasm, ..default_config(uid, image) }
}

fn sandbox_id(uid: &str) -> SandboxId {
    SandboxId(uid.into())
}

pub(crate) async fn dense_pods_share_a_process_but_no_network() {
    let node = Node::start().await;
    let image = node.pull("http-cases").await;
    let networks = [pod(&node, "a", "one").await, pod(&node, "b", "one").await, pod(&node, "c", "two").await];
    let mut pids = Vec::new();
    for uid in ["a", "b", "c"] {
        let container = node.start_container(server(uid, &image)).await;
        pids.push(node.pid(&container).await);
    }
    assert_eq!(pids[0], pids[1]);
    assert_ne!(pids[0], pids[2], "pods of another namespace have another process");
    for (number, network) in networks.iter().enumerate() {
        let answer = network.get(PORT, &format!("/pod-{number}"));
        assert!(answer.contains(&format!("/pod-{number}")), "{answer}");
    }
    let status = std::fs::read_to_string(format!("/proc/{}/status", pids[0])).unwrap();
    assert!(status.contains("CapEff:\t0000000000000000") && status.contains("Seccomp:\t2"), "{status}");
    let interfaces = std::fs::read_to_string(format!("/proc/{}/net/dev", pids[0])).unwrap();
    assert_eq!(interfaces.lines().count(), 3, "only its own loopback: {interfaces}");
    assert!(!Path::new(&format!("/proc/{}/root/etc/hosts", pids[0])).exists());
}

pub(crate) async fn dense_containers_behave_like_others() {
    let mut node = Node::start().await;
    let _network = pod(&node, "a", "one").await;
    let volume = node.config.run.with_file_name("volume");
    std::fs::create_dir(&volume).unwrap();
    std::fs::write(volume.join("greeting"), "hello").unwrap();
    let cli = node.pull("hello-cli").await;
    let container = ContainerConfig {
        args: ["x", "cat=/data/greeting", "write=/data/new", "exit=4"].map(str::to_owned).to_vec(),
        mounts: vec![Mount::new(&volume, "/data", true)],
        ..default_config("a", &cli)
    };
    let started = node.start_container(container.clone()).await;
    let exit = node.wait_for_exit(&started).await;
    assert_eq!((exit.code, exit.reason.as_str()), (4, "Error"), "{exit:?}");
    let log = node.read_log(&started).await;
    assert!(
        log.contains("stdout F file: hello\n") && log.contains("stdout F environment: HOSTNAME=pod-host\n"),
        "{log}"
    );
    assert!(log.contains("stdout F write: ") && !volume.join("new").exists(), "{log}");

    let faulty = node.pull("trap").await;
    let started = node.start_container(ContainerConfig { attempt: 1, ..default_config("a", &faulty) }).await;
    let trapped = node.wait_for_exit(&started).await;
    assert_eq!((trapped.code, trapped.reason.as_str()), (134, "WasmTrap"));
    assert!(trapped.message.contains("backtrace"), "{}", trapped.message);

    let spin = node.pull("spin").await;
    let started = node.start_container(ContainerConfig { attempt: 2, ..default_config("a", &spin) }).await;
    node.runtime.stop_container(&started, TIMEOUT_MS).await.unwrap();
    assert_eq!(node.wait_for_exit(&started).await.code, 143);
    let killed = node.start_container(ContainerConfig { attempt: 3, ..default_config("a", &spin) }).await;
    node.runtime.stop_container(&killed, 0).await.unwrap();
    let exit = node.wait_for_exit(&killed).await;
    assert_eq!((exit.code, exit.signal), (137, Some(9)));

    let limits = Limits { memory: Some(1), ..Limits::default() };
    let narrow =
        node.runtime.create_container(ContainerConfig { attempt: 4, limits, ..default_config("a", &spin) }).await;
    let refused = node.runtime.start_container(&narrow.unwrap()).await.unwrap_err();
    assert!(refused.to_string().contains("resources.limits.memory"), "{refused}");
    let stdin = ContainerConfig { attempt: 5, stdin: true, ..default_config("a", &spin) };
    let refused = node.runtime.create_container(stdin).await.unwrap_err();
    assert!(matches!(&refused, RuntimeError::Start { reason: "CreateContainerError", .. }), "{refused}");
}

async fn exit_of(node: &mut Node, id: &runtime_contract::ContainerId) -> Exit {
    match node.container(id).await.state {
        ContainerState::Exited(exit) => exit,
        _ => node.wait_for_exit(id).await,
    }
}

pub(crate) async fn the_end_of_a_shared_worker_ends_all_its_containers() {
    let mut node = Node::start().await;
    let image = node.pull("spin").await;
    let _networks = [pod(&node, "a", "one").await, pod(&node, "b", "one").await];
    let containers = [
        node.start_container(default_config("a", &image)).await,
        node.start_container(default_config("b", &image)).await,
    ];
    let pid = node.pid(&containers[0]).await;
    let usage = node.runtime.usage(&sandbox_id("a")).await.unwrap();
    let [used] = usage.containers.as_slice() else { panic!("one container: {usage:?}") };
    assert!(used.id == containers[0] && used.usage.cpu_nanos > 0 && usage.total == used.usage, "{usage:?}");
    kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL).unwrap();
    for container in &containers {
        let exit = exit_of(&mut node, container).await;
        assert_eq!((exit.code, exit.signal), (137, Some(9)));
        assert!(exit.message.contains("shared with other pods"), "{}", exit.message);
    }
    // The pods still exist, and later containers get another process.
    let again = node.start_container(ContainerConfig { attempt: 1, ..default_config("b", &image) }).await;
    assert_ne!(node.pid(&again).await, pid);
    assert!(node.runtime.list_pod_sandboxes().await.unwrap().iter().all(|sandbox| sandbox.ready));
}

pub(crate) async fn dense_pods_survive_an_agent_restart() {
    let mut node = Node::start().await;
    let spin = node.pull("spin").await;
    let hello = node.pull("hello-module").await;
    let _networks = [pod(&node, "a", "one").await, pod(&node, "b", "one").await];
    let running = node.start_container(default_config("a", &spin)).await;
    let ended_container = node.start_container(default_config("b", &hello)).await;
    assert_eq!(node.wait_for_exit(&ended_container).await.code, 3);
    let stopped = node.start_container(ContainerConfig { attempt: 1, ..default_config("b", &spin) }).await;
    let pid = node.pid(&running).await;
    node.restart(async {}).await;
    assert_eq!(node.pid(&running).await, pid);
    assert_eq!(exit_of(&mut node, &ended_container).await.code, 3);
    node.runtime.stop_container(&stopped, TIMEOUT_MS).await.unwrap();
    assert_eq!(exit_of(&mut node, &stopped).await.code, 143);
    // Exits without a running agent are found too.
    node.restart(async move { kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL).unwrap() }).await;
    assert_eq!(exit_of(&mut node, &running).await.code, 137);
}

pub(crate) async fn an_idle_shared_worker_is_removed() {
    let mut node = Node::start().await;
    let image = node.pull("spin").await;
    let _network = pod(&node, "a", "one").await;
    let container = node.start_container(default_config("a", &image)).await;
    let pid = node.pid(&container).await;
    assert_eq!(node.runtime.list_pod_sandboxes().await.unwrap().len(), 1, "the worker's own sandbox is not listed");
    node.runtime.stop_pod_sandbox(&sandbox_id("a")).await.unwrap();
    assert_eq!(node.wait_for_exit(&container).await.code, 137);
    node.runtime.remove_pod_sandbox(&sandbox_id("a")).await.unwrap();
    wait_until("end of the process", || !is_running(pid)).await;
    let pods = node.config.run.join("pods");
    wait_until("nothing left", || std::fs::read_dir(&pods).unwrap().count() == 0).await;
}
