//! Node lifecycle: when a node stops renewing its Lease, sets its conditions to unknown, taints it, takes its pods out of
//! Services, and evicts those that don't tolerate the taints.

mod observations;
mod outage;
mod pods;
mod registration;

use std::sync::Arc;

use api::meta::{Key, Resource, Timestamp};
use api::record::Record;
use api::view::{Event, View};
use k8s_openapi::api::core::v1::{Node, NodeCondition, Taint};
use serde_json::{Value, json};

pub use self::observations::Observations;
use self::outage::Reaction;
use crate::decision::{Decision, DecodeError, EventTemplate};
use crate::objects::{format_seconds, patch};

/// Time without a renewed Lease after which a node counts as unreachable (kube-controller-manager's
/// `node-monitor-grace-period`).
const GRACE_SECONDS: i64 = 50;
/// Namespace of node Leases (KEP-589).
const LEASES: &str = "kube-node-lease";
/// Taints that this controller manages.
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
const NOT_READY: &str = "node.kubernetes.io/not-ready";
const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";
/// Conditions that only the agent knows. Others, such as those of a problem detector, stay when it is silent.
const AGENT_CONDITIONS: [&str; 4] = ["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"];
/// Taints that keep new pods away while a condition is true.
const CONDITION_TAINTS: [(&str, &str); 4] = [
    ("MemoryPressure", "node.kubernetes.io/memory-pressure"),
    ("DiskPressure", "node.kubernetes.io/disk-pressure"),
    ("PIDPressure", "node.kubernetes.io/pid-pressure"),
    ("NetworkUnavailable", "node.kubernetes.io/network-unavailable"),
];

pub(crate) fn due(view: &View, event: &Event) -> Vec<Key> {
    let Some(key) = event.key() else { return Vec::new() };
    let lease = key.is_resource("coordination.k8s.io", "leases") && key.namespace() == LEASES;
    let name = if lease || key.is_resource("", "nodes") {
        Some(key.name())
    } else {
        let node_name = |record: &Arc<Record>| record.header.facts.pod()?.node.clone();
        let before = event.before.as_ref().and_then(node_name);
        let after = event.after.as_ref().and_then(node_name);
        // Only a pod that was just bound may have to be evicted now, and only from a node with taints.
        let node = after.filter(|_| before.is_none()).and_then(|name| view.find("", "nodes", "", &name));
        let is_tainted = |node: &&Arc<Record>| node.header.facts.node().is_some_and(|facts| facts.tainted);
        return node.filter(is_tainted).map(|node| node.key.clone()).into_iter().collect();
    };
    name.and_then(|name| Key::new(&Resource::new("", "nodes"), "", name).ok()).into_iter().collect()
}

/// Health of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Health {
    Ready,
    /// The node is new, and its agent has not reported yet.
    Unreported,
    /// The agent says so.
    NotReady,
    /// The Lease is fresh, and the agent is about to replace the conditions that were set while it was away.
    Returning,
    Unreachable,
}

/// Health of a node whose Lease is fresh.
fn health_of(node: &Node) -> Health {
    let ready = conditions(node).iter().find(|condition| condition.type_ == "Ready");
    match ready.map(|condition| condition.status.as_str()) {
        Some("True") => Health::Ready,
        Some("Unknown") => Health::Returning,
        Some(_) => Health::NotReady,
        None => Health::Unreported,
    }
}

fn conditions(node: &Node) -> &[NodeCondition] {
    node.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default()
}

fn lease_of<'a>(view: &'a View, node: &str) -> Option<&'a Arc<Record>> {
    view.find("coordination.k8s.io", "leases", LEASES, node)
}

fn is_of_health(taint: &Taint) -> bool {
    [UNREACHABLE, NOT_READY].contains(&taint.key.as_str())
}

/// Whether this controller sets and removes a taint. The same key with another effect is an administrator's.
fn is_managed(taint: &Taint) -> bool {
    let is_of_condition = || CONDITION_TAINTS.iter().any(|(_, key)| *key == taint.key);
    match taint.effect.as_str() {
        "NoSchedule" => is_of_health(taint) || taint.key == UNSCHEDULABLE || is_of_condition(),
        "NoExecute" => is_of_health(taint),
        _ => false,
    }
}

pub(crate) fn decide(
    view: &View,
    key: &Key,
    now: Timestamp,
    observations: &mut Observations,
) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    let Some(record) = view.get(key) else {
        observations.forget(key.name());
        return Ok(decision);
    };
    let node: Node = record.decode()?;
    observations.observe(view, record, &node);
    let timeline = observations.at(now);

    let deadline = timeline.last_heard(view, key.name()).saturating_add(GRACE_SECONDS);
    let health = if now.as_second() >= deadline { Health::Unreachable } else { health_of(&node) };
    let reaction = match health {
        Health::Ready | Health::Unreported | Health::Returning => None,
        // Most such nodes are new, and they may be thousands, of which each would look at all others.
        Health::NotReady if view.on_node(key.name()).next().is_none() => Some(Reaction::Evict),
        Health::NotReady | Health::Unreachable => Some(outage::react(view, record, timeline)?),
    };
    let next_reaction = match reaction {
        Some(Reaction::Wait(until) | Reaction::Isolate(until)) => Some(until),
        Some(Reaction::Evict) | None => None,
    };
    let times = next_reaction.into_iter().chain((health != Health::Unreachable).then_some(deadline));
    times.flat_map(Timestamp::from_second).for_each(|time| decision.requeue(time));
    let taints = taints(&node, health, reaction == Some(Reaction::Evict), now);
    let old = node.spec.as_ref().and_then(|spec| spec.taints.clone()).unwrap_or_default();
    let mut changes = json!({});
    if taints != old {
        changes["spec"] = json!({"taints": taints});
    }
    for (label, value) in registration::outdated_labels(record) {
        changes["metadata"]["labels"][label] = value.into();
    }
    if !api::json::is_empty(&changes) {
        decision.change(patch(record, None, changes));
    }
    if health == Health::Unreachable && health_of(&node) != Health::Returning {
        let status = json!({"status": {"conditions": unknown_conditions(&node, now)}});
        let news = ("NodeNotReady", format!("Node {} status is now: NodeNotReady", key.name()));
        decision.change_with_event(
            patch(record, Some("status"), status),
            EventTemplate {
                about: key.clone(),
                uid: record.header.uid.clone(),
                on_success: (health_of(&node) == Health::Ready).then_some(news),
                warning: false,
                on_failure: None,
            },
        );
    }
    let is_isolated = health == Health::Unreachable && !matches!(reaction, Some(Reaction::Wait(_)));
    pods::decide_pods(view, key, (&taints, is_isolated), timeline, &mut decision)?;
    registration::announce(view, record, &node, now, &mut decision)?;
    Ok(decision)
}

/// The conditions of the node, of which those that its agent reports have the status `Unknown`.
fn unknown_conditions(node: &Node, now: Timestamp) -> Vec<Value> {
    let mut all: Vec<Value> = conditions(node).iter().map(|condition| json!(condition)).collect();
    for kind in AGENT_CONDITIONS {
        let known = all.iter().position(|condition| condition["type"] == kind);
        let (reason, message) = match known {
            Some(_) => ("NodeStatusUnknown", "Kubelet stopped posting node status."),
            None => ("NodeStatusNeverUpdated", "Kubelet never posted node status."),
        };
        let index = known.unwrap_or_else(|| {
            all.push(json!({"type": kind, "lastHeartbeatTime": node.metadata.creation_timestamp}));
            all.len() - 1
        });
        let condition = &mut all[index];
        condition["status"] = json!("Unknown");
        condition["reason"] = json!(reason);
        condition["message"] = json!(message);
        condition["lastTransitionTime"] = json!(format_seconds(now));
    }
    all
}

/// The node's taints, with those that this controller manages updated. `evicts` says whether the pods of a failed node may go.
fn taints(node: &Node, health: Health, evicts: bool, now: Timestamp) -> Vec<Taint> {
    let old = node.spec.as_ref().and_then(|spec| spec.taints.clone()).unwrap_or_default();
    let cordoned = node.spec.as_ref().and_then(|spec| spec.unschedulable).unwrap_or(false);
    let of_failure = |key| [(key, "NoSchedule")].into_iter().chain(evicts.then_some((key, "NoExecute"))).collect();
    let wanted: Vec<(&str, &str)> = match health {
        Health::Ready | Health::Unreported => Vec::new(),
        Health::NotReady => of_failure(NOT_READY),
        Health::Unreachable => of_failure(UNREACHABLE),
        Health::Returning => {
            let kept = old.iter().filter(|taint| is_of_health(taint)).map(|taint| (&*taint.key, &*taint.effect));
            kept.chain([(UNREACHABLE, "NoSchedule")]).collect()
        }
    };
    let is_true =
        |kind: &str| conditions(node).iter().any(|condition| condition.type_ == kind && condition.status == "True");
    let from_conditions =
        CONDITION_TAINTS.into_iter().filter(|(kind, _)| is_true(kind)).map(|(_, key)| (key, "NoSchedule"));
    let cordon = cordoned.then_some((UNSCHEDULABLE, "NoSchedule"));
    let wanted: Vec<(&str, &str)> = wanted.into_iter().chain(from_conditions).chain(cordon).collect();
    let matches = |taint: &Taint, (key, effect): (&str, &str)| taint.key == key && taint.effect == effect;
    let mut taints: Vec<Taint> = old
        .iter()
        .filter(|taint| !is_managed(taint) || wanted.iter().any(|wanted| matches(taint, *wanted)))
        .cloned()
        .collect();
    let time = format_seconds(now).parse().ok().map(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time);
    for (key, effect) in wanted {
        if !taints.iter().any(|taint| matches(taint, (key, effect))) {
            taints.push(Taint { key: key.into(), effect: effect.into(), time_added: time.clone(), value: None });
        }
    }
    // Tolerations count from this time, and `kubectl taint` sets none.
    for taint in taints.iter_mut().filter(|taint| taint.effect == "NoExecute" && taint.time_added.is_none()) {
        taint.time_added.clone_from(&time);
    }
    taints
}

#[cfg(test)]
mod tests;
