//! Nodes. Their availability concerns only Docker's services, so draining one leaves its other pods alone.

use docker::error::{Error, Result};
use docker::model::decode;
use docker::orchestrator::{SwarmKind, Update};
use serde_json::{Map, Value, json};
use std_ext::CollectBTree;

use super::{Manager, check_version, not_found};
use crate::model::NodeSpec;
use crate::names::{AVAILABILITY, NODE_LABEL, SERVICE};
use crate::object::{self, NODES, PODS};
use crate::record::Node;

impl Manager<'_> {
    pub(super) async fn nodes(&self) -> Result<Vec<Node>> {
        Ok(self.client.list(NODES, "").await?.into_iter().map(Node::read).collect())
    }

    pub(super) async fn update_node(&self, id: &str, update: Update) -> Result<()> {
        let spec: NodeSpec = decode(update.spec)?;
        let _changes = self.changes.lock().await;
        let nodes = self.nodes().await?;
        let node = nodes.iter().find(|node| node.id == id).ok_or_else(|| not_found(SwarmKind::Node, id))?;
        check_version(update.version, node.version())?;

        if !spec.role.is_empty() && spec.role != node.role() {
            return Err(Error::unsupported(
                "changing the role of a node: run docker swarm init on a control-plane node",
            ));
        }
        let availability = match spec.availability.as_str() {
            "" | "active" => Value::Null,
            "pause" | "drain" => spec.availability.as_str().into(),
            other => return Err(Error::invalid("availability", other, "active, pause or drain")),
        };

        let removed = node.labels.keys().filter(|key| key.starts_with(NODE_LABEL));
        let mut labels: Map<String, Value> = removed.map(|key| (key.clone(), Value::Null)).collect_btree();
        labels.extend(spec.labels.iter().map(|(key, value)| (format!("{NODE_LABEL}{key}"), value.as_str().into())));
        labels.insert(AVAILABILITY.to_owned(), availability);
        self.client.patch(NODES, &node.name, &json!({"metadata": {"labels": labels}})).await?;

        if spec.availability == "drain" {
            let pods = self.client.list(PODS, SERVICE).await?;
            // The replacement of a finished pod of a Job would run it again.
            let is_evicted =
                |pod: &&Value| pod["spec"]["nodeName"] == node.name && pod["status"]["phase"] != "Succeeded";
            for pod in pods.iter().filter(is_evicted) {
                self.client.delete(PODS, object::name(pod)).await?;
            }
        }
        Ok(())
    }
}
