//! One Deployment that is scaled up and down.

use std::time::{Duration, Instant};

use http::Method;
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::nodes::{Nodes, Starting};
use super::pods::{DEPLOYMENTS, JSON, MERGE_PATCH, create_deployment, delete, delete_all};
use super::sizes::Sizes;
use crate::common::load::send;
use crate::common::table::{Table, progress};
use crate::common::target::{Http1Connection, request};

const NAME: &str = "large";
const EVENTS: &str = "/api/v1/namespaces/default/events";
/// Time until the processes are idle and their memory is read.
const REST: Duration = Duration::from_secs(10);
/// Times that the Deployment is scaled up and down.
const ROUNDS: usize = 10;
/// Longest wait for the status of the Deployment, and the time between two looks at it.
const STATUS_LIMIT: Duration = Duration::from_secs(300);
const STATUS_INTERVAL: Duration = Duration::from_millis(10);

pub(crate) async fn measure(sizes: Sizes, cluster: &Cluster, nodes: &Nodes, table: &mut Table) -> anyhow::Result<()> {
    let prefix = cluster.prefix;
    nodes.set_starting(Starting::AtOnce);
    // A server closes connections that are idle for as long as these steps may take.
    let connect = async || cluster.target.connect_http1().await;
    send(&mut connect().await?, create_deployment(NAME, 0)?).await?;
    let memory = async |table: &mut Table, moment: &str| {
        tokio::time::sleep(REST).await;
        table.size(&format!("{prefix}- memory {moment}"), cluster.memory()?, "");
        anyhow::Ok(())
    };
    let scale = async |replicas: usize| {
        progress(&format!("{prefix}scaling a Deployment to {replicas} pods"));
        let patch = json!({"spec": {"replicas": replicas}}).to_string();
        send(&mut connect().await?, request(Method::PATCH, &format!("{DEPLOYMENTS}/{NAME}"), MERGE_PATCH, patch)?)
            .await?;
        nodes.wait_for("the pods to start or end", |pods| pods.ready == replicas && pods.existing == replicas).await
    };
    memory(table, "before").await?;
    for (from, to) in [(0, sizes.pods), (sizes.pods, 0)] {
        let before = cluster.expense(nodes).await?;
        let started = Instant::now();
        scale(to).await?;
        table.times(&format!("{prefix}one Deployment from {from} to {to} pods"), &[started.elapsed()], "");
        let watched = Instant::now();
        wait_for_status(&mut connect().await?, to).await?;
        table.times(&format!("{prefix}- then until the Deployment's status says so"), &[watched.elapsed()], "");
        cluster.add_expense(before, sizes.pods, nodes, table).await?;
        memory(table, &format!("with {to} pods")).await?;
    }
    if cluster.data.is_some() {
        delete_all(cluster, EVENTS).await?;
        memory(table, "without their events, which would stay for an hour").await?;
        // Memory that is free for reuse, or bounded, does not add up.
        for round in 2..=ROUNDS {
            scale(sizes.pods).await?;
            scale(0).await?;
            delete_all(cluster, EVENTS).await?;
            memory(table, &format!("after {round} such rounds")).await?;
        }
    }
    send(&mut connect().await?, delete(&format!("{DEPLOYMENTS}/{NAME}"))?).await?;
    Ok(())
}

/// Waits until the controllers have caught up with the pods.
async fn wait_for_status(connection: &mut Http1Connection, replicas: usize) -> anyhow::Result<()> {
    let started = Instant::now();
    loop {
        let (_, body) =
            send(connection, request(Method::GET, &format!("{DEPLOYMENTS}/{NAME}"), JSON, String::new())?).await?;
        let status = &serde_json::from_slice::<Value>(&body)?["status"];
        if ["replicas", "availableReplicas"].iter().all(|name| status[name].as_u64().unwrap_or(0) == replicas as u64) {
            return Ok(());
        }
        anyhow::ensure!(started.elapsed() < STATUS_LIMIT, "the status of the Deployment stays {status}");
        tokio::time::sleep(STATUS_INTERVAL).await;
    }
}
