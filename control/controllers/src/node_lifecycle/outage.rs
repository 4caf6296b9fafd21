//! The reaction to nodes that are silent or not ready, by their number: a single node has probably failed, but if no node
//! at all is heard, the fault is probably on the side of the control plane, and its pods go on working.

use std::sync::Arc;

use api::meta::Resource;
use api::record::Record;
use api::view::View;
use k8s_openapi::api::core::v1::Node;
use serde_json::Value;

use super::observations::Timeline;
use super::{GRACE_SECONDS, Health, health_of, is_of_health, lease_of};
use crate::decision::DecodeError;

/// Age of a Lease at which a node counts as silent here. Agents renew every 10 seconds, so this is noticed before the
/// first node of a lost group is unreachable.
const SILENT_SECONDS: i64 = 25;
/// Time between two nodes of a zone whose pods are evicted (`node-eviction-rate`, 0.1 a second).
const INTERVAL: i64 = 10;
/// The same in a large zone where most nodes are silent (`secondary-node-eviction-rate`, 0.01 a second).
const SLOW_INTERVAL: i64 = 100;
/// Zones up to this size evict nothing while most nodes are silent (`large-cluster-size-threshold`).
const LARGE_ZONE: usize = 50;
/// Percentage of silent nodes from which most of a zone counts as silent (`unhealthy-zone-threshold`).
const MOST_PERCENT: usize = 55;
/// Up to this many silent nodes are never most of a zone.
const FEW: usize = 2;

/// Permission to act on the pods of a failed node. Times are in seconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reaction {
    /// Nothing until this time, because no node is heard.
    Wait(i64),
    /// Send them no traffic, but let them run until this time at least.
    Isolate(i64),
    /// Send them no traffic, and evict them.
    Evict,
}

/// Decides about the pods of a node that is unreachable or not ready, by the state of the other nodes. Nodes of a zone are
/// evicted one after the other.
pub(super) fn react(view: &View, node: &Record, timeline: Timeline<'_>) -> Result<Reaction, DecodeError> {
    let now = timeline.now.as_second();
    let mut is_anyone_heard = false;
    let mut failed: Vec<(i64, &Arc<Record>)> = Vec::new();
    let mut size = 0;
    for other in view.list(&Resource::new("", "nodes"), None) {
        let heard = timeline.last_heard(view, other.key.name());
        let has_failed = heard + SILENT_SECONDS <= now || !other.header.facts.node().is_some_and(|facts| facts.ready);
        if !has_failed && !is_anyone_heard {
            is_anyone_heard = is_settled(view, other, timeline)?;
        }
        if zone(other) == zone(node) {
            size += 1;
            if has_failed {
                failed.push((heard, other));
            }
        }
    }
    if !is_anyone_heard {
        return Ok(Reaction::Wait(now + INTERVAL));
    }
    if evicted_since(node, timeline)?.is_some() {
        return Ok(Reaction::Evict);
    }
    let are_all = failed.len() == size;
    let are_most = failed.len() > FEW && failed.len() * 100 >= size * MOST_PERCENT;
    let interval = match (are_most && !are_all, size > LARGE_ZONE) {
        (false, _) => INTERVAL,
        (true, true) => SLOW_INTERVAL,
        (true, false) => return Ok(Reaction::Isolate(now + INTERVAL)),
    };
    let mut latest = None;
    let mut waiting = Vec::new();
    for (heard, other) in failed {
        match evicted_since(other, timeline)? {
            Some(since) => latest = latest.max(Some(since)),
            None if heard + GRACE_SECONDS <= now => waiting.push((heard, &other.key)),
            // Nodes that still answer come after those that do not.
            None if health_of(&other.decode()?) == Health::NotReady => waiting.push((now, &other.key)),
            None => {}
        }
    }
    let next = latest.map_or(now, |latest| latest + interval);
    let is_first = waiting.iter().min().is_none_or(|(_, key)| **key == node.key);
    Ok(if is_first && next <= now { Reaction::Evict } else { Reaction::Isolate(next.max(now + 1)) })
}

/// Whether a node has been ready for longer than the grace period. Others than these may just have returned from an
/// outage, and the rest of the nodes is about to follow.
fn is_settled(view: &View, record: &Record, timeline: Timeline<'_>) -> Result<bool, DecodeError> {
    let (name, now) = (record.key.name(), timeline.now.as_second());
    let node: Node = record.decode()?;
    let conditions = node.status.and_then(|status| status.conditions).unwrap_or_default();
    let Some(ready) = conditions.iter().find(|condition| condition.type_ == "Ready" && condition.status == "True")
    else {
        return Ok(false);
    };

    // The node stamps both its transition and its Lease, so their difference does not depend on its clock's offset.
    let lease = lease_of(view, name).map(|lease| lease.decode::<Value>()).transpose()?;
    let renewed = lease.and_then(|lease| api::time::at(&lease, "/spec/renewTime"));
    let node_now = renewed.map_or(now, |renewed| renewed.as_second() + now - timeline.last_heard(view, name));
    let reported = node_now - ready.last_transition_time.as_ref().map_or(0, |time| time.0.as_second());
    Ok(reported.max(now - timeline.ready_since(name)) >= GRACE_SECONDS)
}

/// Time at which the pods of a failed node began to be evicted.
fn evicted_since(record: &Record, timeline: Timeline<'_>) -> Result<Option<i64>, DecodeError> {
    if !record.header.facts.node().is_some_and(|facts| facts.tainted) {
        return Ok(None);
    }
    let node: Node = record.decode()?;
    let taints = node.spec.and_then(|spec| spec.taints).unwrap_or_default();
    let taint = taints.into_iter().find(|taint| is_of_health(taint) && taint.effect == "NoExecute");
    Ok(taint.map(|taint| timeline.tainted_since(record.key.name(), &taint)))
}

fn zone(node: &Record) -> [Option<&str>; 2] {
    ["topology.kubernetes.io/region", "topology.kubernetes.io/zone"]
        .map(|label| node.header.labels.iter().find(|(key, _)| **key == *label).map(|(_, value)| &**value))
}
