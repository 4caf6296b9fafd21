//! Follows a connection of a pod through the cluster: which Service, endpoints and policies apply to it, and what stops it.
//!
//! Pure. It computes from the objects of the API the same rules that nodes load, by the same functions.

mod aliases;
mod listeners;
mod parse;
mod pods;
mod policies;
mod service;

use std::net::{IpAddr, SocketAddr};

use k8s_openapi::api::core::v1::{Namespace, Node, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use network::contract::Protocol;
use node_client::pod;

pub use self::listeners::trace_pod_port;
pub use self::parse::TracedKind;
use self::policies::PolicyTrace;
use crate::pod_dns::asks_cluster_dns;

/// Maximum number of endpoints that are listed by name; the others are counted.
const NAMED_MAX: usize = 5;

/// Objects of the API that decide about a connection.
#[derive(Clone, Debug)]
pub struct TracedObjects {
    /// The pod that opens it.
    pub client: Pod,
    /// Services of type `ExternalName` that lead to the target, beginning with the one that the client names.
    pub aliases: Vec<Service>,
    /// Its target.
    pub target: TraceTarget,
    /// Slices of the Service.
    pub slices: Vec<EndpointSlice>,
    /// Pods of the target's namespace.
    pub pods: Vec<Pod>,
    /// Nodes, as far as the user may read them.
    pub nodes: Vec<Node>,
    /// The namespaces of client, target and DNS server, as far as the user may read them.
    pub namespaces: Vec<Namespace>,
    /// Policies of the namespaces of client and target.
    pub policies: Vec<NetworkPolicy>,
    /// Domain of the cluster.
    pub domain: String,
}

/// The target of a traced connection.
#[derive(Clone, Debug)]
pub enum TraceTarget {
    /// To a Service.
    Service(Box<Service>),
    /// To a pod's own address.
    Pod(Box<Pod>),
}

/// The port of a traced connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TracePort {
    /// Number, or name in the Service or pod.
    pub port: String,
    /// Protocol; any if `None`.
    pub protocol: Option<Protocol>,
}

/// The result of a check, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TraceState {
    /// The connection gets past it.
    Passes,
    /// The objects do not tell.
    Unchecked,
    /// The objects do not tell, but suggest a mistake.
    Doubtful,
    /// Connections to some of the endpoints do not get past it.
    FailsPartly,
    /// The connection does not get past it.
    Fails,
}

/// One check that the connection must pass.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceCheck {
    /// Name of the check.
    pub name: &'static str,
    /// Whether the connection gets past it.
    pub state: TraceState,
    /// The rule or object that applies, or the cause of the failure.
    pub found: String,
}

/// The endpoints that may get the connection.
#[derive(Debug)]
struct Destination<'a> {
    protocol: Protocol,
    endpoints: Vec<(SocketAddr, Option<&'a Pod>)>,
}

/// Follows a connection. The worst state of its checks is the result. Without a port, the first one of the target is meant.
#[must_use]
pub fn trace(objects: &TracedObjects, port: Option<&TracePort>) -> Vec<TraceCheck> {
    let mut checks = vec![client_check(objects)];
    let policies = PolicyTrace::new(objects);

    let destination = match &objects.target {
        TraceTarget::Service(service) => {
            checks.push(name_check(objects, objects.aliases.first().unwrap_or(service), &policies));
            aliases::follow(objects, service, &mut checks)
                .and_then(|service| service::follow(objects, service, port, &mut checks))
        }
        TraceTarget::Pod(pod) => pods::follow(objects, pod, port, &mut checks),
    };

    // Policies match addresses, so they cannot be checked for a client that has none. The first check says so.
    match destination.filter(|_| !pods::addresses(&objects.client).is_empty()) {
        Some(destination) => {
            checks.extend(policies.check(&destination));
            checks.push(listeners::check(&destination));
        }
        None if checks.iter().all(|check| check.state < TraceState::FailsPartly) => {
            checks.push(unchecked("policies", "the address of the target is not known yet".to_owned()));
        }
        None => {}
    }
    checks
}

fn check(name: &'static str, outcome: Result<String, String>) -> TraceCheck {
    let state = if outcome.is_ok() { TraceState::Passes } else { TraceState::Fails };
    let (Ok(found) | Err(found)) = outcome;
    TraceCheck { name, state, found }
}

fn unchecked(name: &'static str, found: String) -> TraceCheck {
    TraceCheck { name, state: TraceState::Unchecked, found }
}

/// Returns the state of a check that fails for `failed` of `total` endpoints.
fn state_of_endpoints(failed: usize, total: usize) -> TraceState {
    match failed {
        0 => TraceState::Passes,
        _ if failed < total => TraceState::FailsPartly,
        _ => TraceState::Fails,
    }
}

fn client_check(objects: &TracedObjects) -> TraceCheck {
    let client = &objects.client;
    let outcome = match pods::problem(client, &objects.nodes) {
        Some(problem) => Err(format!("pod {} {problem}", pod::name(client))),
        None => Ok(format!("{} of {}", join(&pods::addresses(client)), pods::place(client))),
    };
    check("client", outcome)
}

/// Whether the client can look up the name of the Service.
fn name_check(objects: &TracedObjects, service: &Service, policies: &PolicyTrace<'_>) -> TraceCheck {
    let text = |field: &Option<String>| field.clone().unwrap_or_default();
    let (name, namespace) = (text(&service.metadata.name), text(&service.metadata.namespace));
    let short = if namespace == pod::namespace(&objects.client) { name.clone() } else { format!("{name}.{namespace}") };
    let names = format!("{short}, in full {name}.{namespace}.svc.{}", objects.domain);

    let spec = objects.client.spec.as_ref();
    if spec.is_some_and(|spec| spec.dns_policy.as_deref() == Some("None")) {
        return unchecked("name", format!("{names}: the pod has its own name servers"));
    }
    if spec.is_some_and(|spec| !asks_cluster_dns(spec)) {
        let problem = "the pod cannot resolve it, because its dnsPolicy does not use the cluster DNS";
        return check("name", Err(format!("{names}: {problem}")));
    }
    match policies.dns_problem() {
        Err(missing) => unchecked("name", format!("{names}: {missing}")),
        Ok(Some(problem)) => check("name", Err(format!("{names}: the pod cannot look it up, because {problem}"))),
        Ok(None) => check("name", Ok(names)),
    }
}

fn join(addresses: &[IpAddr]) -> String {
    addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// Joins the first [`NAMED_MAX`] items, and adds the number of the others.
fn shortened(texts: &[String]) -> String {
    let more = texts.len().saturating_sub(NAMED_MAX);
    let shown = texts.iter().take(NAMED_MAX).cloned().collect::<Vec<_>>().join(", ");
    if more > 0 { format!("{shown} and {more} more") } else { shown }
}

#[cfg(test)]
mod tests;
