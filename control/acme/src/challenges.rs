//! Hands HTTP-01 challenges to the nodes. The CA can arrive at any of them, so it is told only when all are ready.

use std::collections::BTreeSet;
use std::time::Duration;

use api::acme::{CHALLENGES_ANNOTATION, Challenge, Challenges, SERVED_ANNOTATION};
use api::gateway::NODE_STATUS_ANNOTATION;
use api::json;
use api::meta::Resource;
use api::view::View;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use crate::cluster::Cluster;
use crate::error::OrderError;

/// Maximum wait for the nodes. After it, one node is enough: the others may be down.
const NODES_TIMEOUT: Duration = Duration::from_secs(15);
/// Interval at which the nodes are checked.
const NODES_INTERVAL: Duration = Duration::from_millis(100);

/// The writer of the annotation. It keeps the challenges of other orders, including those of an earlier leader.
#[derive(Debug, Default)]
pub(crate) struct ChallengePublisher(Mutex<()>);

impl ChallengePublisher {
    /// Replaces the challenges of some hosts, and returns the generation that has the new ones.
    async fn replace(
        &self,
        cluster: &Cluster,
        hosts: &BTreeSet<String>,
        new: Vec<Challenge>,
    ) -> Result<u64, OrderError> {
        let _writing = self.0.lock().await;
        let view = cluster.view();
        let current = Challenges::of(&view);
        let others = current.items.iter().filter(|challenge| !hosts.contains(&challenge.host));
        let items: Vec<Challenge> = others.cloned().chain(new).collect();
        if items == current.items {
            return Ok(current.generation);
        }

        let next = Challenges { generation: view.revision().0, items };
        let text = (!next.items.is_empty()).then(|| json!(next).to_string());
        cluster.annotate_class(CHALLENGES_ANNOTATION, text.as_deref()).await?;
        Ok(next.generation)
    }

    /// Publishes the challenges of an order, and waits until the nodes answer them.
    pub(crate) async fn publish(
        &self,
        cluster: &Cluster,
        hosts: &BTreeSet<String>,
        challenges: Vec<Challenge>,
    ) -> Result<(), OrderError> {
        let generation = self.replace(cluster, hosts, challenges).await?;
        let start = cluster.seam.moment();
        loop {
            let (ready, behind) = count_nodes(&cluster.view(), generation);
            let is_late = cluster.seam.moment().since(start) >= NODES_TIMEOUT;
            match ready {
                0 if is_late => return Err(OrderError::NoProxy),
                1.. if behind == 0 || is_late => return Ok(()),
                _ => cluster.seam.sleep(NODES_INTERVAL).await,
            }
        }
    }

    pub(crate) async fn withdraw(&self, cluster: &Cluster, hosts: &BTreeSet<String>) -> Result<(), OrderError> {
        self.replace(cluster, hosts, Vec::new()).await.map(drop)
    }
}

/// Numbers of the ready nodes with a proxy that answer a generation of challenges, and that do not yet.
fn count_nodes(view: &View, generation: u64) -> (usize, usize) {
    let (mut ready, mut behind) = (0, 0);
    let nodes =
        view.list(&Resource::new("", "nodes"), None).filter(|record| record.body.contains(NODE_STATUS_ANNOTATION));
    for node in nodes.filter_map(|record| record.decode::<Value>().ok()) {
        let mut conditions = json::items(&node, "/status/conditions").iter();
        if !conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True") {
            continue;
        }
        let served =
            node["metadata"]["annotations"][SERVED_ANNOTATION].as_str().and_then(|text| text.parse::<u64>().ok());
        if served >= Some(generation) { ready += 1 } else { behind += 1 }
    }
    (ready, behind)
}
