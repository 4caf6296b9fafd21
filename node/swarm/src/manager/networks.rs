//! Overlay networks. Each has a namespace of its own, which is the scope of its names.

use docker::error::{Error, Result};
use docker::model::NetworkSpec;
use docker::orchestrator::SwarmKind;
use serde_json::json;

use super::{Manager, not_found, selector};
use crate::model::is_zero;
use crate::names::{self, KIND, RECORD};
use crate::object::{self, NAMESPACES, SERVICES, is_deleted};
use crate::record::{Network, Service};
use crate::translate::aliases;

impl Manager<'_> {
    pub(super) async fn networks(&self) -> Result<Vec<Network>> {
        let namespaces = self.client.list(NAMESPACES, &selector(SwarmKind::Network)).await?;
        namespaces.into_iter().filter(|namespace| !is_deleted(namespace)).map(Network::read).collect()
    }

    pub(super) async fn create_network(&self, spec: NetworkSpec) -> Result<String> {
        check(&spec)?;
        let _changes = self.changes.lock().await;
        for other in self.networks().await? {
            if other.spec.name == spec.name || other.spec.ingress && spec.ingress {
                return Err(Error::Conflict(format!("network with name {} already exists", other.spec.name)));
            }
        }

        // The name is generated, because the namespace of a network that was just removed exists for a while.
        let namespace = NAMESPACES.object(json!({"metadata": {
            "generateName": format!("docker-{}-", names::readable(&spec.name)),
            "labels": {KIND: SwarmKind::Network.to_string()},
            "annotations": {RECORD: json!(spec).to_string()},
        }}));
        Ok(names::id_of(&self.client.create(&namespace).await?))
    }

    pub(super) async fn remove_network(&self, id: &str) -> Result<()> {
        let _changes = self.changes.lock().await;
        let (networks, services) = futures::try_join!(self.networks(), self.services())?;
        let network =
            networks.iter().find(|network| network.id == id).ok_or_else(|| not_found(SwarmKind::Network, id))?;

        match services.iter().find(|service| is_attached(service, network)) {
            Some(user) => {
                Err(Error::Conflict(format!("network {} is in use by service {}", network.spec.name, user.spec().name)))
            }
            None => self.client.delete(NAMESPACES, network.object_name()).await,
        }
    }

    /// Writes the names of a network as they follow from all services.
    pub(super) async fn update_aliases(&self, network: &Network, services: &[Service]) -> Result<()> {
        let (namespace, desired) = (network.object_name(), aliases::objects(network, services, &self.config.domain));
        let existing = self.client.list_in(namespace, SERVICES, &selector(aliases::ALIAS)).await?;

        for alias in &desired {
            let current = existing.iter().find(|current| object::name(current) == alias.name());
            if current.is_none_or(|current| current["spec"]["externalName"] != alias.body["spec"]["externalName"]) {
                self.client.apply(alias).await?;
            }
        }
        for name in existing.iter().map(object::name).filter(|name| desired.iter().all(|alias| alias.name() != *name)) {
            self.client.delete_in(namespace, SERVICES, name).await?;
        }
        Ok(())
    }
}

fn is_attached(service: &Service, network: &Network) -> bool {
    service.spec().attachments().iter().any(|attachment| attachment.target == network.id)
}

fn check(spec: &NetworkSpec) -> Result<()> {
    names::check(&spec.name)?;
    let refused = [
        ("--opt encrypted", spec.options.contains_key("encrypted")),
        ("the options com.docker.network.*", spec.options.keys().any(|name| name.starts_with("com.docker.network."))),
        ("--subnet", !spec.ipam.config.iter().all(is_zero)),
        ("--ipam-driver", !matches!(spec.ipam.driver.as_str(), "" | "default")),
        ("--scope", !matches!(spec.scope.as_str(), "" | "swarm")),
        ("--config-only", spec.config_only),
        ("--config-from", !spec.config_from.network.is_empty()),
        ("--ipv4=false", spec.enable_ipv4 == Some(false)),
        ("--ipv6", spec.enable_ipv6),
    ];
    let refused = refused.into_iter().find(|(_, is_set)| *is_set);
    refused.map_or(Ok(()), |(flag, _)| Err(Error::unsupported(format!("{flag} for overlay networks"))))
}
