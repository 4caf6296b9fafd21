//! Decisions of network policies about a traced connection.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use api::policy_objects::PolicyUpdate;
use k8s_openapi::api::core::v1::Pod;
use network::contract::Protocol;
use serde_json::json;

use super::{Destination, TraceCheck, TracedObjects, check, pods, shortened};
use crate::pod;
use crate::policies::LocalPod;
use crate::policies::connection::{Connection, Decision};
use crate::policies::node_servers;
use crate::policies::objects::PolicyObjects;
use crate::policies::rules::Direction;

/// Port of a node's DNS server.
const DNS_PORT: u16 = 53;

/// The policies that may apply to connections of a pod.
pub(super) struct PolicyTrace<'a> {
    client: &'a Pod,
    objects: PolicyObjects,
    /// Addresses of the client's node among its pods.
    node: Vec<IpAddr>,
}

impl<'a> PolicyTrace<'a> {
    pub(super) fn new(traced: &'a TracedObjects) -> Self {
        let mut objects = PolicyObjects::served();
        for namespace in &traced.namespaces {
            let name = namespace.metadata.name.as_deref().unwrap_or_default().into();
            let labels = namespace.metadata.labels.iter().flatten();
            let labels = labels.map(|(key, value)| (key.as_str().into(), value.as_str().into())).collect();
            objects.apply(PolicyUpdate::Namespace { name, labels }, "");
        }
        for policy in &traced.policies {
            let text = |field: &Option<String>| Arc::<str>::from(field.as_deref().unwrap_or_default());
            let (namespace, name) = (text(&policy.metadata.namespace), text(&policy.metadata.name));
            objects.apply(PolicyUpdate::Policy { namespace, name, spec: json!(policy.spec) }, "");
        }
        Self { client: &traced.client, objects, node: pods::node_addresses(traced) }
    }

    /// Returns the reason for which the client cannot ask the DNS server of its node.
    pub(super) fn dns_problem(&self) -> Option<String> {
        let server = SocketAddr::new(*self.node.first()?, DNS_PORT);
        let has_address = !pods::addresses(self.client).is_empty();
        has_address.then(|| self.decide(Direction::Egress, server, None, Protocol::Udp).err())?
    }

    /// Checks what the client may open, and what the endpoints accept.
    pub(super) fn check(&self, destination: &Destination<'a>) -> [TraceCheck; 2] {
        [("egress", Direction::Egress), ("ingress", Direction::Ingress)].map(|(name, direction)| {
            // Pods of a Deployment have the same policies.
            let mut outcomes: Vec<(Result<String, String>, Vec<String>)> = Vec::new();
            for (address, endpoint) in &destination.endpoints {
                let outcome = self.decide(direction, *address, *endpoint, destination.protocol);
                let target = endpoint.map_or_else(|| address.to_string(), |pod| format!("pod {}", pod::name(pod)));
                match outcomes.iter_mut().find(|(known, _)| *known == outcome) {
                    Some((_, targets)) => targets.push(target),
                    None => outcomes.push((outcome, vec![target])),
                }
            }
            if let [(outcome, _)] = outcomes.as_slice() {
                return check(name, outcome.clone());
            }
            let is_fine = outcomes.iter().all(|(outcome, _)| outcome.is_ok());
            let text = |(outcome, targets): &(Result<String, String>, Vec<String>)| {
                let (Ok(text) | Err(text)) = outcome;
                format!("{}: {text}", shortened(targets))
            };
            let found = outcomes.iter().map(text).collect::<Vec<_>>().join("; ");
            TraceCheck { name, is_fine, found }
        })
    }

    fn decide(
        &self,
        direction: Direction,
        target: SocketAddr,
        endpoint: Option<&Pod>,
        protocol: Protocol,
    ) -> Result<String, String> {
        let is_client_on_host = pods::is_on_host(self.client);
        let restricted = match direction {
            Direction::Egress => Some(self.client),
            Direction::Ingress => endpoint,
        };
        let Some(restricted) = restricted else { return Ok("the endpoint is not a pod of this cluster".to_owned()) };
        if pods::is_on_host(restricted) {
            return Ok("network policies do not apply to hostNetwork pods".to_owned());
        }
        if is_client_on_host && pods::node_name(self.client) == pods::node_name(restricted) {
            return Ok("pods accept everything from their own node".to_owned());
        }
        // Packets of a node have its address among its pods.
        let own = if is_client_on_host { self.node.clone() } else { pods::addresses(self.client) };
        let Some(client) = own.into_iter().find(|own| own.is_ipv4() == target.is_ipv4()) else {
            return Err(format!("the client has no address of the same family as {target}"));
        };
        let mut pods: Vec<LocalPod> = Vec::new();
        if is_client_on_host {
            pods.extend(node_servers::as_pods(&[], &[client]));
        } else {
            pods.push(LocalPod::new(self.client, &[client]));
        }
        if self.node.contains(&target.ip()) && target.port() == DNS_PORT {
            pods.extend(node_servers::as_pods(&self.node, &[]));
        }
        // A pod that connects to itself is there once.
        if target.ip() != client {
            pods.extend(endpoint.filter(|pod| !pods::is_on_host(pod)).map(|pod| LocalPod::new(pod, &[target.ip()])));
        }
        let all: Vec<_> = pods.iter().map(LocalPod::selectable).collect();
        let address = if direction == Direction::Egress { client } else { target.ip() };
        let Some(pod) = all.iter().find(|pod| pod.addresses.contains(&address)) else {
            return Ok("the endpoint is not a pod of this cluster".to_owned());
        };
        let connection = Connection { client, target, protocol: protocol.number() };
        let decision = self.objects.policies().decide(pod, direction, connection, &all);
        match (&decision, forbidden(&decision)) {
            (_, Some(problem)) => Err(problem),
            (Decision::Allowed(names), _) => Ok(format!("allowed by NetworkPolicy {}", shortened(names))),
            _ if direction == Direction::Egress => Ok("no policy restricts the client's egress".to_owned()),
            _ => Ok("no policy restricts the endpoint's ingress".to_owned()),
        }
    }
}

/// Which policies forbid a connection, and what they allow instead.
fn forbidden(decision: &Decision) -> Option<String> {
    let Decision::Forbidden(policies) = decision else { return None };
    let text = |(name, allowed): &(String, String)| format!("NetworkPolicy {name} {allowed}");
    Some(policies.iter().map(text).collect::<Vec<_>>().join("; "))
}
