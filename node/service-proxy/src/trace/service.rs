//! The endpoints to which a node sends connections to a Service, and why there are none.

use std::net::{IpAddr, SocketAddr};

use api::scale_from_zero;
use api::selector::LabelSelector;
use k8s_openapi::api::core::v1::{Pod, Service, ServicePort as Port, ServiceSpec};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt;
use network::contract::Protocol;
use node_client::pod;
use serde_json::json;

use super::{
    Destination, TraceCheck, TracePort, TraceState, TracedObjects, check, pods, shortened, state_of_endpoints,
};
use crate::cluster_dns::DNS_SERVICE;
use crate::services::ZONE;
use crate::services::{self, HEADLESS, LocalNode, PROXY_NAME, PortEndpoints, ServedService};

/// Follows a connection to a Service.
pub(super) fn follow<'a>(
    objects: &'a TracedObjects,
    service: &'a Service,
    port: Option<&TracePort>,
    checks: &mut Vec<TraceCheck>,
) -> Option<Destination<'a>> {
    let name = service.metadata.name.as_deref().unwrap_or_default();
    let spec = service.spec.as_ref()?;
    let port = match choose(name, spec, port) {
        Ok(port) => port,
        Err(problem) => {
            checks.push(check("service", Err(problem)));
            return None;
        }
    };
    let protocol = services::protocol(port.protocol.as_deref())?;
    let traced = TracedPort { objects, service, spec, port, protocol, node: client_node(objects) };
    let address = traced.address();
    let is_headless = address.is_none();
    let found = match address {
        Some(address) => format!("{}, {}", SocketAddr::new(address, u16::try_from(port.port).ok()?), describe(port)),
        None => format!("headless, {}: its name resolves to the pod IPs", describe(port)),
    };
    checks.push(check("service", Ok(found)));
    if !is_headless && service.labels().contains_key(PROXY_NAME) {
        let found =
            format!("the label {PROXY_NAME} hands the Service to another proxy; without one, connections are refused");
        checks.push(TraceCheck { name: "endpoints", state: TraceState::Unchecked, found });
        return None;
    }
    let endpoints = traced.endpoints(address);
    if endpoints.is_empty() {
        let labels = service.metadata.labels.as_ref();
        let waits = scale_from_zero::is_on_demand(labels) && !is_headless && !traced.has_other_endpoints();
        let outcome = if waits {
            Ok("none yet: the connection starts a pod, and waits for it".to_owned())
        } else {
            Err(traced.no_endpoint())
        };
        checks.push(check("endpoints", outcome));
        return None;
    }
    let endpoints: Vec<_> = endpoints.into_iter().map(|address| (address, traced.pod_at(address.ip()))).collect();
    let problems: Vec<String> = endpoints
        .iter()
        .filter_map(|(_, endpoint)| {
            let endpoint = (*endpoint)?;
            Some(format!("pod {} {}", pod::name(endpoint), pods::problem(endpoint, &objects.nodes)?))
        })
        .collect();
    let text = |(address, endpoint): &(SocketAddr, Option<&Pod>)| match endpoint {
        Some(endpoint) => format!("{address} of {}", pods::place(endpoint)),
        None => address.to_string(),
    };
    let all: Vec<String> = endpoints.iter().map(text).collect();
    let found = shortened(if problems.is_empty() { &all } else { &problems });
    checks.push(TraceCheck { name: "endpoints", state: state_of_endpoints(problems.len(), all.len()), found });

    if let Some((other, _)) =
        endpoints.iter().find(|(address, _)| is_headless && i32::from(address.port()) != port.port)
    {
        let found = format!("a headless Service does not map ports: connect to {}, not {}", other.port(), port.port);
        checks.push(TraceCheck { name: "port", state: TraceState::Doubtful, found });
    }
    Some(Destination { protocol, endpoints })
}

/// The node whose rules the client's packets meet.
fn client_node(objects: &TracedObjects) -> LocalNode {
    let name = pods::node_name(&objects.client).to_owned();
    let node = objects.nodes.iter().find(|node| node.metadata.name.as_deref() == Some(&name));
    LocalNode { zone: node.and_then(|node| node.metadata.labels.as_ref()?.get(ZONE).cloned()), name }
}

/// Finds the port of a Service by number or name.
fn choose<'a>(name: &str, spec: &'a ServiceSpec, wanted: Option<&TracePort>) -> Result<&'a Port, String> {
    let ports = spec.ports.as_deref().unwrap_or_default();
    let is_wanted = |port: &&Port| {
        wanted.is_none_or(|wanted| {
            let is_same = port.name.as_ref() == Some(&wanted.port) || port.port.to_string() == wanted.port;
            let protocol = services::protocol(port.protocol.as_deref());
            is_same && wanted.protocol.is_none_or(|wanted| Some(wanted) == protocol)
        })
    };
    ports.iter().find(is_wanted).ok_or_else(|| {
        let missing = wanted.map(|wanted| format!(" {}", wanted.port)).unwrap_or_default();
        let all: Vec<String> = ports.iter().map(describe).collect();
        let others = if all.is_empty() { String::new() } else { format!("; it has {}", shortened(&all)) };
        format!("the Service {name} has no port{missing}{others}")
    })
}

fn describe(port: &Port) -> String {
    let protocol = port.protocol.as_deref().unwrap_or("TCP");
    match port.name.as_deref().filter(|name| !name.is_empty()) {
        Some(name) => format!("port {name} ({}/{protocol})", port.port),
        None => format!("port {}/{protocol}", port.port),
    }
}

/// A port of a Service, as the client's node serves it.
struct TracedPort<'a> {
    objects: &'a TracedObjects,
    service: &'a Service,
    spec: &'a ServiceSpec,
    port: &'a Port,
    protocol: Protocol,
    node: LocalNode,
}

impl<'a> TracedPort<'a> {
    /// The Service's address, of a family that the client has if possible; `None` if it is headless.
    fn address(&self) -> Option<IpAddr> {
        let own = pods::addresses(&self.objects.client);
        let texts = self.spec.cluster_ips.iter().flatten().chain(&self.spec.cluster_ip);
        let all: Vec<IpAddr> = texts.filter_map(|text| text.parse().ok()).collect();
        let is_usable = |address: &&IpAddr| own.iter().any(|own| own.is_ipv4() == address.is_ipv4());
        all.iter().find(is_usable).or(all.first()).copied()
    }

    fn slices(&self) -> Vec<&'a EndpointSlice> {
        self.objects.slices.iter().collect()
    }

    /// All endpoints that are ready, on any node.
    fn in_cluster(&self, is_ipv4: bool) -> Vec<(IpAddr, u16)> {
        let unready = self.spec.publish_not_ready_addresses == Some(true);
        PortEndpoints::find(&self.slices(), self.port, self.protocol, is_ipv4, unready, &self.node).in_cluster()
    }

    fn has_other_endpoints(&self) -> bool {
        [true, false].into_iter().any(|is_ipv4| !self.in_cluster(is_ipv4).is_empty())
    }

    /// Endpoints to which the rules of the client's node lead.
    fn endpoints(&self, address: Option<IpAddr>) -> Vec<SocketAddr> {
        let endpoints = match address {
            Some(address) => {
                let served = ServedService::new(self.service, &self.slices(), &self.node);
                let is_port = |port: &network::contract::ServicePort| {
                    port.address == address && port.protocol == self.protocol && i32::from(port.port) == self.port.port
                };
                served.ports.into_iter().find(is_port).map(|port| port.endpoints).unwrap_or_default()
            }
            None => [true, false].into_iter().flat_map(|is_ipv4| self.in_cluster(is_ipv4)).collect(),
        };
        // The DNS server of each node serves its Service.
        let is_dns = || endpoints.is_empty() && self.is_dns();
        let servers = is_dns().then(|| pods::node_addresses(self.objects)).into_iter().flatten();
        let servers = servers.filter(|server| address.is_some_and(|address| address.is_ipv4() == server.is_ipv4()));
        let number = u16::try_from(self.port.port).unwrap_or_default();
        let servers: Vec<_> = servers.map(|server| (server, number)).collect();
        endpoints.into_iter().chain(servers).map(SocketAddr::from).collect()
    }

    fn is_dns(&self) -> bool {
        let metadata = &self.service.metadata;
        (metadata.namespace.as_deref(), metadata.name.as_deref()) == (Some(DNS_SERVICE.0), Some(DNS_SERVICE.1))
    }

    fn pod_at(&self, address: IpAddr) -> Option<&'a Pod> {
        let is_there = |pod: &&Pod| !pod::has_ended(pod) && pods::addresses(pod).contains(&address);
        self.objects.pods.iter().find(is_there)
    }

    /// Returns the reason for which no endpoint gets connections.
    fn no_endpoint(&self) -> String {
        if self.address().is_some() && self.objects.slices.iter().any(|slice| slice.labels().contains_key(HEADLESS)) {
            return format!("EndpointSlices with the label {HEADLESS} are ignored, and no other has a usable endpoint");
        }
        if self.has_other_endpoints() {
            return format!(
                "internalTrafficPolicy is Local, and no ready pod of the Service is on the client's node {}",
                self.node.name
            );
        }
        let selector = LabelSelector::from_labels(&json!(self.spec.selector));
        if selector.is_empty() {
            return "the Service has no selector, and no EndpointSlice names a ready endpoint".to_owned();
        }
        let is_selected = |pod: &&Pod| selector.matches_labels(&json!(pod.metadata.labels));
        let selected: Vec<&Pod> = self.objects.pods.iter().filter(is_selected).collect();
        if selected.is_empty() {
            return format!("no pod has the labels {selector} of the Service's selector");
        }
        let unready =
            |pod: &&Pod| Some(format!("pod {} {}", pod::name(pod), pods::unreadiness(pod, &self.objects.nodes)?));
        let unready: Vec<String> = selected.iter().filter_map(unready).collect();
        if unready.len() == selected.len() {
            return format!("no pod of the Service is ready: {}", shortened(&unready));
        }
        match &self.port.target_port {
            Some(IntOrString::String(name)) => format!("no ready pod has a port with the name {name} (targetPort)"),
            _ => "the pods are ready, but their EndpointSlices do not show it yet".to_owned(),
        }
    }
}
