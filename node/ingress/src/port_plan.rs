//! The ports on which a node must listen. The agent binds them, without building the routing tables.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::gateway::{self, Allocation, Placement, Topology, identity};
use serde_json::Value;

use crate::from_ingress::HttpPorts;

/// The ports of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PortPlan {
    /// The ports at which clients are expected.
    pub ports: BTreeMap<u16, PortUse>,
    /// The port on which the node listens, for each port about which the status of Gateways needs a report.
    pub listener_ports: BTreeMap<u16, u16>,
}

/// The way in which clients reach a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortUse {
    /// Directly, for Ingresses and for Gateways without an address of their own.
    Shared,
    /// Through the Service of one Gateway.
    Dedicated,
}

impl PortPlan {
    /// Returns the ports of the routing tables for these objects.
    #[must_use]
    pub fn new(ingresses: &[Arc<Value>], gateways: &gateway::Objects, numbers: HttpPorts) -> Self {
        let topology = Topology::new(gateways);
        let allocation = Allocation::new(gateways, &topology, ingresses, &|port| numbers.actual(port));
        let mut plan = Self::default();
        if ingresses.iter().any(|ingress| !allocation.refused_ingresses.contains_key(&identity(ingress))) {
            plan.ports.extend([numbers.http, numbers.https].map(|port| (port, PortUse::Shared)));
        }
        for (number, port) in &allocation.ports {
            plan.ports.insert(*number, if port.service_port.is_some() { PortUse::Dedicated } else { PortUse::Shared });
        }

        for (nth, placement) in &allocation.placements {
            match (placement, topology.gateways.get(*nth)) {
                (Placement::Shared, Some(gateway)) => {
                    let ports = gateway.bound_listeners().map(|(_, listener)| listener.port);
                    plan.listener_ports.extend(ports.map(|port| (port, numbers.actual(port))));
                }
                (Placement::Dedicated { ports, .. }, Some(_)) => {
                    plan.listener_ports.extend(ports.values().map(|port| (*port, *port)));
                }
                (Placement::Conflicted(_), _) | (_, None) => {}
            }
        }
        plan
    }
}
