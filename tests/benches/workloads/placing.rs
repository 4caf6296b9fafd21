//! Pods that clients create, until the last one has a node.

use std::ops::Range;
use std::time::{Duration, Instant};

use serde_json::json;

use super::cluster::Cluster;
use super::nodes::{Nodes, Starting};
use super::pods::{PODS, create_pod, delete_all};
use super::sizes::Sizes;
use crate::common::load::{Outcome, drive};
use crate::common::plugin;
use crate::common::table::{Table, progress};
use crate::support::images::Images;

/// Clients that create pods.
const CLIENTS: usize = 32;

/// Nodes start no pod meanwhile, so that only the control plane is measured.
pub(crate) async fn measure(sizes: Sizes, cluster: &Cluster, nodes: &Nodes, table: &mut Table) -> anyhow::Result<()> {
    measure_with(sizes, cluster, nodes, cluster.prefix, table).await
}

/// Measures without and with a plugin that scores nodes by a label, twice, because later runs find warm caches.
pub(crate) async fn measure_plugin(
    sizes: Sizes,
    cluster: &Cluster,
    nodes: &Nodes,
    table: &mut Table,
) -> anyhow::Result<()> {
    let images = tokio::task::spawn_blocking(Images::serve).await?;
    for _ in 0..2 {
        measure_with(sizes, cluster, nodes, "without a plugin: ", table).await?;
        let spec = json!({"artifact": images.guest("plugin-scheduler"), "scheduling": {"weight": 1}});
        plugin::install(&cluster.target, "ratings", spec).await?;
        measure_with(sizes, cluster, nodes, "with a plugin that scores nodes: ", table).await?;
        plugin::remove(&cluster.target, "ratings").await?;
    }
    // It belongs to a runtime of its own, which must not end in a task.
    tokio::task::spawn_blocking(move || drop(images)).await?;
    Ok(())
}

/// Creates the pods with these numbers; those with lower numbers must exist. Returns the measurements of the requests,
/// and the time until all pods have a node.
pub(super) async fn place(
    cluster: &Cluster,
    nodes: &Nodes,
    numbers: Range<usize>,
) -> anyhow::Result<(Outcome, Duration)> {
    nodes.set_starting(Starting::Never);
    let started = Instant::now();
    let create = move |at| create_pod(&format!("pod-{:06}", numbers.start + at));
    let created = drive(&cluster.target, CLIENTS, numbers.len(), create).await?;
    nodes.wait_for("all pods to have a node", |pods| pods.bound == numbers.end).await?;
    Ok((created, started.elapsed()))
}

async fn measure_with(
    sizes: Sizes,
    cluster: &Cluster,
    nodes: &Nodes,
    prefix: &str,
    table: &mut Table,
) -> anyhow::Result<()> {
    progress(&format!("{prefix}placing {} pods", sizes.pods));
    let before = cluster.expense(nodes).await?;
    let (created, took) = place(cluster, nodes, 0..sizes.pods).await?;
    let goal = if prefix.is_empty() { "3,000, and 5 x Kubernetes" } else { "" };
    let label =
        format!("{prefix}{} pods on {} nodes, from the first request until all have a node", sizes.pods, sizes.nodes);
    table.rate(&label, sizes.pods, took, goal);
    table.rate(&format!("{prefix}- creating them alone"), sizes.pods, created.took, "");
    table.times(&format!("{prefix}- one of these requests"), &created.times, "");
    cluster.add_expense(before, sizes.pods, nodes, table).await?;
    delete_all(cluster, PODS).await?;
    nodes.wait_for("all pods to be deleted", |pods| pods.existing == 0).await
}
