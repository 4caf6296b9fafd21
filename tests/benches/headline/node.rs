//! Startup times of a cluster and its pods, and what they cost when they are idle.

use std::path::Path;
use std::time::Duration;

use super::figures::{Figures, Unit};
use super::{Build, Containers, turns};
use crate::common::cluster_dir::{Cluster, ClusterDir};
use crate::common::cpu_time::MachineTime;
use crate::common::pods::{Pods, State};
use crate::common::table::progress;
use crate::common::{cpu_time, memory};
use crate::wasm::dense;

/// Number of clusters that are started.
const STARTS: usize = 21;
/// Number of pods of each kind that are started one after another.
const SERIAL_PODS: usize = 60;
/// Number of Wasm pods that run together, and of those that are created in a turn.
const IDLE_PODS: usize = 1000;
const BATCH: usize = 50;
/// Number of the first and of the last of these pods whose rates are compared.
const EDGE_PODS: usize = 250;
/// Number of dense containers that are started in a turn, and number of such turns.
const DENSE_CONTAINERS: usize = 1000;
const DENSE_TURNS: usize = 11;
/// Time until a cluster is idle.
const REST: Duration = Duration::from_secs(3);
/// Time for which an idle agent is watched. The work that it does every five minutes is not included.
const IDLE: Duration = Duration::from_mins(1);

/// A running cluster of one node. The fields are dropped in this order.
pub(crate) struct Node {
    pub(crate) pods: Pods,
    pub(crate) cluster: Cluster,
    pub(crate) dir: ClusterDir,
}

impl Node {
    pub(super) async fn start(binary: &Path, settings: &str) -> anyhow::Result<Self> {
        let dir = ClusterDir::of(binary)?;
        dir.configure(settings)?;
        let cluster = dir.up().await?;
        Ok(Self { pods: Pods::watch(&cluster.client).await?, cluster, dir })
    }

    fn agent_cpu_time(&self) -> anyhow::Result<Duration> {
        cpu_time::of_process(memory::child(self.cluster.id(), "node-role")?)
    }
}

/// Measures the start of a cluster.
pub(super) async fn starts(builds: &mut [Build]) -> anyhow::Result<()> {
    progress("starting clusters");
    for (_, at) in turns(STARTS, builds.len()) {
        let took = ClusterDir::of(&builds[at].binary)?.up().await?.api_ready;
        builds[at].figures.add_time("Start of a new cluster, until its API is ready", took);
    }
    Ok(())
}

/// Measures single pods, and the memory of a cluster that runs one pod of each kind.
pub(super) async fn few_pods(builds: &mut [Build], containers: &Containers) -> anyhow::Result<()> {
    progress("starting single pods");
    let kinds = [("Wasm", &containers.wasm), ("Linux", &containers.linux)];
    let mut nodes = Vec::new();
    for build in &*builds {
        let mut node = Node::start(&build.binary, "").await?;
        for (_, kind) in kinds {
            node.pods.create(&kind.pod(kind.name), State::Running).await?;
        }
        nodes.push(node);
    }

    tokio::time::sleep(REST).await;
    for (build, node) in builds.iter_mut().zip(&nodes) {
        let memory = memory::read(node.cluster.id())?;
        build.figures.add_size("Memory of the idle server", memory.server * 1024);
        build.figures.add_size("Memory of the idle agent", memory.agent * 1024);
    }

    for (label, kind) in kinds {
        for (turn, at) in turns(SERIAL_PODS, builds.len()) {
            let name = format!("{}-{turn}", kind.name);
            let took = nodes[at].pods.create(&kind.pod(&name), State::Running).await?;
            builds[at].figures.add_time(&format!("One {label} pod, from create to Running"), took);
            nodes[at].pods.delete(&name).await?;
        }
    }
    Ok(())
}

/// Measures the start of many dense containers and Wasm pods, and the node that runs them.
pub(super) async fn many_pods(builds: &mut [Build], containers: &Containers) -> anyhow::Result<()> {
    let mut nodes = Vec::new();
    for build in &*builds {
        let mut node = Node::start(&build.binary, &format!("node: {{maxPods: {}}}", IDLE_PODS + BATCH)).await?;
        node.pods.create(&containers.wasm.pod("first"), State::Running).await?;
        nodes.push(node);
    }

    progress("starting dense containers");
    for (_, at) in turns(DENSE_TURNS, builds.len()) {
        let before = cpu_time::of_machine()?;
        let took = dense::start(&mut nodes[at].pods, &containers.guest, DENSE_CONTAINERS).await?;
        let figures = &mut builds[at].figures;
        figures.add_rate(&format!("Start of {DENSE_CONTAINERS} dense containers"), DENSE_CONTAINERS, took);
        add_cpu_time(figures, "dense container", DENSE_CONTAINERS, &before)?;
        nodes[at].pods.delete_all(&dense::pod_names(DENSE_CONTAINERS)).await?;
    }

    progress("starting many Wasm pods");
    for (turn, at) in turns(IDLE_PODS / BATCH, builds.len()) {
        let numbers = turn * BATCH..(turn + 1) * BATCH;
        let batch: Vec<_> = numbers.clone().map(|number| containers.wasm.pod(&format!("pod-{number}"))).collect();
        let before = cpu_time::of_machine()?;
        let took = nodes[at].pods.create_all(&batch, State::Running).await?;

        let figures = &mut builds[at].figures;
        figures.add_rate(&format!("Start of {IDLE_PODS} Wasm pods, {BATCH} at once"), BATCH, took);
        add_cpu_time(figures, "pod", BATCH, &before)?;
        if numbers.end <= EDGE_PODS {
            figures.add_rate(&format!("The first {EDGE_PODS} of them"), BATCH, took);
        } else if numbers.start >= IDLE_PODS - EDGE_PODS {
            figures.add_rate(&format!("The last {EDGE_PODS} of them"), BATCH, took);
        }
    }
    idle_agents(builds, &nodes).await
}

/// Adds the CPU time that the machine has used since `before` for each of `count` items.
fn add_cpu_time(figures: &mut Figures, item: &str, count: usize, before: &MachineTime) -> anyhow::Result<()> {
    let (after, count) = (cpu_time::of_machine()?, u32::try_from(count)?);
    figures.add_time(&format!("Kernel CPU time per {item}"), after.kernel.saturating_sub(before.kernel) / count);
    figures.add_time(&format!("User CPU time per {item}"), after.user.saturating_sub(before.user) / count);
    Ok(())
}

/// Measures what the pods of the nodes cost while they are idle.
async fn idle_agents(builds: &mut [Build], nodes: &[Node]) -> anyhow::Result<()> {
    progress("watching idle pods");
    tokio::time::sleep(REST).await;
    let before = nodes.iter().map(Node::agent_cpu_time).collect::<anyhow::Result<Vec<_>>>()?;
    tokio::time::sleep(IDLE).await;
    for ((build, node), before) in builds.iter_mut().zip(nodes).zip(before) {
        let share = node.agent_cpu_time()?.saturating_sub(before).div_duration_f64(IDLE);
        build.figures.add("CPU usage of the agent with these pods", Unit::PercentOfCore, share * 100.0);
    }

    for (build, node) in builds.iter_mut().zip(nodes) {
        let memory = memory::read_wasm(node.cluster.id())?;
        build.figures.add_size("Memory of the agent with these pods", memory.agent * 1024);
        build.figures.add_size("Memory of the processes of each", (memory.wasm_shim + memory.wasm_worker) * 1024);
    }
    Ok(())
}
