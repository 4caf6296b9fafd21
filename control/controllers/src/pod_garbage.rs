//! Deletes pods whose node no longer exists or is out of service, and ends deleted ones that never had a node, because no
//! agent will confirm their termination.
//!
//! A deleted Node whose machine still runs is registered again within seconds, and keeps its pods. So they are only made
//! not ready at first; that condition also has the time since when the node is missing.

use api::change::{Change, Propagation};
use api::eviction::{self, Disruption};
use api::lost_node::{NODE_NOT_FOUND, not_ready_conditions};
use api::meta::{Key, Timestamp};
use api::record::Record;
use api::view::{Event, View};
use api::{disruption, json, time};
use serde_json::{Value, json};

use crate::decision::{Decision, DecodeError};
use crate::objects::patch;

/// Time after which a missing node will not return (`quarantineTime` of kube-controller-manager).
const RETURN_SECONDS: i64 = 40;
/// Taint by which an administrator confirms that the machine of a node is off (KEP-2268).
pub(crate) const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

pub(crate) fn due(view: &View, event: &Event) -> Vec<Key> {
    let Some(key) = event.key() else { return Vec::new() };
    if key.is_resource("", "nodes") && event.after.as_deref().is_none_or(is_out_of_service) {
        return view.on_node(key.name()).map(|pod| pod.key.clone()).collect();
    }
    let pod = event.after.as_deref().filter(|pod| is_stranded(view, pod) || waits_in_vain(view, pod));
    pod.map(|pod| pod.key.clone()).into_iter().collect()
}

/// Whether the node of a pod does not exist.
fn is_stranded(view: &View, pod: &Record) -> bool {
    let node = pod.header.facts.pod().and_then(|facts| facts.node.as_deref());
    node.is_some_and(|node| view.find("", "nodes", "", node).is_none())
}

/// Whether a pod is being deleted on a node that is out of service, or has no node that would report its end.
fn waits_in_vain(view: &View, pod: &Record) -> bool {
    let Some(facts) = pod.header.facts.pod().filter(|_| pod.header.deletion.is_some()) else { return false };
    match &facts.node {
        Some(node) => view.find("", "nodes", "", node).is_some_and(|node| is_out_of_service(node)),
        None => !facts.phase.is_terminal(),
    }
}

fn is_out_of_service(node: &Record) -> bool {
    let has_taint = |node: Value| json::items(&node, "/spec/taints").iter().any(|taint| taint["key"] == OUT_OF_SERVICE);
    node.header.facts.node().is_some_and(|facts| facts.tainted && !facts.ready) && node.decode().is_ok_and(has_taint)
}

pub(crate) fn decide(view: &View, key: &Key, now: Timestamp) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    if let Some(record) = view.get(key).filter(|pod| waits_in_vain(view, pod)) {
        remove(record, &record.decode()?, &mut decision);
        return Ok(decision);
    }
    let Some(record) = view.get(key).filter(|pod| is_stranded(view, pod)) else { return Ok(decision) };
    let mut pod: Value = record.decode()?;
    let ready = disruption::find_condition(json::items(&pod, "/status/conditions"), "Ready");
    let missing_since = ready
        .filter(|ready| ready["reason"] == NODE_NOT_FOUND)
        .and_then(|ready| time::at(ready, "/lastTransitionTime"))
        .map(|timestamp| timestamp.as_second());
    let Some(missing_since) = missing_since else {
        let conditions = not_ready_conditions(&pod, NODE_NOT_FOUND, now);
        decision.change(patch(record, Some("status"), json!({"status": {"conditions": conditions}})));
        return Ok(decision);
    };
    let end = missing_since.saturating_add(RETURN_SECONDS);
    if now.as_second() < end {
        Timestamp::from_second(end).into_iter().for_each(|end| decision.requeue(end));
        return Ok(decision);
    }
    eviction::set_disruption_target(&mut pod, Disruption::LostNode, now);
    remove(record, &pod, &mut decision);
    Ok(decision)
}

/// Deletes a pod without waiting for its node. One that has not ended fails first, with the conditions of `object`, which
/// its Job counts.
fn remove(pod: &Record, object: &Value, decision: &mut Decision) {
    if !pod.header.facts.pod().is_some_and(|facts| facts.phase.is_terminal()) {
        let (conditions, generation) = (&object["status"]["conditions"], &object["metadata"]["generation"]);
        let status = json!({"phase": "Failed", "conditions": conditions, "observedGeneration": generation});
        decision.change(patch(pod, Some("status"), json!({"status": status})));
    }
    decision.change(Change::Delete {
        key: pod.key.clone(),
        uid: pod.header.uid.clone(),
        if_revision: None,
        propagation: Propagation::Background,
        grace: Some(0),
    });
}

#[cfg(test)]
mod tests;
