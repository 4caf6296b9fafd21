//! Memory and CPU time of a node with a thousand idle pods.

use std::time::{Duration, Instant};

use super::Workload;
use crate::common::cluster_dir::ClusterDir;
use crate::common::cpu_time;
use crate::common::memory;
use crate::common::pods::{Kind, Pods, State};
use crate::common::table::{Table, progress};

/// Time until a cluster is idle.
pub(crate) const REST: Duration = Duration::from_secs(10);
/// Pods that are created at once.
const BATCH: usize = 50;

pub(crate) async fn measure(workload: Workload, guest: &str, table: &mut Table) -> anyhow::Result<()> {
    let cluster_dir = ClusterDir::new()?;
    cluster_dir.configure(&format!("node: {{maxPods: {}}}", workload.idle_pods + 10))?;
    let cluster = cluster_dir.up().await?;
    let mut pods = Pods::watch(&cluster.client).await?;
    let kind = Kind::wasm(guest);
    pods.create(&kind.pod("first"), State::Running).await?;
    tokio::time::sleep(REST).await;
    let free = memory::available()?;
    let names: Vec<String> = (0..workload.idle_pods).map(|at| format!("pod-{at}")).collect();
    let started = Instant::now();
    for batch in names.chunks(BATCH) {
        progress(&format!(
            "creating {} idle pods, up to {}",
            workload.idle_pods,
            batch.last().map_or("", String::as_str)
        ));
        let batch: Vec<_> = batch.iter().map(|name| kind.pod(name)).collect();
        pods.create_all(&batch, State::Running).await?;
    }
    let count = workload.idle_pods;
    table.rate(&format!("{count} Wasm pods, {BATCH} at once: create → Running"), count, started.elapsed(), "");
    tokio::time::sleep(REST).await;
    let used_memory = free.saturating_sub(memory::available()?) / u64::try_from(count)?;
    let memory = memory::read_wasm(cluster.id())?;
    table.size(
        &format!("PSS with {count} Wasm pods, shim and worker"),
        (memory.wasm_shim + memory.wasm_worker) * 1024,
        "0.5 MB",
    );
    table.size(
        "- decrease of the machine's free memory for each pod, with kernel, network and server",
        used_memory,
        "",
    );
    table.size(&format!("PSS of the agent, {count} Wasm pods"), memory.agent * 1024, "");
    table.size(&format!("PSS of the server, {count} Wasm pods"), memory.server * 1024, "");
    progress(&format!("measuring {count} idle pods for {:?}", workload.idle));
    let agent = memory::child(cluster.id(), "node-role")?;
    let (started, before) = (Instant::now(), cpu_time::of_process(agent)?);
    tokio::time::sleep(workload.idle).await;
    let used = cpu_time::of_process(agent)?.saturating_sub(before).div_f64(started.elapsed().as_secs_f64());
    table.times(&format!("CPU time per second of the agent, {count} idle Wasm pods"), &[used], "");
    Ok(())
}
