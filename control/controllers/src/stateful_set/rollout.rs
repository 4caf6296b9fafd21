//! The order in which pods are created, deleted and replaced: one after the other, or all at once with
//! `podManagementPolicy: Parallel`.

use api::change::Change;
use api::facts::Phase;

use super::claims::{self, ClaimState};
use super::{Rollout, StatefulPod, StatefulSetInfo, identity};
use crate::decision::{Decision, EventTemplate};
use crate::objects::{delete, pods_resource, scaled_value};
use crate::pod_backoff;

/// Most changes of one decision; the rest follows when these are visible.
const BURST: usize = 500;

/// Decides about all pods. Returns how many pods of the current revision it replaces.
pub(super) fn advance(set: &StatefulSetInfo<'_>, rollout: &Rollout<'_>, decision: &mut Decision) -> usize {
    let ordered = set.spec.pod_management_policy.as_deref() != Some("Parallel");
    for ordinal in set.ordinals() {
        let goes_on = match set.pods.get(&ordinal) {
            Some(pod) => keep_pod(set, pod, decision),
            None => {
                create_pod(set, rollout, ordinal, decision);
                false
            }
        };
        if (ordered && !goes_on) || decision.steps.len() >= BURST {
            return 0;
        }
    }
    if delete_surplus(set, ordered, decision) && !(ordered && has_surplus(set)) {
        return replace_outdated(set, rollout, decision);
    }
    0
}

/// Keeps a pod in the state that its identity demands. Returns whether the pods after it may follow.
fn keep_pod(set: &StatefulSetInfo<'_>, pod: &StatefulPod<'_>, decision: &mut Decision) -> bool {
    if pod.facts.phase.is_terminal() {
        // Failed or evicted. Its successor is created once it is gone.
        match pod_backoff::kept_until(pod.facts, set.now) {
            _ if pod.is_terminating() => {}
            Some(time) => decision.requeue(time),
            None => delete_pod(set, pod, decision),
        }
        return false;
    }
    if pod.facts.phase == Phase::Pending && !pod.is_terminating() {
        claims::create_missing(set, pod.ordinal, decision);
    }
    claims::sync_owners(set, pod, decision);
    if let Some(change) = identity::restore_labels(pod).filter(|_| !pod.is_terminating()) {
        decision.change_with_event(change, event(set, "update", pod.record.key.name()));
    }
    set.is_healthy(pod)
}

fn create_pod(set: &StatefulSetInfo<'_>, rollout: &Rollout<'_>, ordinal: i64, decision: &mut Decision) {
    let name = identity::pod_name(set, ordinal);
    match claims::create_missing(set, ordinal, decision) {
        ClaimState::Ready => claims::report_conflicts(set, ordinal, decision),
        ClaimState::Waiting => return,
        ClaimState::Terminating(claim) => {
            let message = format!("{} failed error: pvc {claim} is being deleted", describe(set, "create", &name));
            let (about, uid) = (set.record.key.clone(), set.record.header.uid.clone());
            decision.change(Change::Event { about, uid, warning: true, reason: "FailedCreate", message });
            return;
        }
    }
    let is_outdated = ordinal - set.start() < keeping_template(set, rollout);
    let revision = if is_outdated { rollout.current } else { rollout.update };
    let object = identity::new_pod(set, revision, ordinal);
    let change = Change::Create { resource: pods_resource(), object };
    decision.change_with_event(change, event(set, "create", &name));
}

/// Number of pods, from the first ordinal on, that come back with the template that they had: those below the
/// partition, or without `rollingUpdate` as many as still have that template.
fn keeping_template(set: &StatefulSetInfo<'_>, rollout: &Rollout<'_>) -> i64 {
    let strategy = set.spec.update_strategy.as_ref();
    let has_no_partition = strategy.is_some_and(|strategy| {
        strategy.type_.as_deref() == Some("RollingUpdate") && strategy.rolling_update.is_none()
    });
    if !has_no_partition || rollout.current.name == rollout.update.name {
        return partition(set);
    }
    let current =
        set.pods.values().filter(|pod| !pod.is_terminating() && pod.revision() == Some(&*rollout.current.name));
    i64::try_from(current.count()).unwrap_or(i64::MAX)
}

fn has_surplus(set: &StatefulSetInfo<'_>) -> bool {
    set.pods.keys().any(|ordinal| !set.ordinals().contains(ordinal))
}

/// Deletes pods that are too many, the highest ordinal first. Returns whether their claims are ready for that.
fn delete_surplus(set: &StatefulSetInfo<'_>, ordered: bool, decision: &mut Decision) -> bool {
    let surplus = || set.pods.values().rev().filter(|pod| !set.ordinals().contains(&pod.ordinal));
    // The claims must know first that they go with their pod.
    let changes = decision.steps.len();
    surplus().for_each(|pod| claims::sync_owners(set, pod, decision));
    if decision.steps.len() > changes {
        return false;
    }
    if !ordered {
        surplus().filter(|pod| !pod.is_terminating()).take(BURST).for_each(|pod| delete_pod(set, pod, decision));
        return true;
    }
    let first_unhealthy = surplus().rfind(|pod| !set.is_healthy(pod)).map(|pod| pod.ordinal);
    if let Some(pod) = surplus().next()
        && !pod.is_terminating()
        && (set.is_available(pod) || first_unhealthy == Some(pod.ordinal))
    {
        delete_pod(set, pod, decision);
    }
    true
}

/// Deletes pods with an older template, the highest ordinal first, as long as few enough are unavailable. Returns how
/// many of the current revision.
fn replace_outdated(set: &StatefulSetInfo<'_>, rollout: &Rollout<'_>, decision: &mut Decision) -> usize {
    let strategy = set.spec.update_strategy.as_ref();
    if strategy.and_then(|strategy| strategy.type_.as_deref()) == Some("OnDelete") {
        return 0;
    }
    let is_healthy = |ordinal: i64| set.pods.get(&ordinal).is_some_and(|pod| set.is_healthy(pod));
    let limit = max_unavailable(set);
    // Unavailable pods below the one that is looked at, and from it on.
    let mut below = set.ordinals().filter(|ordinal| !is_healthy(*ordinal)).count();
    let mut above = 0;
    let mut replaced = 0;
    for ordinal in (set.start() + partition(set)..set.ordinals().end).rev() {
        let outdated = set.pods.get(&ordinal).filter(|pod| pod.revision() != Some(&*rollout.update.name));
        let outdated = outdated.filter(|pod| !pod.is_terminating());
        below -= usize::from(!is_healthy(ordinal));
        above += usize::from(outdated.is_some() || !is_healthy(ordinal));
        if let Some(pod) = outdated {
            delete_pod(set, pod, decision);
            replaced += usize::from(pod.revision() == Some(&*rollout.current.name));
        }
        // One may always go, or pods that never become ready would stop the update that repairs them.
        if above >= limit.saturating_sub(below).max(1) {
            break;
        }
    }
    replaced
}

/// Number of pods that a rolling update leaves alone, from the first ordinal on.
fn partition(set: &StatefulSetInfo<'_>) -> i64 {
    let strategy = set.spec.update_strategy.as_ref().and_then(|strategy| strategy.rolling_update.as_ref());
    strategy.and_then(|rolling| rolling.partition).unwrap_or(0).into()
}

fn max_unavailable(set: &StatefulSetInfo<'_>) -> usize {
    let strategy = set.spec.update_strategy.as_ref().and_then(|strategy| strategy.rolling_update.as_ref());
    let limit = strategy.and_then(|rolling| rolling.max_unavailable.as_ref());
    let limit = limit.map_or(1, |limit| scaled_value(limit, set.spec.replicas.unwrap_or(1), false));
    usize::try_from(limit).unwrap_or(1).max(1)
}

fn delete_pod(set: &StatefulSetInfo<'_>, pod: &StatefulPod<'_>, decision: &mut Decision) {
    decision.change_with_event(delete(pod.record), event(set, "delete", pod.record.key.name()));
}

/// The start of messages about a pod.
fn describe(set: &StatefulSetInfo<'_>, verb: &str, pod: &str) -> String {
    format!("{verb} Pod {pod} in StatefulSet {}", set.record.key.name())
}

fn event(set: &StatefulSetInfo<'_>, verb: &str, pod: &str) -> EventTemplate {
    let text = describe(set, verb, pod);
    let (success, failure) = match verb {
        "create" => ("SuccessfulCreate", "FailedCreate"),
        "delete" => ("SuccessfulDelete", "FailedDelete"),
        _ => ("SuccessfulUpdate", "FailedUpdate"),
    };
    EventTemplate {
        about: set.record.key.clone(),
        uid: set.record.header.uid.clone(),
        on_success: Some((success, format!("{text} successful"))),
        warning: false,
        on_failure: Some((failure, format!("{text} failed error").into())),
    }
}
