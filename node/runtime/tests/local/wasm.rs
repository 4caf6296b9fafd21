//! Tests of Wasm containers.

use std::fs::File;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::FileExt;

use runtime_contract::{ContainerConfig, ContainerId, Runtime, RuntimeError, SandboxConfig, WasmConfig};

use crate::network::Network;
use crate::node::{Node, TIMEOUT_MS, default_config, wait_until};

/// Port of the servers in these tests.
const PORT: u16 = 8080;

pub(crate) async fn a_wasm_container_prints_and_exits() {
    let mut node = Node::start().await;
    node.run_sandbox("pod").await;
    let cases = [
        ("hello-module", 3, "Error", "stdout F hello from a module\n"),
        ("hello-cli", 0, "Completed", "stdout F arguments: app\nstdout F environment: HOSTNAME=pod-host\n"),
    ];
    for (attempt, (name, code, reason, line)) in cases.into_iter().enumerate() {
        let image = node.pull(name).await;
        let attempt = u32::try_from(attempt).unwrap();
        let id = node.start_container(ContainerConfig { attempt, ..default_config("pod", &image) }).await;
        let exit = node.wait_for_exit(&id).await;
        assert_eq!((exit.code, exit.reason.as_str()), (code, reason), "{name}: {}", exit.message);
        let log = node.read_log(&id).await;
        assert!(log.contains(line), "{name} logged {log:?}");
    }
}

pub(crate) async fn a_trap_is_reported_with_a_backtrace() {
    let mut node = Node::start().await;
    let image = node.pull("trap").await;
    node.run_sandbox("pod").await;
    let id = node.start_container(default_config("pod", &image)).await;
    let exit = node.wait_for_exit(&id).await;
    assert_eq!((exit.code, exit.reason.as_str()), (134, "WasmTrap"));
    assert!(exit.message.contains("backtrace"), "{}", exit.message);
}

pub(crate) async fn missing_imports_are_reported() {
    let node = Node::start().await;
    node.run_sandbox("pod").await;
    let image = node.pull("unlinkable").await;
    let imports = node.runtime.image_status(&image, None).await.unwrap().unwrap().imports;
    let error = node.runtime.create_container(default_config("pod", &image)).await.unwrap_err();
    assert!(matches!(&error, RuntimeError::Start { reason: "CreateContainerError", .. }), "{error}");
    assert!(imports.iter().any(|import| error.to_string().contains(import)), "{imports:?} in {error}");
    // It has no entry point either, but missing imports are reported first.
    let image = node.pull("needs-import").await;
    let error = node.runtime.create_container(default_config("pod", &image)).await.unwrap_err().to_string();
    assert!(error.contains("example:unknown/store@1.0.0-rc1") && !error.contains("wasi:cli"), "{error}");
    let image = node.pull("library").await;
    let library = node.runtime.create_container(default_config("pod", &image)).await.unwrap_err().to_string();
    assert!(library.contains("is a library"), "{library}");
    let native = node.try_pull("native").await.unwrap_err();
    assert!(native.contains("never loaded from an image"), "{native}");
}

/// Starts a pod that serves `http-cases` at [`PORT`]; returns its network and its container.
async fn start_server(node: &Node) -> (Network, ContainerId) {
    let image = node.pull("http-cases").await;
    let addresses = vec![IpAddr::V4(Ipv4Addr::LOCALHOST)];
    let network = Network::new(node.config.run.with_file_name("net-pod"));
    let config = SandboxConfig { addresses, netns: Some(network.0.clone()), ..node.sandbox_config("pod") };
    node.runtime.run_pod_sandbox(config).await.unwrap();
    let wasm = WasmConfig { port: Some(PORT), ..WasmConfig::default() };
    (network, node.start_container(ContainerConfig { wasm, ..default_config("pod", &image) }).await)
}

pub(crate) async fn a_wasm_container_serves_http() {
    let mut node = Node::start().await;
    let (network, id) = start_server(&node).await;
    // It listens once the start has returned.
    let answer = network.get(PORT, "/");
    assert!(answer.starts_with("HTTP/1.1 "), "{answer}");
    node.runtime.stop_container(&id, TIMEOUT_MS).await.unwrap();
    assert_ne!(node.wait_for_exit(&id).await.signal, Some(9), "SIGTERM has ended it");
}

pub(crate) async fn a_busy_wasm_server_resets_instances_by_its_own_page_map() {
    const BATCH: u64 = 20;
    let node = Node::start().await;
    let (network, id) = start_server(&node).await;
    let pid = node.pid(&id).await;
    let stat = |field: usize| -> u64 {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
        stat.rsplit_once(") ").unwrap().1.split(' ').nth(field - 3).unwrap().parse().unwrap()
    };

    let is_supported = wasm::open_page_map();
    wait_until("requests without page faults", || {
        let before = stat(10);
        for _ in 0..BATCH {
            let answer = network.get(PORT, "/count");
            assert!(answer.ends_with("\r\n\r\n1") || answer.contains("\r\n\r\n1\r\n1\r\n"), "not fresh: {answer}");
        }
        stat(10) - before < BATCH || !is_supported
    })
    .await;

    let descriptors = std::fs::read_dir(format!("/proc/{pid}/fd")).unwrap().map(Result::unwrap);
    let mut page_maps = descriptors.filter(|entry| entry.path().read_link().is_ok_and(|to| to.ends_with("pagemap")));
    let number = page_maps.next().unwrap().file_name().to_str().unwrap().parse().unwrap();
    let page_map = File::from(crate::sys::duplicate_from(pid, number));

    // The entry of the first page of its stack has the bit for "present", and no page frame number.
    let mut entry = [0; 8];
    let page_size = u64::try_from(nix::unistd::sysconf(nix::unistd::SysconfVar::PAGE_SIZE).unwrap().unwrap()).unwrap();
    page_map.read_exact_at(&mut entry, stat(28) / page_size * 8).unwrap();
    let entry = u64::from_ne_bytes(entry);
    assert_eq!((entry >> 63, entry & ((1 << 55) - 1)), (1, 0), "the worker can read physical addresses");
}

pub(crate) async fn a_confined_wasm_server_starts_threads_for_slow_requests() {
    let node = Node::start().await;
    let (network, id) = start_server(&node).await;
    let tasks = format!("/proc/{}/task", node.pid(&id).await);
    let has_thread = || {
        let mut tasks = std::fs::read_dir(&tasks).unwrap().map(|task| task.unwrap().path().join("comm"));
        tasks.any(|comm| std::fs::read_to_string(comm).is_ok_and(|name| name == "requests\n"))
    };
    let send_requests = || {
        assert!(network.get(PORT, "/trap").starts_with("HTTP/1.1 500"));
        assert!(network.get(PORT, "/count").starts_with("HTTP/1.1 200"));
    };

    let is_supported = std::thread::available_parallelism().unwrap().get() > 1 && wasm::open_page_map();
    wait_until("a further thread", || {
        std::thread::scope(|scope| (0..4).for_each(|_| drop(scope.spawn(send_requests))));
        has_thread() || !is_supported
    })
    .await;
}

pub(crate) async fn a_busy_wasm_container_can_be_stopped() {
    let mut node = Node::start().await;
    let image = node.pull("spin").await;
    node.run_sandbox("pod").await;
    let id = node.start_container(default_config("pod", &image)).await;
    node.runtime.stop_container(&id, TIMEOUT_MS).await.unwrap();
    assert_eq!(node.wait_for_exit(&id).await.code, 143);
}

pub(crate) async fn a_wasm_worker_is_unprivileged() {
    let node = Node::start().await;
    let image = node.pull("spin").await;
    node.run_sandbox("pod").await;
    let id = node.start_container(default_config("pod", &image)).await;
    let pid = node.pid(&id).await;
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let field = |name: &str| {
        let line = status.lines().find(|line| line.starts_with(name)).unwrap();
        line.split_whitespace().skip(1).map(str::to_owned).collect::<Vec<_>>()
    };
    let uids: Vec<u32> = field("Uid:").iter().map(|uid| uid.parse().unwrap()).collect();
    assert!(uids.iter().all(|uid| *uid >= 1_900_000_000), "{uids:?}");
    for set in ["CapPrm:", "CapEff:", "CapBnd:", "CapAmb:", "CapInh:"] {
        assert_eq!(field(set), ["0000000000000000"], "{set}");
    }
    assert_eq!(field("NoNewPrivs:"), ["1"]);
    assert!(std::fs::read_dir(format!("/proc/{pid}/root/etc")).unwrap().count() <= 3, "only the pod's own files");
    assert!(!std::path::Path::new(&format!("/proc/{pid}/root/bin")).exists());
    let mounts = std::fs::read_to_string(format!("/proc/{pid}/mountinfo")).unwrap();
    assert!(!mounts.contains("cgroup"), "{mounts}");
}

/// Returns the names of compiled files, sorted.
fn compiled(node: &Node) -> Vec<String> {
    let entries = std::fs::read_dir(node.config.state.join("compiled")).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned());
    let mut names: Vec<_> = names.filter(|name| name.ends_with(".cwasm")).collect();
    names.sort();
    names
}

pub(crate) async fn artifacts_are_compiled_again_after_an_upgrade() {
    let mut node = Node::start().await;
    // One artifact that cannot be compiled, and one that can.
    node.pull("needs-import").await;
    node.pull("hello-module").await;
    let files = compiled(&node);
    let [name] = files.as_slice() else { panic!("one compiled file: {files:?}") };
    let dir = node.config.state.join("compiled");
    let (digest, _) = name.split_once('-').unwrap();
    let earlier = format!("{digest}-{}.cwasm", "0".repeat(32));
    let current = dir.join(name);
    let other = dir.join(&earlier);
    node.restart(async move { std::fs::rename(current, other).unwrap() }).await;
    wait_until("compiled file", || compiled(&node) == files).await;
}

pub(crate) async fn removing_an_image_removes_its_compiled_code() {
    let node = Node::start().await;
    let used = node.pull("hello-module").await;
    let before = compiled(&node);
    node.pull("trap").await;
    assert_eq!(compiled(&node).len(), 2);
    assert!(node.runtime.remove_unused_images(&[used]).await.unwrap() > 0);
    assert_eq!(compiled(&node), before);
}
