//! Startup times of a cluster and its pods, and what they cost when they are idle.

use std::path::Path;
use std::time::{Duration, Instant};

use super::Containers;
use super::figures::{Figures, Unit};
use crate::common::cluster_dir::ClusterDir;
use crate::common::pods::{Pods, State};
use crate::common::{cpu_time, memory};
use crate::wasm::dense;

/// Number of clusters that are started.
const STARTS: usize = 5;
/// Number of pods of each kind that are started one after another.
const SERIAL_PODS: usize = 30;
/// Number of Wasm pods that run together, and of those that are created at once.
const IDLE_PODS: usize = 300;
const BATCH: usize = 50;
/// Number of dense containers.
const DENSE_CONTAINERS: usize = 1000;
/// Time until a cluster is idle.
const REST: Duration = Duration::from_secs(3);
/// Time for which an idle agent is watched: one period of its usage metrics.
const IDLE: Duration = Duration::from_secs(10);

/// Measures the start of a cluster, single pods, and the memory of a cluster that runs one pod of each kind.
pub(super) async fn few_pods(binary: &Path, containers: &Containers, figures: &mut Figures) -> anyhow::Result<()> {
    let mut starts = Vec::new();
    for _ in 0..STARTS {
        starts.push(ClusterDir::of(binary)?.up().await?.api_ready);
    }
    figures.add_times("Start of a new cluster, until its API is ready", &starts);

    let cluster_dir = ClusterDir::of(binary)?;
    let cluster = cluster_dir.up().await?;
    let mut pods = Pods::watch(&cluster.client).await?;
    let kinds = [("Wasm", &containers.wasm), ("Linux", &containers.linux)];
    for (_, kind) in kinds {
        pods.create(&kind.pod(kind.name), State::Running).await?;
    }
    tokio::time::sleep(REST).await;
    let memory = memory::read(cluster.id())?;
    figures.add_size("Memory of the idle server", memory.server * 1024);
    figures.add_size("Memory of the idle agent", memory.agent * 1024);

    for (label, kind) in kinds {
        let mut times = Vec::new();
        for at in 0..SERIAL_PODS {
            let name = format!("{}-{at}", kind.name);
            times.push(pods.create(&kind.pod(&name), State::Running).await?);
            pods.delete(&name).await?;
        }
        figures.add_times(&format!("One {label} pod, from create to Running"), &times);
    }
    Ok(())
}

/// Measures the start of many Wasm pods and dense containers, and the node that runs them.
pub(super) async fn many_pods(binary: &Path, containers: &Containers, figures: &mut Figures) -> anyhow::Result<()> {
    let cluster_dir = ClusterDir::of(binary)?;
    cluster_dir.configure(&format!("node: {{maxPods: {}}}", 2 * IDLE_PODS))?;
    let cluster = cluster_dir.up().await?;
    let mut pods = Pods::watch(&cluster.client).await?;
    pods.create(&containers.wasm.pod("first"), State::Running).await?;

    let took = dense::start(&mut pods, &containers.guest, DENSE_CONTAINERS).await?;
    figures.add_rate(&format!("Start of {DENSE_CONTAINERS} dense containers"), DENSE_CONTAINERS, took);
    pods.delete_all(&dense::pod_names(DENSE_CONTAINERS)).await?;

    let all: Vec<_> = (0..IDLE_PODS).map(|at| containers.wasm.pod(&format!("pod-{at}"))).collect();
    let started = Instant::now();
    for batch in all.chunks(BATCH) {
        pods.create_all(batch, State::Running).await?;
    }
    figures.add_rate(&format!("Start of {IDLE_PODS} Wasm pods, {BATCH} at once"), IDLE_PODS, started.elapsed());

    tokio::time::sleep(REST).await;
    let agent = memory::child(cluster.id(), "node-role")?;
    let before = cpu_time::of_process(agent)?;
    tokio::time::sleep(IDLE).await;
    let share = cpu_time::of_process(agent)?.saturating_sub(before).div_duration_f64(IDLE);
    figures.add("CPU usage of the agent with these pods", Unit::PercentOfCore, share * 100.0);

    let memory = memory::read_wasm(cluster.id())?;
    figures.add_size("Memory of the agent with these pods", memory.agent * 1024);
    figures.add_size("Memory of the processes of each", (memory.wasm_shim + memory.wasm_worker) * 1024);
    Ok(())
}
