//! The pods of a node that is lost or tainted.

use api::eviction::{self, Disruption};
use api::lost_node::{NODE_NOT_READY, not_ready_conditions};
use api::meta::{Key, Timestamp};
use api::record::Record;
use api::view::View;
use k8s_openapi::api::core::v1::{Pod, Taint, Toleration};
use serde_json::{Value, json};

use super::observations::Timeline;
use crate::decision::{Decision, DecodeError, EventTemplate};
use crate::objects::{delete, patch};
use crate::pod_backoff;

/// Decides about all pods of a node. If it is unreachable, they become not ready, so that Services send them no traffic;
/// an agent that answers says itself which of its pods are ready. Pods that don't tolerate a `NoExecute` taint are
/// deleted, at once or when their toleration ends.
pub(super) fn decide_pods(
    view: &View,
    node: &Key,
    (taints, is_unreachable): (&[Taint], bool),
    timeline: Timeline<'_>,
    decision: &mut Decision,
) -> Result<(), DecodeError> {
    let now = timeline.now;
    let no_execute: Vec<&Taint> = taints.iter().filter(|taint| taint.effect == "NoExecute").collect();
    if no_execute.is_empty() && !is_unreachable {
        return Ok(());
    }
    for record in view.on_node(node.name()) {
        let end =
            if record.header.deletion.is_none() { evicted_at(record, node, &no_execute, timeline)? } else { None };
        let is_evicted = end.is_some_and(|end| end <= now.as_second());
        let is_isolated = is_unreachable && record.header.facts.pod().is_some_and(|facts| facts.ready);
        if let Some(Ok(end)) = end.filter(|_| !is_evicted).map(Timestamp::from_second) {
            decision.requeue(end);
        }
        if !is_evicted && !is_isolated {
            continue;
        }
        let mut pod: Value = record.decode()?;
        if is_isolated {
            pod["status"]["conditions"] = not_ready_conditions(&pod, NODE_NOT_READY, now).into();
        }
        if is_evicted {
            eviction::set_disruption_target(&mut pod, Disruption::Taint, now);
        }
        let status = json!({"status": {"conditions": pod["status"]["conditions"]}});
        let isolation = is_isolated.then(|| ("NodeNotReady", "Node is not ready".to_owned()));
        decision.change_with_event(patch(record, Some("status"), status), pod_event(record, true, isolation));
        if is_evicted {
            let message = format!("Marking for deletion Pod {}/{}", record.key.namespace(), record.key.name());
            let event = pod_event(record, false, Some(("TaintManagerEviction", message)));
            decision.change_with_event(delete(record), event);
        }
    }
    Ok(())
}

fn pod_event(record: &Record, warning: bool, on_success: Option<(&'static str, String)>) -> EventTemplate {
    let about = record.key.clone();
    EventTemplate { about, uid: record.header.uid.clone(), on_success, warning, on_failure: None }
}

/// Time at which a pod is evicted because of one of these taints, in seconds since 1970; `None` for never.
fn evicted_at(
    record: &Record,
    node: &Key,
    no_execute: &[&Taint],
    timeline: Timeline<'_>,
) -> Result<Option<i64>, DecodeError> {
    if no_execute.is_empty() {
        return Ok(None);
    }
    let pod: Pod = record.decode()?;
    let tolerations = pod.spec.and_then(|spec| spec.tolerations).unwrap_or_default();
    let arrived = timeline.pod_since(node.name(), &record.header.uid);
    let end =
        |taint: &&Taint| eviction_time(taint, &tolerations, timeline.tainted_since(node.name(), taint).max(arrived));
    let kept = record.header.facts.pod().and_then(|facts| pod_backoff::kept_until(facts, timeline.now.as_second()));
    Ok(no_execute.iter().filter_map(end).min().map(|end| kept.map_or(end, |kept| end.max(kept.as_second()))))
}

/// Time at which a pod with these tolerations is evicted because of the taint, in seconds since 1970; `None` for
/// never. `since` is the time from which the pod has been on a node with this taint.
fn eviction_time(taint: &Taint, tolerations: &[Toleration], since: i64) -> Option<i64> {
    // Only the first toleration that matches counts.
    match tolerations.iter().find(|toleration| api::taints::tolerates(toleration_of(toleration), taint_of(taint))) {
        Some(toleration) => toleration.toleration_seconds.map(|seconds| since.saturating_add(seconds)),
        None => Some(since),
    }
}

fn toleration_of(toleration: &Toleration) -> api::taints::Toleration<'_> {
    api::taints::Toleration {
        key: toleration.key.as_deref().unwrap_or_default(),
        exists: toleration.operator.as_deref() == Some("Exists"),
        value: toleration.value.as_deref().unwrap_or_default(),
        effect: toleration.effect.as_deref().unwrap_or_default(),
    }
}

fn taint_of(taint: &Taint) -> api::taints::Taint<'_> {
    api::taints::Taint { key: &taint.key, value: taint.value.as_deref().unwrap_or_default(), effect: &taint.effect }
}
