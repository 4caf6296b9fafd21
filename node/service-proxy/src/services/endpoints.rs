//! Which endpoints of a port get connections, by the rules of kube-proxy 1.34: terminating ones only if none is ready,
//! those near the node if every endpoint has hints, and those of the node alone for the policy `Local`.

use std::collections::BTreeSet;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::ServicePort as Port;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointPort, EndpointSlice};
use network::contract::Protocol;
use std_ext::CollectBTree;

/// The node whose table is written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LocalNode {
    pub name: String,
    /// Its label `topology.kubernetes.io/zone`.
    pub zone: Option<String>,
}

/// An address of an endpoint, and what matters for its choice.
#[derive(Clone, Copy, Debug)]
struct Candidate<'a> {
    address: (IpAddr, u16),
    endpoint: &'a Endpoint,
    is_ready: bool,
    /// Whether it answers. Ready ones do, too.
    is_serving: bool,
    is_terminating: bool,
}

/// Endpoints of a port in one address family.
#[derive(Debug)]
pub(crate) struct PortEndpoints<'a> {
    candidates: Vec<Candidate<'a>>,
    node: &'a LocalNode,
}

impl<'a> PortEndpoints<'a> {
    /// Finds them in the slices of a Service. `unready` ones count as ready for `publishNotReadyAddresses`.
    pub(crate) fn find(
        slices: &[&'a EndpointSlice],
        port: &Port,
        protocol: Protocol,
        is_ipv4: bool,
        unready: bool,
        node: &'a LocalNode,
    ) -> Self {
        let family = if is_ipv4 { "IPv4" } else { "IPv6" };
        let mut candidates = Vec::new();
        for slice in slices.iter().filter(|slice| slice.address_type == family) {
            let is_same_port = |candidate: &&EndpointPort| {
                candidate.name.as_deref().unwrap_or_default() == port.name.as_deref().unwrap_or_default()
                    && super::protocol(candidate.protocol.as_deref()) == Some(protocol)
            };
            let found = slice.ports.iter().flatten().find(is_same_port);
            let Some(number) = found.and_then(|port| u16::try_from(port.port?).ok()) else { continue };
            for endpoint in slice.endpoints.iter().flatten() {
                let conditions = endpoint.conditions.as_ref();
                // An absent condition means "ready" (EndpointConditions in the API reference).
                let ready = conditions.and_then(|conditions| conditions.ready).unwrap_or(true);
                let serving = conditions.and_then(|conditions| conditions.serving).unwrap_or(ready);
                let addresses = endpoint.addresses.iter().filter_map(|address| address.parse().ok());
                candidates.extend(addresses.map(|address| Candidate {
                    address: (address, number),
                    endpoint,
                    is_ready: ready || unready,
                    is_serving: serving || ready || unready,
                    is_terminating: conditions.and_then(|conditions| conditions.terminating).unwrap_or(false),
                }));
            }
        }
        Self { candidates, node }
    }

    /// Endpoints for clients that may use all of the cluster.
    pub(crate) fn in_cluster(&self) -> Vec<(IpAddr, u16)> {
        let ready = || self.candidates.iter().filter(|candidate| candidate.is_ready);
        let for_node = |candidate: &Candidate<'_>| {
            let hints = candidate.endpoint.hints.as_ref().and_then(|hints| hints.for_nodes.as_ref());
            hints.is_some_and(|nodes| nodes.iter().any(|node| node.name == self.node.name))
        };
        let for_zone = |candidate: &Candidate<'_>| {
            let hints = candidate.endpoint.hints.as_ref().and_then(|hints| hints.for_zones.as_ref());
            hints.is_some_and(|zones| zones.iter().any(|zone| Some(&zone.name) == self.node.zone.as_ref()))
        };
        let has_node_hints = |candidate: &Candidate<'_>| {
            candidate.endpoint.hints.as_ref().is_some_and(|hints| hints.for_nodes.iter().flatten().next().is_some())
        };
        let has_zone_hints = |candidate: &Candidate<'_>| {
            candidate.endpoint.hints.as_ref().is_some_and(|hints| hints.for_zones.iter().flatten().next().is_some())
        };
        // Hints count only if all endpoints have them: otherwise they are outdated, and one endpoint might get everything.
        if ready().all(has_node_hints) && ready().any(for_node) {
            return addresses(ready().filter(|candidate| for_node(candidate)));
        }
        if ready().all(has_zone_hints) && ready().any(for_zone) {
            return addresses(ready().filter(|candidate| for_zone(candidate)));
        }
        self.ready_or_terminating(|_| true)
    }

    /// Endpoints on this node.
    pub(crate) fn on_node(&self) -> Vec<(IpAddr, u16)> {
        self.ready_or_terminating(|candidate| self.is_on_node(candidate))
    }

    /// Ready endpoints on this node, which a load balancer's health check counts.
    pub(crate) fn ready_on_node(&self) -> BTreeSet<IpAddr> {
        let ready = self.candidates.iter().filter(|candidate| candidate.is_ready && self.is_on_node(candidate));
        ready.map(|candidate| candidate.address.0).collect_btree()
    }

    /// All that answer.
    pub(crate) fn serving(&self) -> Vec<(IpAddr, u16)> {
        addresses(self.candidates.iter().filter(|candidate| candidate.is_serving))
    }

    fn is_on_node(&self, candidate: &Candidate<'_>) -> bool {
        candidate.endpoint.node_name.as_ref() == Some(&self.node.name)
    }

    /// Ready endpoints; if there is none, terminating ones that still serve (KEP-1669).
    fn ready_or_terminating(&self, may_use: impl Fn(&Candidate<'_>) -> bool) -> Vec<(IpAddr, u16)> {
        let usable = || self.candidates.iter().filter(|candidate| may_use(candidate));
        let ready = addresses(usable().filter(|candidate| candidate.is_ready));
        if !ready.is_empty() {
            return ready;
        }
        addresses(usable().filter(|candidate| candidate.is_serving && candidate.is_terminating))
    }
}

/// Sorted, each once.
fn addresses<'c, 'a: 'c>(candidates: impl Iterator<Item = &'c Candidate<'a>>) -> Vec<(IpAddr, u16)> {
    candidates.map(|candidate| candidate.address).collect_btree::<BTreeSet<_>>().into_iter().collect()
}
