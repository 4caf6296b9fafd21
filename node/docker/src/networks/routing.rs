//! The routes of containers and the rules of the node, as they follow from the records.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use api::ip_range::IpRange;
use network::containers::{ContainerRules, IpvlanMode, Route, Segment, Uplink};

use super::NetworkRecord;
use super::attachment::Endpoint;
use super::ports::PortTarget;
use crate::containers::ContainerRecord;
use crate::engine::{Engine, Objects};
use crate::error::{Error, Result};

/// Returns the gateway of the subnet in which an endpoint has its address of a family.
pub(super) fn gateway_of(network: &NetworkRecord, endpoint: &Endpoint, is_ipv4: bool) -> Option<IpAddr> {
    let address = endpoint.addresses().into_iter().find(|address| address.is_ipv4() == is_ipv4)?;
    network.subnets().iter().find(|subnet| subnet.range.contains(address)).map(|subnet| subnet.gateway)
}

fn unspecified(is_ipv4: bool) -> IpAddr {
    if is_ipv4 { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() }
}

impl Objects {
    /// Whether none of a container's networks leads anywhere else.
    pub(super) fn is_internal(&self, record: &ContainerRecord) -> bool {
        record.networks.keys().all(|name| self.networks.get(name).is_none_or(|network| network.is_internal()))
    }

    /// Returns the endpoints of a container with their networks, by priority.
    fn endpoints<'a>(&'a self, record: &'a ContainerRecord) -> impl Iterator<Item = (&'a NetworkRecord, &'a Endpoint)> {
        let names = record.networks_by_priority().into_iter();
        names.filter_map(|name| Some((&**self.networks.get(name)?, record.endpoint(name)?)))
    }

    /// Returns the routes that a container needs in addition to those to the subnets of its addresses.
    pub(super) fn routes(&self, record: &ContainerRecord) -> Vec<Route> {
        let mut routes = Vec::new();
        for (network, endpoint) in self.endpoints(record) {
            let (addresses, interface) = (endpoint.addresses(), &endpoint.interface.name);
            let others =
                network.subnets().into_iter().filter(|subnet| addresses.iter().all(|own| !subnet.range.contains(*own)));
            routes.extend(others.map(|subnet| Route {
                destination: subnet.range,
                interface: interface.clone(),
                gateway: None,
            }));
        }

        let default_route = |is_ipv4: bool| {
            let mut external = self.endpoints(record).filter(|(network, _)| !network.is_internal());
            external.find_map(|(network, endpoint)| {
                let gateway = gateway_of(network, endpoint, is_ipv4)?;
                let is_router =
                    matches!(network.options().parent, Some(Uplink::Ipvlan(_, IpvlanMode::L3 | IpvlanMode::L3S, _)));
                Some(Route {
                    destination: IpRange { address: unspecified(is_ipv4), prefix_length: 0 },
                    interface: endpoint.interface.name.clone(),
                    gateway: (!is_router).then_some(gateway),
                })
            })
        };
        routes.extend([true, false].into_iter().filter_map(default_route));
        routes
    }

    /// Returns the addresses to which the published ports of a container lead, unless none of its networks publishes ports.
    pub(super) fn port_target(&self, record: &ContainerRecord) -> Option<PortTarget> {
        let (network, endpoint) =
            self.endpoints(record).find(|(network, endpoint)| endpoint.has_peer && !network.is_internal())?;
        let options = network.options();
        let default_hosts = match options.binding_address.filter(|address| *address != unspecified(true)) {
            Some(address) => vec![address],
            None if network.spec.enable_ipv6 || options.has_ipv6 == Some(true) => {
                vec![unspecified(true), unspecified(false)]
            }
            None => vec![unspecified(true)],
        };
        Some(PortTarget { addresses: endpoint.addresses(), default_hosts })
    }
}

impl Engine {
    /// Makes the node's rules those of the present networks and published ports.
    pub(crate) async fn update_rules(&self) -> Result<()> {
        self.filter
            .set(|| self.rules(&self.objects()))
            .await
            .map_err(Error::system("load the rules of the containers' networks"))
    }

    fn rules(&self, objects: &Objects) -> ContainerRules {
        let mut rules = ContainerRules::default();
        for network in objects.networks.values().filter(|network| network.has_interfaces()) {
            let Uplink::Bridge { name, is_isolated } = self.uplink(network) else { continue };
            rules.links.extend((!is_isolated).then(|| (name.clone(), name.clone())));
            rules.segments.push(Segment {
                interface: name,
                subnets: network.subnets().iter().map(|subnet| subnet.range).collect(),
                is_internal: network.is_internal(),
                is_masqueraded: !network.options().keeps_source,
            });
        }

        for container in objects.containers.values().chain(objects.build_steps.values()) {
            container.read(|record| {
                rules.has_containers |= record.attachment().is_some();
                let ports = record.attachment().map(|attachment| &attachment.ports).filter(|ports| !ports.is_empty());
                let Some((ports, target)) = ports.and_then(|ports| Some((ports, objects.port_target(record)?))) else {
                    return;
                };
                rules.ports.extend(ports.iter().filter_map(|port| {
                    let address = target.addresses.iter().find(|address| address.is_ipv4() == port.host.is_ipv4())?;
                    Some((port.address(), SocketAddr::new(*address, port.port.number)))
                }));
            });
        }
        rules
    }
}
