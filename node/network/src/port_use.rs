//! Which ports of Services are in use: a connection is open, or there was a new one. A Service whose pods start on demand
//! needs none while nobody uses it.
//!
//! The kernel knows this anyway, because it translates the addresses of all connections to Services. Asking it now and then
//! costs the connections themselves nothing.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;

use std_ext::CollectBTree;

use super::conntrack::{DESTINATION_REPLACED, Flow, list_flows};
use super::contract::{PortAddress, ServicePort};
use super::family::Family;
use super::held::find_port;
use super::netlink::NetlinkSocket;

/// Remembers which closed connections have been counted. The kernel keeps them for up to two minutes.
#[derive(Debug, Default)]
pub(crate) struct PortUse {
    closed: HashSet<Vec<u8>>,
}

impl PortUse {
    /// Returns the ports with `is_on_demand` that have been used since the last call. Acts in the network namespace of the
    /// calling thread.
    pub(crate) async fn update(&mut self, ports: &[ServicePort]) -> io::Result<BTreeSet<PortAddress>> {
        let served = ports.iter().filter(|port| port.is_on_demand && !port.is_held());
        let served: BTreeMap<PortAddress, &ServicePort> =
            served.map(|port| (port.port_address(), port)).collect_btree();
        if served.is_empty() {
            self.closed.clear();
            return Ok(BTreeSet::new());
        }
        let socket = NetlinkSocket::netfilter()?;
        let families: BTreeSet<Family> = served.keys().map(|port| Family::of(port.address)).collect_btree();
        let list = move || {
            let lists = families.into_iter().map(|family| list_flows(&socket, family, Some(DESTINATION_REPLACED)));
            lists.collect::<io::Result<Vec<_>>>()
        };
        let flows = tokio::task::spawn_blocking(list).await.unwrap_or_else(|error| Err(io::Error::other(error)))?;
        Ok(self.count(&served, flows.into_iter().flatten()))
    }

    fn count(
        &mut self,
        served: &BTreeMap<PortAddress, &ServicePort>,
        flows: impl Iterator<Item = Flow>,
    ) -> BTreeSet<PortAddress> {
        let addresses = served.keys().copied().collect_btree();
        let (mut used, mut closed) = (BTreeSet::new(), HashSet::new());
        for flow in flows {
            let Some(address) = find_port(&addresses, flow.protocol, flow.destination) else { continue };
            // The kernel remembers connections with pods that are gone for days.
            let mut endpoints = served.get(&address).into_iter().flat_map(|port| &port.endpoints);
            if endpoints.any(|(endpoint, _)| *endpoint == flow.endpoint.ip())
                && (!flow.is_closed || !self.closed.contains(&flow.id))
            {
                used.insert(address);
            }
            if flow.is_closed {
                closed.insert(flow.id);
            }
        }
        self.closed = closed;
        used
    }
}
