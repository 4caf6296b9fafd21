//! Networks. One is a bridge with its subnets, or a macvlan or ipvlan on an interface of the node, and a scope of names.
//!
//! [`uplinks`] sets up the node's side, with subnets that [`subnets`] chooses. [`endpoints`] connects containers, with the
//! [`addresses`] and the [`routing`] that follow from all records. [`ports`] publishes their ports, and [`names`] resolves
//! their names.

mod addresses;
mod attachment;
mod endpoints;
mod name_files;
mod names;
mod ports;
mod routing;
mod subnets;
mod uplinks;

use std::sync::Arc;

use api::ip_range::IpRange;
use network::containers::Uplink;
use registry_client::Digest;
use serde::{Deserialize, Serialize};

use crate::containers::ContainerRecord;
use crate::engine::{Engine, Objects, by_prefix};
use crate::error::{Error, Result, blocking, log_failure};
use crate::filters::Filters;
use crate::model::{Labels, NetworkSpec};
use crate::spec::network_options::NetworkOptions;
use crate::spec::networks::{Subnet, check_network};
use crate::{spec, time};
pub(crate) use attachment::Attachment;
pub(crate) use endpoints::NetworkResources;
pub(crate) use names::ContainerDns;
pub use ports::PortForwarder;
pub(crate) use ports::PublishedPort;
pub use subnets::AddressPool;

/// The network of containers that name none. Its members do not resolve each other's names.
pub(crate) const BRIDGE: &str = "bridge";
/// The network namespace of the node.
const HOST: &str = "host";
/// Only the loopback interface.
const NONE: &str = "none";

/// A network.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct NetworkRecord {
    pub(crate) id: String,
    pub(crate) created: i64,
    pub(crate) spec: NetworkSpec,
    /// The subnets that the engine has chosen, for the address families in which the user has given none.
    #[serde(default)]
    pub(crate) allocated: Vec<IpRange>,
}

impl NetworkRecord {
    /// Returns the networks that every engine has. Their ids follow from the engine's.
    pub(crate) fn built_in(engine: &str) -> [Self; 3] {
        [(BRIDGE, "bridge"), (HOST, "host"), (NONE, "null")].map(|(name, driver)| Self {
            id: Digest::of(format!("{engine}/{name}").as_bytes()).hex().to_owned(),
            created: time::now(),
            spec: NetworkSpec { name: name.to_owned(), driver: driver.to_owned(), ..NetworkSpec::default() },
            allocated: Vec::new(),
        })
    }

    pub(crate) fn is_built_in(&self) -> bool {
        [BRIDGE, HOST, NONE].contains(&self.spec.name.as_str())
    }

    /// Whether its members have an interface in it.
    pub(crate) fn has_interfaces(&self) -> bool {
        ![HOST, NONE].contains(&self.spec.name.as_str())
    }

    /// Returns its subnets, those of the user first.
    pub(crate) fn subnets(&self) -> Vec<Subnet> {
        let chosen = spec::networks::subnets(&self.spec).unwrap_or_default();
        chosen.into_iter().chain(self.allocated.iter().copied().map(Subnet::whole)).collect()
    }

    /// Returns its options, which were validated at its creation.
    pub(crate) fn options(&self) -> NetworkOptions {
        NetworkOptions::parse(&self.spec).unwrap_or_default()
    }

    /// Whether it leads nowhere else.
    pub(crate) fn is_internal(&self) -> bool {
        self.spec.internal || (self.spec.driver != "bridge" && self.has_interfaces() && self.options().parent.is_none())
    }
}

impl Objects {
    /// Whether a network has a running container.
    pub(crate) fn has_members(&self, network: &str) -> bool {
        let is_member = |record: &ContainerRecord| record.state.run.is_some() && record.networks.contains_key(network);
        self.containers.values().any(|container| container.read(is_member))
    }
}

impl Engine {
    /// Finds the network that a client means: by its id, its name, or the beginning of its id, in this order.
    pub(crate) fn find_network(&self, name: &str) -> Result<Arc<NetworkRecord>> {
        let objects = self.objects();
        let by_id = objects.networks.values().find(|network| network.id == name);
        let found = match by_id.or_else(|| objects.networks.get(if name == "default" { BRIDGE } else { name })) {
            Some(network) => Some(network),
            None => by_prefix(objects.networks.values().map(|network| (&network.id, network)), name)?,
        };
        found.cloned().ok_or_else(|| no_such_network(name))
    }

    /// Returns the network with a name, as the records of containers have it.
    pub(crate) fn network_named(&self, name: &str) -> Option<Arc<NetworkRecord>> {
        self.objects().networks.get(name).cloned()
    }

    pub(crate) fn networks(&self) -> Vec<Arc<NetworkRecord>> {
        self.objects().networks.values().cloned().collect()
    }

    pub(crate) async fn create_network(&self, mut spec: NetworkSpec) -> Result<Arc<NetworkRecord>> {
        check_network(&spec)?;
        if spec.driver.is_empty() {
            "bridge".clone_into(&mut spec.driver);
        }
        let mut network = NetworkRecord { id: self.new_id(), created: time::now(), spec, allocated: Vec::new() };

        let _networks = self.network_lock.lock().await;
        self.check_names_are_free(&network)?;
        network.allocated = self.allocate_subnets(&network).await?;
        let network = Arc::new(network);

        // The record comes first, so that a crash leaves no bridge without one.
        self.store_network(&network).await?;
        if let Err(error) = self.create_uplink(&network).await {
            log_failure(self.delete_network(&network).await);
            return Err(error);
        }

        self.objects().networks.insert(network.spec.name.clone(), Arc::clone(&network));
        self.publish_network(&network, "create", &[]);
        Ok(network)
    }

    fn check_names_are_free(&self, network: &NetworkRecord) -> Result<()> {
        let name = &network.spec.name;
        if name == "default" || self.objects().networks.contains_key(name) {
            return Err(Error::Conflict(format!("network with name {name} already exists")));
        }

        let uplink = self.uplink(network);
        let has_bridge = |uplink: &Uplink| matches!(uplink, Uplink::Bridge { .. });
        match self.network_with_uplink(uplink.name()) {
            Some(other) if has_bridge(&uplink) || has_bridge(&self.uplink(&other)) => {
                Err(Error::Forbidden(format!("the interface {} belongs to network {}", uplink.name(), other.spec.name)))
            }
            _ => Ok(()),
        }
    }

    /// Deletes the uplink and the record of a network that is not among the engine's.
    async fn delete_network(&self, network: &NetworkRecord) -> Result<()> {
        self.remove_uplink(network).await?;
        let (files, id) = (self.network_files.clone(), network.id.clone());
        blocking(move || files.delete(&id)).await
    }

    pub(crate) async fn remove_network(&self, network: &Arc<NetworkRecord>) -> Result<()> {
        let name = &network.spec.name;
        if network.is_built_in() {
            return Err(Error::Forbidden(format!("{name} is a pre-defined network and cannot be removed")));
        }

        let _networks = self.network_lock.lock().await;
        {
            // One step, so that no container joins in between.
            let mut objects = self.objects();
            if objects.networks.get(name).is_none_or(|current| current.id != network.id) {
                return Err(no_such_network(name));
            }
            if objects.has_members(name) {
                return Err(Error::Forbidden(format!(
                    "error while removing network: network {name} has active endpoints"
                )));
            }
            objects.networks.remove(name);
        }

        let deleted = self.delete_network(network).await;
        deleted.inspect_err(|_| drop(self.objects().networks.insert(name.clone(), Arc::clone(network))))?;
        log_failure(self.update_rules().await);
        self.publish_network(network, "destroy", &[]);
        Ok(())
    }

    /// Removes the networks without running containers that match filters. Returns their names.
    pub(crate) async fn prune_networks(&self, filters: &Filters) -> Result<Vec<String>> {
        let until = filters.until()?;
        let mut names = Vec::new();
        for network in self.networks() {
            if network.created >= until || !filters.allows_labels(&network.spec.labels) {
                continue;
            }
            match self.remove_network(&network).await {
                Ok(()) => names.push(network.spec.name.clone()),
                Err(Error::Forbidden(_) | Error::NotFound(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(names)
    }

    fn publish_network(&self, network: &NetworkRecord, action: &str, details: &[(&str, &str)]) {
        let own = [("name", network.spec.name.as_str()), ("type", &network.spec.driver)];
        self.events.publish("network", action, &network.id, Labels::new(), &[&own, details].concat());
    }
}

pub(crate) fn no_such_network(name: &str) -> Error {
    Error::NotFound(format!("network {name} not found"))
}
