//! Tests that sandboxes leave no resources.

use std::path::Path;

use runtime_contract::{Runtime, SandboxId};

use crate::node::{Node, shell_config, wait_until};

/// Number of sandboxes that are created and removed.
const PODS: usize = 50;

/// Numbers of resources that could leak.
#[derive(Debug, PartialEq, Eq)]
struct Count {
    mounts: usize,
    cgroups: usize,
    processes: usize,
    descriptors: usize,
    files: Vec<String>,
}

fn entries(dir: &Path) -> Vec<String> {
    let list = std::fs::read_dir(dir).map(|list| list.map(|entry| entry.unwrap().file_name().into_string().unwrap()));
    list.map(Iterator::collect).unwrap_or_default()
}

/// Counts the resources once the last shim has exited. It replies before.
async fn count(node: &Node) -> Count {
    let group = runtime::cgroup::Hierarchy::detect().unwrap().group(&node.config.cgroup_root).unwrap();
    wait_until("zygote as the only process", || group.procs().unwrap().len() == 1).await;
    let files = [node.config.run.join("pods"), node.config.state.join("containers")];
    let cgroup = Path::new("/sys/fs/cgroup/memory").join(&node.config.cgroup_root).join("pods");
    let unified = Path::new("/sys/fs/cgroup").join(&node.config.cgroup_root).join("pods");
    let directories = |dir: &Path| entries(dir).into_iter().filter(|name| dir.join(name).is_dir()).count();
    let run = node.config.run.display().to_string();
    let mountinfo = std::fs::read_to_string("/proc/self/mountinfo").unwrap();
    Count {
        mounts: mountinfo.lines().filter(|line| line.contains(&run)).count(),
        cgroups: directories(&cgroup) + directories(&unified),
        processes: group.procs().unwrap().len(),
        descriptors: entries(Path::new("/proc/self/fd")).len(),
        files: files.iter().flat_map(|dir| entries(dir)).collect(),
    }
}

async fn run_sandbox(node: &mut Node, image: &str, wasm: &str, uid: &str) {
    node.run_sandbox(uid).await;
    let linux = node.start_container(shell_config(uid, image, "echo hello; exit 1")).await;
    let mut guest = crate::node::default_config(uid, wasm);
    guest.name = "guest".to_owned();
    let guest = node.start_container(guest).await;
    let first = node.container(&linux).await;
    let second = node.container(&guest).await;
    assert_ne!(first.log_path, second.log_path);
    wait_until("both ends", || {
        let state = |path: &Path| std::fs::read_to_string(path).is_ok_and(|log| !log.is_empty());
        state(&first.log_path) && state(&second.log_path)
    })
    .await;
    node.runtime.stop_pod_sandbox(&SandboxId(uid.into())).await.unwrap();
    node.runtime.remove_pod_sandbox(&SandboxId(uid.into())).await.unwrap();
    node.runtime.remove_pod_sandbox(&SandboxId(uid.into())).await.unwrap();
    while node.events.try_recv().is_ok() {}
}

pub(crate) async fn fifty_sandboxes_leave_no_resources() {
    let mut node = Node::start().await;
    let image = node.pull("busybox").await;
    let wasm = node.pull("hello-module").await;
    // The first sandbox opens descriptors that stay open: the connection pool of the registry, the code of the
    // artifact.
    run_sandbox(&mut node, &image, &wasm, "warm-up").await;
    let before = count(&node).await;
    for number in 0..PODS {
        run_sandbox(&mut node, &image, &wasm, &format!("pod-{number}")).await;
    }
    let mut after = count(&node).await;
    // The number of blocking threads and pooled connections varies, so a few descriptors are no leak; one per pod would
    // be.
    assert!(after.descriptors < before.descriptors + PODS / 2, "{before:?} became {after:?}");
    after.descriptors = before.descriptors;
    assert_eq!(after, before);
}
