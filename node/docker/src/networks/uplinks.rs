//! The node's side of networks: their subnets, and their bridges or parents.

use std::sync::Arc;

use api::ip_range::IpRange;
use network::containers::{Bridge, Uplink};

use super::subnets::{AddressPool, UsedRanges};
use super::{NetworkRecord, no_such_network};
use crate::engine::Engine;
use crate::error::{Error, Result, blocking, log_failure};
use crate::spec::networks::subnets;

impl Engine {
    /// Returns the link of the node through which the members of a network are connected.
    pub(crate) fn uplink(&self, network: &NetworkRecord) -> Uplink {
        let options = network.options();
        options.parent.unwrap_or_else(|| Uplink::Bridge {
            name: options.bridge_name.unwrap_or_else(|| self.links.bridge_name(&network.id)),
            is_isolated: options.is_isolated,
        })
    }

    /// Prepares all networks. One that fails is tried again for each container that needs it.
    pub(crate) async fn prepare_networks(&self) {
        // The subnets that users have chosen come first, because the others can avoid them.
        let mut networks = self.networks();
        networks.sort_by_key(|network| network.spec.ipam.config.is_empty());
        for network in networks.iter().filter(|network| network.has_interfaces()) {
            log_failure(self.prepare_network(&network.spec.name).await.map(drop));
        }
    }

    /// Returns a network that has subnets and an uplink. The uplink is missing after a reboot, and a network of an earlier
    /// release may have neither.
    pub(super) async fn prepare_network(&self, name: &str) -> Result<Arc<NetworkRecord>> {
        let _networks = self.network_lock.lock().await;
        let mut network = self.objects().networks.get(name).cloned().ok_or_else(|| no_such_network(name))?;
        let is_complete = !network.subnets().is_empty();
        let is_ready = match self.uplink(&network) {
            Uplink::Bridge { name, .. } => {
                self.links.has_bridge(&name).await.map_err(Error::system("look for a bridge"))?
            }
            Uplink::Macvlan(..) | Uplink::Ipvlan(..) => true,
        };

        if !is_complete || !is_ready {
            let allocated = self.allocate_subnets(&network).await?;
            if allocated != network.allocated {
                network = Arc::new(NetworkRecord { allocated, ..NetworkRecord::clone(&network) });
                self.store_network(&network).await?;
                self.objects().networks.insert(name.to_owned(), Arc::clone(&network));
            }
        } else if network.options().parent.is_none() {
            return Ok(network);
        }
        self.create_uplink(&network).await.map(|()| network)
    }

    /// Checks the subnets that a user has given to a network, and returns those for its other address families. It keeps those
    /// that it has, unless the machine now uses them otherwise. The caller holds `network_lock`.
    pub(super) async fn allocate_subnets(&self, network: &NetworkRecord) -> Result<Vec<IpRange>> {
        let (mut used, uplink) = (self.used_ranges(network).await?, self.uplink(network));
        used.routes.retain(|route| route.interface.as_deref() != Some(uplink.name()));

        // A macvlan or ipvlan network is usually a part of the machine's own.
        let chosen: Vec<IpRange> = subnets(&network.spec)?.iter().map(|subnet| subnet.range).collect();
        let without_routes = UsedRanges { own: used.own.clone(), routes: Vec::new() };
        let avoided = if matches!(uplink, Uplink::Bridge { .. }) { &used } else { &without_routes };
        chosen.iter().try_for_each(|subnet| avoided.check(*subnet))?;

        let is_dual_stack = self.config.pod_ranges.iter().any(|range| range.address.is_ipv6());
        let has_ipv6 = network.spec.enable_ipv6 || network.options().has_ipv6.unwrap_or(is_dual_stack);
        let pools = [&self.config.address_pools[..], &[AddressPool::unique_local(&self.config.id)]].concat();
        let allocate = |is_ipv4: bool| {
            let earlier = network.allocated.iter().copied().find(|subnet| subnet.address.is_ipv4() == is_ipv4);
            earlier.filter(|subnet| used.is_free(*subnet)).map_or_else(|| used.choose(&pools, is_ipv4), Ok)
        };

        let families = [true].into_iter().chain(has_ipv6.then_some(false));
        families
            .filter(|is_ipv4| chosen.iter().all(|subnet| subnet.address.is_ipv4() != *is_ipv4))
            .map(allocate)
            .collect()
    }

    async fn used_ranges(&self, network: &NetworkRecord) -> Result<UsedRanges> {
        let routes = self.links.host_routes().await.map_err(Error::system("choose a subnet"))?;
        let others = self.networks().into_iter().filter(|other| other.id != network.id);
        let cluster = self.config.pod_ranges.iter().chain(&self.config.service_ranges).copied();
        let own = others.flat_map(|other| other.subnets()).map(|subnet| subnet.range).chain(cluster).collect();
        Ok(UsedRanges { own, routes })
    }

    pub(super) async fn store_network(&self, network: &Arc<NetworkRecord>) -> Result<()> {
        let (files, record) = (self.network_files.clone(), Arc::clone(network));
        blocking(move || {
            if files.directory(&record.id).exists() {
                return files.save(&record.id, &record);
            }
            let stored = files.stage(&record.id, &record).and_then(|_| files.commit(&record.id));
            stored.inspect_err(|_| log_failure(files.discard(&record.id)))
        })
        .await
    }

    pub(super) async fn create_uplink(&self, network: &NetworkRecord) -> Result<()> {
        let created = match self.uplink(network) {
            Uplink::Bridge { name, .. } => {
                let gateways =
                    network.subnets().into_iter().map(|subnet| IpRange { address: subnet.gateway, ..subnet.range });
                self.links
                    .create_bridge(&Bridge { name, gateways: gateways.collect(), mtu: network.options().mtu })
                    .await
            }
            parent => self.links.prepare_parent(parent.name()).await,
        };
        created.map_err(Error::system(format!("set up network {}", network.spec.name)))
    }

    /// Deletes the uplink of a network that is not among the engine's any more, unless another one has the same parent.
    pub(super) async fn remove_uplink(&self, network: &NetworkRecord) -> Result<()> {
        let uplink = self.uplink(network);
        if self.network_with_uplink(uplink.name()).is_some() {
            return Ok(());
        }
        self.links.remove(uplink.name()).await.map_err(Error::system(format!("remove network {}", network.spec.name)))
    }

    pub(super) fn network_with_uplink(&self, name: &str) -> Option<Arc<NetworkRecord>> {
        self.networks().into_iter().find(|other| other.has_interfaces() && self.uplink(other).name() == name)
    }
}
