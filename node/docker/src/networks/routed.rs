//! Containers that release 1cf32583 has started, and that still run.
//!
//! Such a container has a single routed interface with an address of the pods' range, whichever networks it is in. Its servers
//! may be bound to that address, and its neighbours may have resolved it, so the interface stays until the container ends. The
//! packet filter links it to the bridges of its networks, whose members get a route to it.

use std::collections::BTreeMap;
use std::net::IpAddr;

use api::ip_range::IpRange;
use network::containers::{ContainerRules, Route, Segment};
use serde::{Deserialize, Serialize};

use super::routing::gateway_of;
use super::{Attachment, PublishedPort};
use crate::containers::ContainerRecord;
use crate::engine::{Engine, Objects};

/// The interface of such a container.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RoutedInterface {
    /// Name of the node's end.
    pub(crate) name: String,
    /// Its addresses in the node's range of pods.
    pub(crate) addresses: Vec<IpAddr>,
    /// Its MAC address, unless the settings have another one.
    link_address: [u8; 6],
    /// Its addresses in the subnets of each of its networks, by the network's name. They stay reserved if it leaves one.
    pub(crate) assigned: BTreeMap<String, Vec<IpAddr>>,
    settings: Settings,
    ports: Vec<PublishedPort>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Settings {
    /// Further addresses, each with its subnet.
    addresses: Vec<(IpAddr, Option<IpRange>)>,
    link_address: Option<[u8; 6]>,
}

impl RoutedInterface {
    /// Returns the attachment with which its container continues.
    pub(crate) fn attachment(&self) -> Attachment {
        Attachment { ports: self.ports.clone(), ..Attachment::default() }
    }

    pub(crate) fn mac(&self) -> [u8; 6] {
        self.settings.link_address.unwrap_or(self.link_address)
    }

    /// Returns the addresses under which members of a network reach it.
    pub(super) fn addresses_in(&self, network: &str) -> Vec<IpAddr> {
        let assigned = self.assigned.get(network).map_or(&[][..], Vec::as_slice);
        let lacks_family = |address: &&IpAddr| assigned.iter().all(|other| other.is_ipv4() != address.is_ipv4());
        assigned.iter().chain(self.addresses.iter().filter(lacks_family)).copied().collect()
    }
}

impl Objects {
    /// Returns the routed interfaces in a network.
    fn routed_members(&self, network: &str) -> Vec<RoutedInterface> {
        self.containers
            .values()
            .filter_map(|container| container.read(|record| record.routed_in(network).cloned()))
            .collect()
    }

    /// Returns the routes from a container to the routed interfaces in its networks.
    pub(super) fn routes_to_routed(&self, record: &ContainerRecord) -> Vec<Route> {
        let mut routes: Vec<Route> = Vec::new();
        for (name, endpoint) in record.attachment().iter().flat_map(|attachment| &attachment.endpoints) {
            let Some(network) = self.networks.get(name) else { continue };
            for address in self.routed_members(name).iter().flat_map(|routed| routed.addresses_in(name)) {
                let destination = IpRange { address, prefix_length: if address.is_ipv4() { 32 } else { 128 } };
                let gateway = gateway_of(network, endpoint, address.is_ipv4());
                if gateway.is_some() && routes.iter().all(|route| route.destination != destination) {
                    routes.push(Route { destination, interface: endpoint.interface.name.clone(), gateway });
                }
            }
        }
        routes
    }
}

impl Engine {
    /// Adds the routed interfaces to the rules.
    pub(super) fn add_routed_rules(&self, objects: &Objects, rules: &mut ContainerRules) {
        let segment = |record: &ContainerRecord| {
            let interface = record.routed()?.name.clone();
            Some(Segment {
                interface,
                subnets: Vec::new(),
                is_internal: objects.is_internal(record),
                is_masqueraded: true,
            })
        };
        let segments: Vec<Segment> =
            objects.containers.values().filter_map(|container| container.read(segment)).collect();
        if segments.is_empty() {
            return;
        }
        rules.segments.extend(segments);

        for (name, network) in &objects.networks {
            let routed = objects.routed_members(name).into_iter().map(|routed| routed.name);
            let (routed, bridge): (Vec<String>, _) = (routed.collect(), self.uplink(network).name().to_owned());
            for first in &routed {
                rules.links.insert((bridge.clone(), first.clone()));
                rules.links.extend(routed.iter().chain([&bridge]).map(|second| (first.clone(), second.clone())));
            }
        }
    }
}
