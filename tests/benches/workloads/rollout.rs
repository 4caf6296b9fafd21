//! Deployments that all get another template at once.

use std::time::Instant;

use http::Method;
use serde_json::json;

use super::cluster::Cluster;
use super::nodes::{Nodes, Starting};
use super::pods::{DEPLOYMENTS, MERGE_PATCH, VERSION, create_deployment, delete_all};
use super::sizes::Sizes;
use crate::common::load::drive;
use crate::common::table::{Table, progress};
use crate::common::target::request;

/// Pods of each Deployment.
const REPLICAS: usize = 10;
/// Clients that create and patch Deployments.
const CLIENTS: usize = 16;

pub(crate) async fn measure(sizes: Sizes, cluster: &Cluster, nodes: &Nodes, table: &mut Table) -> anyhow::Result<()> {
    let (prefix, deployments) = (cluster.prefix, sizes.pods / REPLICAS);
    let pods = deployments * REPLICAS;
    progress(&format!("{prefix}creating {deployments} Deployments"));
    nodes.set_starting(Starting::AtOnce);
    let before = cluster.expense(nodes).await?;
    let started = Instant::now();
    drive(&cluster.target, CLIENTS, deployments, |at| create_deployment(&name(at), REPLICAS)).await?;
    nodes.wait_for("all pods of the Deployments to run", |counts| counts.ready == pods).await?;
    let label = format!("{prefix}{deployments} new Deployments of {REPLICAS} pods, until all are ready");
    table.rates(&label, &[started.elapsed()], started.elapsed(), "");
    cluster.add_expense(before, pods, nodes, table).await?;

    progress(&format!("{prefix}rolling them out"));
    let before = cluster.expense(nodes).await?;
    let started = Instant::now();
    let template = json!({"spec": {"template": {"metadata": {"labels": {VERSION: "2"}}}}}).to_string();
    let patch = move |at| request(Method::PATCH, &format!("{DEPLOYMENTS}/{}", name(at)), MERGE_PATCH, template.clone());
    drive(&cluster.target, CLIENTS, deployments, patch).await?;
    let is_complete = |counts: &super::nodes::PodCounts| counts.updated == pods && counts.existing == pods;
    let (ended, counts) = nodes.wait_while_changing(is_complete).await;
    let goal = if prefix.is_empty() { "half of Kubernetes" } else { "" };
    table.times(&format!("{prefix}all of them rolled out at once"), &[ended - started], goal);
    table.ratio(&format!("{prefix}- old pods that were left"), counts.existing - counts.updated, 1);
    cluster.add_expense(before, pods, nodes, table).await?;
    delete_all(cluster, DEPLOYMENTS).await?;
    nodes.wait_for("all pods of the Deployments to end", |counts| counts.existing == 0).await
}

fn name(at: usize) -> String {
    format!("service-{at:04}")
}
