//! Evidence in a pod's specification and status that a program listens on a port.

use k8s_openapi::api::core::v1::{Container, Pod};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use network::contract::Protocol;
use node_client::pod;

use super::{Destination, TraceCheck, TraceState, pods, shortened};
use crate::services;

/// Checks the endpoints, and reports the one with the least evidence.
pub(super) fn check(destination: &Destination<'_>) -> TraceCheck {
    let findings = destination.endpoints.iter().map(|(address, endpoint)| match endpoint {
        Some(endpoint) => trace_pod_port(endpoint, i32::from(address.port()), destination.protocol),
        None => (TraceState::Unchecked, format!("no pod shows whether a program listens on {address}")),
    });
    let (state, found) = findings.max_by_key(|(state, _)| *state).unwrap_or((TraceState::Unchecked, String::new()));
    TraceCheck { name: "listener", state, found }
}

/// Judges from its declared ports and readiness probes whether a pod listens on a port.
#[must_use]
pub fn trace_pod_port(pod: &Pod, port: i32, protocol: Protocol) -> (TraceState, String) {
    let name = pod::name(pod);
    let containers =
        || pod.spec.iter().flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
    let is_probed = protocol == Protocol::Tcp && containers().any(|container| probed_port(container) == Some(port));
    if is_probed && pods::unreadiness(pod, &[]).is_none() {
        return (TraceState::Passes, format!("the readiness probe of pod {name} succeeds on port {port}"));
    }

    let declared: Vec<_> = containers().flat_map(|container| container.ports.iter().flatten()).collect();
    if declared.is_empty() {
        return (TraceState::Unchecked, format!("pod {name} declares no ports: make sure that it listens on {port}"));
    }
    if declared
        .iter()
        .any(|one| one.container_port == port && services::protocol(one.protocol.as_deref()) == Some(protocol))
    {
        let found = format!("pod {name} declares port {port}, but no readiness probe shows that it listens there");
        return (TraceState::Unchecked, found);
    }

    let others =
        declared.iter().map(|one| format!("{}/{}", one.container_port, one.protocol.as_deref().unwrap_or("TCP")));
    let (others, protocol) = (shortened(&others.collect::<Vec<_>>()), format!("{protocol:?}").to_uppercase());
    let advice = "check the port, and the targetPort of a Service";
    (TraceState::Doubtful, format!("pod {name} does not declare port {port}/{protocol}, only {others}: {advice}"))
}

/// Returns the port of the pod's own address to which the readiness probe of a container connects.
fn probed_port(container: &Container) -> Option<i32> {
    let probe = container.readiness_probe.as_ref()?;
    let http = probe.http_get.as_ref().map(|get| (&get.host, &get.port));
    match http.or_else(|| probe.tcp_socket.as_ref().map(|socket| (&socket.host, &socket.port))) {
        None => probe.grpc.as_ref().map(|grpc| grpc.port),
        Some((Some(_), _)) => None,
        Some((None, IntOrString::Int(number))) => Some(*number),
        Some((None, IntOrString::String(name))) => container
            .ports
            .iter()
            .flatten()
            .find(|port| port.name.as_ref() == Some(name))
            .map(|port| port.container_port),
    }
}
