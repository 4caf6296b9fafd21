//! Order of eviction, and its messages: a pure decision.

use std::cmp::Reverse;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Container, Pod};
use node_client::{pod, quantity};

use super::signals::SignalObservation;
use crate::ephemeral_storage::format_bytes;
use crate::protection::{Signal, Threshold};

/// A resource for which pods are evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EvictionResource {
    /// Memory.
    Memory,
    /// Bytes on a disk.
    Storage,
    /// Files on a disk.
    Inodes,
    /// Process ids.
    Pids,
}

impl EvictionResource {
    /// The resource that a signal measures.
    pub(crate) const fn of(signal: Signal) -> Self {
        match signal {
            Signal::MemoryAvailable => Self::Memory,
            Signal::NodefsAvailable | Signal::ImagefsAvailable => Self::Storage,
            Signal::NodefsInodesFree | Signal::ImagefsInodesFree => Self::Inodes,
            Signal::PidAvailable => Self::Pids,
        }
    }

    /// Its name.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Storage => "ephemeral-storage",
            Self::Inodes => "inodes",
            Self::Pids => "pids",
        }
    }

    /// Whether pods can request it.
    const fn can_be_requested(self) -> bool {
        matches!(self, Self::Memory | Self::Storage)
    }
}

/// A pod that may be evicted.
#[derive(Clone, Debug)]
pub(crate) struct EvictionCandidate {
    /// The pod.
    pub pod: Arc<Pod>,
    /// The pod's usage.
    pub used: u64,
    /// Usage of each container.
    pub containers: Vec<(String, u64)>,
}

impl EvictionCandidate {
    fn requested(&self, resource: EvictionResource) -> u64 {
        let spec = self.pod.spec.as_ref();
        let overhead = spec.and_then(|spec| spec.overhead.as_ref()).and_then(|all| all.get(resource.name()));
        let container_amount = |container: &Container| container_request(container, resource);
        let pod_level = spec.and_then(|spec| spec.resources.as_ref()).and_then(|resources| resources.requests.as_ref());
        let pod_level = pod_level.and_then(|requests| requests.get(resource.name())).and_then(quantity::units);
        let containers = || spec.into_iter().flat_map(|spec| &spec.containers).map(container_amount).sum();
        pod_level.unwrap_or_else(containers).saturating_add(overhead.and_then(quantity::units).unwrap_or(0))
    }
}

fn container_request(container: &Container, resource: EvictionResource) -> u64 {
    let requests = container.resources.as_ref().and_then(|resources| resources.requests.as_ref());
    requests.and_then(|requests| requests.get(resource.name())).and_then(quantity::units).unwrap_or(0)
}

/// The pods in the order of their eviction ("Pod selection for kubelet eviction" in the Kubernetes documentation):
/// first those that exceed their requests, then those of lower priority, then those furthest above their requests.
/// Critical pods are never evicted.
pub(crate) fn rank_pods(candidates: Vec<EvictionCandidate>, resource: EvictionResource) -> Vec<EvictionCandidate> {
    let mut ranked: Vec<EvictionCandidate> =
        candidates.into_iter().filter(|candidate| !pod::is_critical(&candidate.pod)).collect();
    ranked.sort_by_key(|candidate| {
        let requested = if resource.can_be_requested() { candidate.requested(resource) } else { 0 };
        let exceeds = resource.can_be_requested() && candidate.used > requested;
        let excess = i128::from(candidate.used) - i128::from(requested);
        (!exceeds, pod::priority(&candidate.pod), Reverse(excess))
    });
    ranked
}

/// Message for an evicted pod.
pub(crate) fn eviction_message(
    candidate: &EvictionCandidate,
    threshold: &Threshold,
    reading: &SignalObservation,
) -> String {
    let resource = EvictionResource::of(threshold.signal);
    let quantity = format_bytes(threshold.amount.of(reading.capacity));
    let name = resource.name();
    let mut message = format!(
        "The node was low on resource: {name}. Threshold quantity: {quantity}, available: {}. ",
        format_available(reading),
    );
    if !resource.can_be_requested() {
        return message;
    }
    let spec = candidate.pod.spec.as_ref();
    for (container, used) in &candidate.containers {
        let container_spec = spec.into_iter().flat_map(|spec| &spec.containers).find(|spec| spec.name == *container);
        let requested = container_spec.map_or(0, |container_spec| container_request(container_spec, resource));
        if *used > requested {
            message.push_str(&format!(
                "Container {container} was using {}, request is {}, has larger consumption of {name}. ",
                format_bytes(*used),
                format_bytes(requested),
            ));
        }
    }
    message
}

/// Formats the available amount as the kubelet does: bytes in the largest unit that divides them, counts as plain
/// numbers.
fn format_available(reading: &SignalObservation) -> String {
    match EvictionResource::of(reading.signal) {
        EvictionResource::Memory | EvictionResource::Storage => format_bytes(reading.available),
        EvictionResource::Inodes | EvictionResource::Pids => reading.available.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::{Value, json};

    use super::*;
    use crate::protection::Amount;

    fn candidate(name: &str, used: u64, spec: Value) -> EvictionCandidate {
        let pod = json!({ "metadata": { "name": name, "uid": name }, "spec": spec });
        let pod = Arc::new(serde_json::from_value(pod).unwrap());
        EvictionCandidate { pod, used, containers: vec![("c".to_owned(), used)] }
    }

    fn spec(priority: i32, request: &str) -> Value {
        let requests = if request.is_empty() { json!({}) } else { json!({ "memory": request }) };
        json!({ "priority": priority, "containers": [{ "name": "c", "resources": { "requests": requests } }] })
    }

    fn names(candidates: Vec<EvictionCandidate>, resource: EvictionResource) -> Vec<String> {
        let ordered = rank_pods(candidates, resource);
        ordered.iter().map(|candidate| pod::name(&candidate.pod).to_owned()).collect()
    }

    #[test]
    fn pods_above_their_requests_are_evicted_first_then_by_priority_and_usage() {
        let pods = || {
            vec![
                candidate("within", 900, spec(0, "1000")),
                candidate("within-but-less", 100, spec(0, "1000")),
                candidate("exceeds-a-little", 1010, spec(0, "1000")),
                candidate("exceeds-much", 500, spec(0, "100")),
                candidate("exceeds-but-important", 5000, spec(10, "")),
                candidate("critical", 9000, spec(2_000_000_000, "")),
            ]
        };
        let expected = ["exceeds-much", "exceeds-a-little", "exceeds-but-important", "within", "within-but-less"];
        assert_eq!(names(pods(), EvictionResource::Memory), expected);
        let by_use = ["exceeds-a-little", "within", "exceeds-much", "within-but-less", "exceeds-but-important"];
        assert_eq!(names(pods(), EvictionResource::Pids), by_use);
    }

    #[test]
    fn the_message_names_the_threshold_and_greedy_containers() {
        let threshold = Threshold {
            signal: Signal::MemoryAvailable,
            amount: Amount::Units(100 << 20),
            grace: Duration::ZERO,
            minimum_reclaim: None,
            own_disk_only: false,
        };
        let reading = SignalObservation { signal: Signal::MemoryAvailable, available: 99_100 << 10, capacity: 1 << 30 };
        let low = "The node was low on resource: memory. Threshold quantity: 100Mi, available: 99100Ki. ";
        let exceeds = "Container c was using 2Mi, request is 1Mi, has larger consumption of memory. ";
        let of = |used, request| eviction_message(&candidate("p", used, spec(0, request)), &threshold, &reading);
        assert_eq!(of(2 << 20, "1Mi"), format!("{low}{exceeds}"));
        assert_eq!(of(1 << 20, "1Mi"), low);
    }
}
