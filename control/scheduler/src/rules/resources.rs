//! Resources and ports that are left on a node.

use super::{Refusal, SCORE_MAX};
use crate::cluster::Cluster;
use crate::needs::PodNeeds;
use crate::node::Node;

pub(super) fn refuse_used_ports(pod: &PodNeeds, node: &Node, _: &Cluster) -> Vec<Refusal> {
    if pod.ports.iter().any(|port| node.ports.iter().any(|used| port.conflicts_with(used))) {
        return vec![Refusal::curable("node(s) didn't have free ports for the requested pod ports")];
    }
    Vec::new()
}

pub(super) fn refuse_used_disks(pod: &PodNeeds, node: &Node, _: &Cluster) -> Vec<Refusal> {
    if pod.disks.iter().any(|disk| node.disks.iter().any(|used| disk.conflicts_with(used))) {
        return vec![Refusal::curable("node(s) had no available disk")];
    }
    Vec::new()
}

/// Nothing allocates the devices of ResourceClaims, and a pod must not start without its device.
pub(super) fn refuse_device_claims(pod: &PodNeeds, _: &Node, _: &Cluster) -> Vec<Refusal> {
    if pod.has_device_claims {
        return vec![Refusal::lasting(
            "node(s) cannot allocate spec.resourceClaims: dynamic resource allocation is not supported",
        )];
    }
    Vec::new()
}

/// Refuses nodes that lack resources, with all that they lack.
pub(super) fn refuse_full(pod: &PodNeeds, node: &Node, _: &Cluster) -> Vec<Refusal> {
    let (all, used, requested) = (&node.traits.allocatable, &node.used, &pod.requests);
    let mut refusals = Vec::new();
    if used.pods >= all.pods {
        refusals.push(Refusal::curable("Too many pods"));
    }
    let thousandths = |amount: u64| format!("{amount}m");
    let mebibytes = |amount: u64| format!("{}Mi", amount >> 20);
    refusals.extend(lack("Insufficient cpu", all.cpu_milli, used.cpu_milli, requested.cpu_milli, thousandths));
    refusals.extend(lack("Insufficient memory", all.memory, used.memory, requested.memory, mebibytes));
    refusals.extend(lack("Insufficient ephemeral-storage", all.storage, used.storage, requested.storage, mebibytes));
    for (name, requested) in &pod.extended {
        let all = node.traits.extended.get(name).copied().unwrap_or_default();
        let used = node.extended.get(name).copied().unwrap_or_default();
        let refusal = lack("", all, used, *requested, |amount| amount.to_string());
        refusals.extend(refusal.map(|refusal| Refusal { reason: format!("Insufficient {name}").into(), ..refusal }));
    }
    refusals
}

/// Refuses a node that has less of a resource left than is requested.
fn lack(reason: &'static str, all: u64, used: u64, requested: u64, format: fn(u64) -> String) -> Option<Refusal> {
    (requested > 0 && used + requested > all).then(|| {
        let detail = format!("(requested {}, free {})", format(requested), format(all.saturating_sub(used)));
        Refusal { detail: Some(detail), is_curable: requested <= all, ..Refusal::curable(reason) }
    })
}

/// Least allocated: the share of CPU and memory that stays free.
pub(super) fn score_free_share(pod: &PodNeeds, node: &Node, _: &Cluster) -> i64 {
    let all = [node.traits.allocatable.cpu_milli, node.traits.allocatable.memory];
    let shares = all.iter().zip(node.scored).zip(pod.scored).filter(|((all, _), _)| **all > 0);
    let free = |((all, used), requested): ((&u64, u64), u64)| {
        // Without overflow: memory of a node is far below 2^64 / 100.
        let free = all.saturating_sub(used + requested).saturating_mul(100) / all;
        i64::try_from(free).unwrap_or(SCORE_MAX)
    };
    let (sum, count) = shares.map(free).fold((0, 0), |(sum, count), score| (sum + score, count + 1));
    if count == 0 { 0 } else { sum / count }
}

/// Balanced allocation: CPU and memory are used in similar shares.
#[allow(clippy::cast_possible_truncation, reason = "a score from 0 to 100 is rounded down, as in kube-scheduler")]
pub(super) fn score_balance(pod: &PodNeeds, node: &Node, _: &Cluster) -> i64 {
    let (all, used, requested) = (&node.traits.allocatable, &node.used, &pod.requests);
    if (requested.cpu_milli, requested.memory) == (0, 0) {
        // Otherwise all pods without requests would go to one node.
        return 0;
    }
    let share = |all: u64, used: u64| (all > 0).then(|| (used as f64 / all as f64).min(1.0));
    let cpu = share(all.cpu_milli, used.cpu_milli + requested.cpu_milli);
    let memory = share(all.memory, used.memory + requested.memory);
    let deviation = cpu.zip(memory).map_or(0.0, |(cpu, memory)| ((cpu - memory) / 2.0).abs());
    ((1.0 - deviation) * SCORE_MAX as f64) as i64
}
