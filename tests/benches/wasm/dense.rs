//! Memory and CPU time of a node with thousands of dense containers.

use std::time::{Duration, Instant};

use serde_json::json;

use super::Workload;
use super::idle_pods::REST;
use crate::common::cluster_dir::ClusterDir;
use crate::common::cpu_time;
use crate::common::memory;
use crate::common::pods::{Kind, Pods, State};
use crate::common::table::{Table, progress};

/// Containers in each pod. A pod's network needs more memory than its containers, so they share few pods.
const CONTAINERS_PER_POD: usize = 50;
/// Pods that are created at once.
const BATCH: usize = 4;

/// Returns a dense pod with a number of containers, each on its own port.
fn pod(name: &str, guest: &str, containers: usize) -> serde_json::Value {
    let container =
        |at: usize| json!({ "name": format!("at-{at}"), "image": guest, "ports": [{ "containerPort": 8080 + at }] });
    let containers: Vec<_> = (0..containers).map(container).collect();
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name },
        "spec": { "runtimeClassName": "wasm-dense", "terminationGracePeriodSeconds": 1, "containers": containers },
    })
}

/// Returns the names of the pods for a number of containers.
pub(crate) fn pod_names(containers: usize) -> Vec<String> {
    (0..containers.div_ceil(CONTAINERS_PER_POD)).map(|at| format!("dense-{at}")).collect()
}

/// Starts a number of containers, and returns the time until all are ready.
pub(crate) async fn start(pods: &mut Pods, guest: &str, count: usize) -> anyhow::Result<Duration> {
    let sizes = (0..count).step_by(CONTAINERS_PER_POD).map(|first| CONTAINERS_PER_POD.min(count - first));
    let all: Vec<_> = pod_names(count).iter().zip(sizes).map(|(name, size)| pod(name, guest, size)).collect();

    let started = Instant::now();
    for batch in all.chunks(BATCH) {
        pods.create_all(batch, State::Ready).await?;
    }
    Ok(started.elapsed())
}

pub(super) async fn measure(workload: Workload, guest: &str, table: &mut Table) -> anyhow::Result<()> {
    let cluster_dir = ClusterDir::new()?;
    cluster_dir.configure(&format!("node: {{maxPods: {}}}", workload.dense / CONTAINERS_PER_POD + 10))?;
    let cluster = cluster_dir.up().await?;
    let mut pods = Pods::watch(&cluster.client).await?;
    pods.create(&Kind::wasm(guest).pod("first"), State::Running).await?;
    pods.delete("first").await?;
    tokio::time::sleep(REST).await;
    let free = memory::available()?;
    let count = workload.dense;
    progress(&format!("creating {count} dense containers"));
    let took = start(&mut pods, guest, count).await?;
    table.rate(&format!("{count} dense containers, {CONTAINERS_PER_POD} per pod: create → Ready"), count, took, "");
    tokio::time::sleep(REST).await;
    let used_memory = free.saturating_sub(memory::available()?) / u64::try_from(count)?;
    let (workers, total) = memory::wasm_processes(cluster.id())?;
    table.size(
        &format!("PSS of {workers} shared workers and their shims, for each container"),
        total / u64::try_from(count)?,
        "",
    );
    table.size("- decrease of the machine's free memory for each container", used_memory, "");
    let agent = memory::child(cluster.id(), "node-role")?;
    let (started, before) = (Instant::now(), cpu_time::of_process(agent)?);
    tokio::time::sleep(workload.idle.max(Duration::from_secs(1))).await;
    let used = cpu_time::of_process(agent)?.saturating_sub(before).div_f64(started.elapsed().as_secs_f64());
    table.times(&format!("CPU time per second of the agent, {count} idle dense containers"), &[used], "");
    Ok(())
}
