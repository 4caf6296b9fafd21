//! Benchmark of the way from a workload to its pods: pods that get a node, Deployments that are rolled out at once, and one
//! that is scaled up and down. The nodes are simulated. The same work is done by kube-apiserver, kube-controller-manager,
//! kube-scheduler and etcd, if they are installed; `KUBE_APISERVER`, `KUBE_CONTROLLER_MANAGER` and `KUBE_SCHEDULER` may name
//! the first three. These components may send as many requests as they want, and work on as many objects at once as Bireme.
//!
//! `cargo xtask bench workloads` takes some minutes and needs an otherwise idle machine: clients and servers share it.
//! `--pods=1000 --nodes=100` is a short run, `--part=placing`, `plugin`, `rollout`, `scaling` or `dashboard` measures one
//! part, and `BIREME_MEASURED` names another binary to measure instead.

mod cluster;
mod dashboard;
mod kubernetes_cluster;
mod nodes;
mod placing;
mod pods;
mod rollout;
mod scaling;
mod sizes;

use std::path::Path;
use std::time::Duration;

use crate::common::measured_binary;
use crate::common::table::{Table, load_average, progress};
use crate::support::control_plane::{ControlPlane, Member};
use cluster::Cluster;
use kubernetes_cluster::KubernetesCluster;
use nodes::Nodes;
use sizes::{Part, Sizes};

/// Runs the benchmark.
pub(crate) fn run(arguments: &[String]) -> anyhow::Result<()> {
    let sizes = Sizes::from_arguments(arguments)?;
    let tasks = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let before = load_average()?;
    let mut table = Table::default();
    let mut outcome = measure_bireme(&tasks, sizes, &mut table);
    if outcome.is_ok() {
        outcome = tasks.block_on(measure_kubernetes(sizes, &mut table));
    }
    // Show the measurements even if a later one failed.
    table.show(&before)?;
    outcome
}

/// The control plane of a binary with the default number of simulated nodes.
pub(crate) struct SimulatedCluster {
    nodes: Nodes,
    cluster: Cluster,
    /// Number of pods so far.
    pods: usize,
    tasks: tokio::runtime::Runtime,
    _control_plane: ControlPlane,
}

impl SimulatedCluster {
    pub(crate) fn start(binary: &Path) -> anyhow::Result<Self> {
        let control_plane = start(binary);
        let tasks = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
        let cluster = tasks.block_on(Cluster::of_member(&control_plane.members[0]))?;
        let nodes = tasks.block_on(Nodes::join(&cluster.target, Sizes::from_arguments(&[])?.nodes))?;
        tasks.block_on(pods::warm_up(&cluster, &nodes))?;
        Ok(Self { nodes, cluster, pods: 0, tasks, _control_plane: control_plane })
    }

    /// Creates more pods, and returns the time until all have a node.
    pub(crate) fn place(&mut self, count: usize) -> anyhow::Result<Duration> {
        let numbers = self.pods..self.pods + count;
        self.pods = numbers.end;
        let (_, took) = self.tasks.block_on(placing::place(&self.cluster, &self.nodes, numbers))?;
        Ok(took)
    }
}

fn start(binary: &Path) -> ControlPlane {
    let mut member = Member::new();
    binary.clone_into(&mut member.release);
    ControlPlane::start(vec![member])
}

fn measure_bireme(tasks: &tokio::runtime::Runtime, sizes: Sizes, table: &mut Table) -> anyhow::Result<()> {
    let control_plane = start(&measured_binary());
    let member = &control_plane.members[0];
    tasks.block_on(async {
        let cluster = Cluster::of_member(member).await?;
        measure(sizes, &cluster, table).await
    })
}

async fn measure_kubernetes(sizes: Sizes, table: &mut Table) -> anyhow::Result<()> {
    let folder = tempfile::Builder::new().prefix("bireme-bench-").tempdir()?;
    match KubernetesCluster::start(folder.path()).await? {
        Ok(kubernetes) => measure(sizes, &kubernetes.cluster(), table).await,
        Err(missing) => {
            println!("there is no comparison with Kubernetes: {missing}");
            Ok(())
        }
    }
}

/// Runs all measurements on one cluster.
async fn measure(sizes: Sizes, cluster: &Cluster, table: &mut Table) -> anyhow::Result<()> {
    progress(&format!("{}{} nodes join", cluster.prefix, sizes.nodes));
    let nodes = Nodes::join(&cluster.target, sizes.nodes).await?;
    pods::warm_up(cluster, &nodes).await?;
    if sizes.includes(Part::Placing) {
        placing::measure(sizes, cluster, &nodes, table).await?;
    }
    // Kubernetes has no such plugins.
    if sizes.includes(Part::Plugin) && cluster.data.is_some() {
        placing::measure_plugin(sizes, cluster, &nodes, table).await?;
    }
    if sizes.includes(Part::Rollout) {
        rollout::measure(sizes, cluster, &nodes, table).await?;
    }
    if sizes.includes(Part::Scaling) {
        scaling::measure(sizes, cluster, &nodes, table).await?;
    }
    if let Some(data) = cluster.data.as_ref().filter(|_| sizes.includes(Part::Dashboard)) {
        dashboard::measure(sizes, cluster, data.join("kubeconfig"), &nodes, table).await?;
    }
    Ok(())
}
