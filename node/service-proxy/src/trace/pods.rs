//! Whether pods can communicate, and why not.

use std::net::{IpAddr, SocketAddr};

use k8s_openapi::api::core::v1::{ContainerStatus, Node, Pod};
use network::contract::Protocol;
use node_client::pod;

use super::{Destination, TraceCheck, TracePort, TraceState, TracedObjects, check};
use crate::services;

/// The addresses of a pod, the primary one first.
pub(super) fn addresses(pod: &Pod) -> Vec<IpAddr> {
    let addresses = pod.status.iter().flat_map(|status| status.pod_ips.iter().flatten());
    addresses.filter_map(|address| address.ip.parse().ok()).collect()
}

/// Name and node of a pod.
pub(super) fn place(pod: &Pod) -> String {
    format!("pod {} on node {}", pod::name(pod), node_name(pod))
}

pub(super) fn node_name(pod: &Pod) -> &str {
    pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or_default()
}

/// The addresses that the client's node has among its pods, as far as the user may know them.
pub(super) fn node_addresses(objects: &TracedObjects) -> Vec<IpAddr> {
    let name = node_name(&objects.client);
    let node = objects.nodes.iter().find(|node| node.metadata.name.as_deref() == Some(name));
    let ranges = node.and_then(|node| node.spec.as_ref()?.pod_cidrs.as_ref()).into_iter().flatten();
    let ranges: Vec<_> = ranges.filter_map(|text| services::parse_range(text)).collect();
    network::node_addresses(&ranges)
}

/// Whether the pod uses the network of its node.
pub(super) fn is_on_host(pod: &Pod) -> bool {
    pod.spec.as_ref().is_some_and(|spec| spec.host_network == Some(true))
}

/// Returns the reason for which a pod cannot communicate; `None` if it can.
pub(super) fn problem(pod: &Pod, nodes: &[Node]) -> Option<String> {
    let status = pod.status.clone().unwrap_or_default();
    if pod::has_ended(pod) {
        return Some(format!("has ended ({})", status.phase.unwrap_or_default()));
    }
    let name = node_name(pod);
    if name.is_empty() {
        let scheduled = status.conditions.iter().flatten().find(|condition| condition.type_ == "PodScheduled");
        let why = scheduled
            .and_then(|condition| condition.message.clone())
            .unwrap_or_else(|| "waiting for the scheduler".into());
        return Some(format!("is not scheduled: {why}"));
    }
    let node = nodes.iter().find(|node| node.metadata.name.as_deref() == Some(name));
    let ready = node.and_then(|node| {
        let conditions = node.status.as_ref()?.conditions.iter().flatten();
        conditions.into_iter().find(|condition| condition.type_ == "Ready")
    });
    if let Some(condition) = ready.filter(|condition| condition.status != "True") {
        let why = condition.message.clone().unwrap_or_default();
        return Some(format!("is on node {name}, which is not ready: {why}"));
    }
    addresses(pod).is_empty().then(|| {
        let why = status.container_statuses.iter().flatten().find_map(container_problem);
        format!("has no address yet{}", why.map(|why| format!(": {why}")).unwrap_or_default())
    })
}

/// Returns the reason for which a pod is not ready; `None` if it is.
pub(super) fn unreadiness(pod: &Pod, nodes: &[Node]) -> Option<String> {
    if let Some(problem) = problem(pod, nodes) {
        return Some(problem);
    }
    let status = pod.status.as_ref()?;
    let ready = status.conditions.iter().flatten().find(|condition| condition.type_ == "Ready");
    if ready.is_some_and(|condition| condition.status == "True") {
        return None;
    }
    let init = status.init_container_statuses.iter().flatten();
    let why = status.container_statuses.iter().flatten().chain(init).find_map(container_problem);
    let why = why.or_else(|| ready.and_then(|condition| condition.message.clone()));
    Some(format!("is not ready{}", why.map(|why| format!(": {why}")).unwrap_or_default()))
}

fn container_problem(container: &ContainerStatus) -> Option<String> {
    let name = &container.name;
    let state = container.state.clone().unwrap_or_default();
    if let Some(waiting) = state.waiting {
        let message = waiting.message.map(|message| format!(" ({message})")).unwrap_or_default();
        return Some(format!("container {name} is waiting: {}{message}", waiting.reason.unwrap_or_default()));
    }
    if let Some(ended) = state.terminated.filter(|_| !container.ready) {
        return Some(format!("container {name} has exited with code {}", ended.exit_code));
    }
    (!container.ready).then(|| format!("container {name} runs, but its readiness or startup probe has not succeeded"))
}

/// Follows a connection to a pod's own address.
pub(super) fn follow<'a>(
    objects: &'a TracedObjects,
    pod: &'a Pod,
    port: Option<&TracePort>,
    checks: &mut Vec<TraceCheck>,
) -> Option<Destination<'a>> {
    let name = pod::name(pod);
    if let Some(problem) = problem(pod, &objects.nodes) {
        checks.push(check("pod", Err(format!("pod {name} {problem}"))));
        return None;
    }
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let declared = containers.flat_map(|container| container.ports.iter().flatten()).filter_map(|port| {
        let number = u16::try_from(port.container_port).ok()?;
        Some((port.name.as_deref().unwrap_or_default(), number, services::protocol(port.protocol.as_deref())?))
    });
    let mut declared =
        declared.filter(|(.., protocol)| port.and_then(|port| port.protocol).is_none_or(|wanted| wanted == *protocol));
    // A pod can listen at ports that it does not declare.
    let chosen = match port {
        None => declared.next().map(|(_, number, protocol)| (number, protocol)),
        Some(TracePort { port, protocol }) => match port.parse::<u16>() {
            Ok(number) => Some((number, protocol.unwrap_or(Protocol::Tcp))),
            Err(_) => {
                declared.find(|(name, ..)| *name == port.as_str()).map(|(_, number, protocol)| (number, protocol))
            }
        },
    };
    let Some((number, protocol)) = chosen else {
        let missing =
            port.map_or_else(|| "a port: specify the port number".to_owned(), |port| format!("a port {}", port.port));
        let found = format!("pod {name} does not declare {missing}");
        checks.push(TraceCheck { name: "pod", state: TraceState::Doubtful, found });
        return None;
    };
    let own = addresses(&objects.client);
    let all = addresses(pod);
    let address = all.iter().find(|address| own.iter().any(|own| own.is_ipv4() == address.is_ipv4())).or(all.first());
    let address = SocketAddr::new(*address?, number);
    checks.push(check("pod", Ok(format!("{address} of {}", place(pod)))));
    Some(Destination { protocol, endpoints: vec![(address, Some(pod))] })
}
