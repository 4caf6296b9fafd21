//! Networks. One is a set of containers that may connect to each other, and a scope of names.
//!
//! [`endpoints`] connects containers, [`ports`] publishes their ports, and [`names`] resolves their names.

mod endpoints;
mod names;
mod ports;

use std::sync::Arc;

use api::ip_range::IpRange;
use registry_client::Digest;
use serde::{Deserialize, Serialize};

use crate::containers::ContainerRecord;
use crate::engine::{Engine, Objects, by_prefix};
use crate::error::{Error, Result, blocking, log_failure};
use crate::filters::Filters;
use crate::model::{Labels, NetworkSpec};
use crate::spec::networks::{check_network, subnets};
use crate::time;
pub(crate) use endpoints::NetworkResources;
pub(crate) use ports::PublishedPort;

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
}

impl NetworkRecord {
    /// Returns the networks that every engine has. Their ids follow from the engine's.
    pub(crate) fn built_in(engine: &str) -> [Self; 3] {
        [(BRIDGE, "bridge"), (HOST, "host"), (NONE, "null")].map(|(name, driver)| Self {
            id: Digest::of(format!("{engine}/{name}").as_bytes()).hex().to_owned(),
            created: time::now(),
            spec: NetworkSpec { name: name.to_owned(), driver: driver.to_owned(), ..NetworkSpec::default() },
        })
    }

    pub(crate) fn is_built_in(&self) -> bool {
        [BRIDGE, HOST, NONE].contains(&self.spec.name.as_str())
    }

    /// Returns its own subnets.
    pub(crate) fn ranges(&self) -> Vec<IpRange> {
        subnets(&self.spec).unwrap_or_default().into_iter().map(|subnet| subnet.range).collect()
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
    /// Finds a network by its name, or the beginning of its id.
    pub(crate) fn find_network(&self, name: &str) -> Result<Arc<NetworkRecord>> {
        let objects = self.objects();
        let found = match objects.networks.get(if name == "default" { BRIDGE } else { name }) {
            Some(network) => Some(network),
            None => by_prefix(objects.networks.values().map(|network| (&network.id, network)), name)?,
        };
        found.cloned().ok_or_else(|| no_such_network(name))
    }

    pub(crate) fn networks(&self) -> Vec<Arc<NetworkRecord>> {
        self.objects().networks.values().cloned().collect()
    }

    pub(crate) async fn create_network(&self, mut spec: NetworkSpec) -> Result<Arc<NetworkRecord>> {
        check_network(&spec)?;
        "bridge".clone_into(&mut spec.driver);
        let network = Arc::new(NetworkRecord { id: self.new_id(), created: time::now(), spec });

        let _networks = self.network_lock.lock().await;
        let name = &network.spec.name;
        if name == "default" || self.objects().networks.contains_key(name) {
            return Err(Error::Conflict(format!("network with name {name} already exists")));
        }
        self.check_subnets(&network)?;

        let (files, record) = (self.network_files.clone(), Arc::clone(&network));
        blocking(move || {
            let stored = files.stage(&record.id, &record).and_then(|_| files.commit(&record.id));
            stored.inspect_err(|_| log_failure(files.discard(&record.id)))
        })
        .await?;
        self.objects().networks.insert(name.clone(), Arc::clone(&network));
        self.publish_network(&network, "create", &[]);
        Ok(network)
    }

    /// Refuses subnets whose addresses are in use, and IPv6 without addresses.
    fn check_subnets(&self, network: &NetworkRecord) -> Result<()> {
        let (own, cluster) = (network.ranges(), &self.config.pod_ranges);
        if network.spec.enable_ipv6 && own.iter().chain(cluster).all(|range| range.address.is_ipv4()) {
            return Err(Error::unsupported("--ipv6 without an IPv6 --subnet on a cluster without IPv6"));
        }

        let others = self.networks().into_iter().flat_map(|other| other.ranges());
        let mut used = others.chain(cluster.iter().chain(&self.config.service_ranges).copied());
        let overlap = used.find(|used| own.iter().any(|own| own.contains(used.first()) || used.contains(own.first())));
        overlap.map_or(Ok(()), |used| {
            Err(Error::Forbidden(format!("Pool overlaps with other one on this address space: {used}")))
        })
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

        let (files, id) = (self.network_files.clone(), network.id.clone());
        let deleted = blocking(move || files.delete(&id)).await;
        deleted.inspect_err(|_| drop(self.objects().networks.insert(name.clone(), Arc::clone(network))))?;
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

fn no_such_network(name: &str) -> Error {
    Error::NotFound(format!("network {name} not found"))
}
