//! Entering and leaving swarm mode. The managers are the nodes with the label [`MANAGER`].

use api::docker_swarm::NAMESPACE;
use docker::error::{Error, Result};
use docker::model::NetworkSpec;
use docker::orchestrator::SwarmKind;
use serde_json::{Value, json};

use super::{Manager, not_found};
use crate::describe::with_metadata;
use crate::names::{self, MANAGER};
use crate::object::{NAMESPACES, NODES};
use crate::record::Node;

impl Manager<'_> {
    /// Makes this node a manager of the services that the cluster has, and returns its id.
    pub(super) async fn join(&self) -> Result<String> {
        let id = self.own_node(&self.nodes().await?)?.id.clone();
        self.client.ensure(&NAMESPACES.object(json!({"metadata": {"name": NAMESPACE}}))).await?;

        // Published ports do not depend on this network, but tools expect it.
        if !self.networks().await?.iter().any(|network| network.spec.ingress) {
            let (name, driver) = ("ingress".to_owned(), "overlay".to_owned());
            self.create_network(NetworkSpec { name, driver, ingress: true, ..NetworkSpec::default() }).await?;
        }
        self.set_manager(Some("true")).await.map(|()| id)
    }

    pub(super) async fn leave(&self, force: bool) -> Result<()> {
        let is_last = !self.nodes().await?.iter().any(|node| node.is_manager() && node.name != self.config.node_name);
        if is_last && !force {
            return Err(Error::Unavailable(
                "This node is the last manager, so leaving removes all services, networks, secrets and configs. Use `--force` to do that".to_owned(),
            ));
        }

        if is_last {
            for service in self.services().await? {
                self.remove_service(&service.id).await?;
            }
            for network in self.networks().await? {
                self.remove_network(&network.id).await?;
            }
            for kind in [SwarmKind::Secret, SwarmKind::Config] {
                for file in self.data_files(kind).await? {
                    self.remove_data_file(kind, &file.id).await?;
                }
            }
        }
        self.set_manager(None).await
    }

    pub(super) async fn info(&self) -> Result<Value> {
        let path = format!("{}/{NAMESPACE}", NAMESPACES.path(""));
        let (nodes, namespace) = futures::try_join!(self.nodes(), self.client.get(&path))?;
        let (own, managers) = (self.own_node(&nodes)?, nodes.iter().filter(|node| node.is_manager()));
        let managers: Vec<Value> = managers.map(|node| json!({"NodeID": node.id, "Addr": node.address()})).collect();

        Ok(json!({
            "LocalNodeState": "active",
            "ControlAvailable": true,
            "NodeID": own.id,
            "NodeAddr": own.address(),
            "Nodes": nodes.len(),
            "Managers": managers.len(),
            "RemoteManagers": managers,
            "Cluster": with_metadata(&names::id_of(&namespace), &namespace, json!({"Spec": {"Name": "default"}})),
        }))
    }

    pub(super) fn own_node<'a>(&self, nodes: &'a [Node]) -> Result<&'a Node> {
        let name = &self.config.node_name;
        nodes.iter().find(|node| node.name == *name).ok_or_else(|| not_found(SwarmKind::Node, name))
    }

    async fn set_manager(&self, value: Option<&str>) -> Result<()> {
        self.client.patch(NODES, &self.config.node_name, &json!({"metadata": {"labels": {MANAGER: value}}})).await
    }
}
