//! The status of a Deployment and its conditions `Available` and `Progressing`.

use api::meta::Timestamp;
use k8s_openapi::api::apps::v1::{DeploymentCondition, DeploymentStatus};
use serde_json::json;

use super::DeploymentInfo;
use super::replica_sets::{ReplicaSetInfo, ReplicaSets};
use super::rollout::max_unavailable;
use crate::decision::Decision;
use crate::objects::{format_seconds, patch};
use crate::replica_set::FAILURE;

/// Default of `spec.progressDeadlineSeconds`.
const DEADLINE_SECONDS: i32 = 600;

/// Numbers of pods over all ReplicaSets.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Counts {
    total: i32,
    updated: i32,
    ready: i32,
    available: i32,
}

pub(super) fn update(
    deployment: &DeploymentInfo<'_>,
    sets: &ReplicaSets,
    created: Option<&str>,
    paused: bool,
    now: Timestamp,
    decision: &mut Decision,
) {
    let counts = Counts {
        total: sets.all().map(|set| set.facts.current).sum(),
        updated: sets.new.as_ref().map_or(0, |new| new.facts.current),
        ready: sets.all().map(|set| set.facts.ready).sum(),
        available: sets.all().map(|set| set.facts.available).sum(),
    };
    let old = deployment.object.status.clone().unwrap_or_default();
    let mut conditions = old.conditions.clone().unwrap_or_default();
    let name = created.or(sets.new.as_ref().map(|new| new.record.key.name()));
    let (status, reason, message) = if counts.available >= deployment.replicas - max_unavailable(deployment) {
        ("True", "MinimumReplicasAvailable", "Deployment has minimum availability.")
    } else {
        ("False", "MinimumReplicasUnavailable", "Deployment does not have minimum availability.")
    };
    set_condition(&mut conditions, "Available", status, reason, message, now, false);
    let is_short = counts.total < deployment.replicas;
    match sets.new.iter().chain(&sets.old).filter(|_| is_short).find_map(ReplicaSetInfo::failure) {
        Some((reason, message)) => set_condition(&mut conditions, FAILURE, "True", &reason, &message, now, false),
        None => conditions.retain(|condition| condition.type_.as_deref() != Some(FAILURE)),
    }
    let progress = progressing_condition(deployment, counts, &old, name, created.is_some(), paused, now);
    if let Some((status, reason, message, progressed)) = progress {
        set_condition(&mut conditions, "Progressing", status, reason, &message, now, progressed);
    }
    let non_zero = |number: i32| (number > 0).then_some(number);
    let new = DeploymentStatus {
        observed_generation: deployment.object.metadata.generation,
        replicas: non_zero(counts.total),
        updated_replicas: non_zero(counts.updated),
        ready_replicas: non_zero(counts.ready),
        available_replicas: non_zero(counts.available),
        unavailable_replicas: non_zero((deployment.replicas.max(counts.total) - counts.available).max(0)),
        conditions: Some(conditions),
        collision_count: old.collision_count,
        terminating_replicas: Some(sets.all().filter_map(|set| set.terminating).sum()),
    };
    requeue_at_deadline(deployment, &new, counts, now, decision);
    if new != old {
        let number = |number: Option<i32>| json!(number);
        let status = json!({
            "observedGeneration": new.observed_generation,
            "replicas": number(new.replicas),
            "updatedReplicas": number(new.updated_replicas),
            "readyReplicas": number(new.ready_replicas),
            "availableReplicas": number(new.available_replicas),
            "unavailableReplicas": number(new.unavailable_replicas),
            "terminatingReplicas": new.terminating_replicas,
            "conditions": new.conditions,
        });
        decision.change(patch(deployment.record, Some("status"), json!({"status": status})));
    }
}

fn is_complete(deployment: &DeploymentInfo<'_>, counts: Counts) -> bool {
    counts.updated == deployment.replicas
        && counts.total == deployment.replicas
        && counts.available >= deployment.replicas
}

/// The condition `Progressing`: status, reason, message, and whether there was progress, which renews
/// `lastUpdateTime`.
fn progressing_condition(
    deployment: &DeploymentInfo<'_>,
    counts: Counts,
    old: &DeploymentStatus,
    set: Option<&str>,
    created: bool,
    paused: bool,
    now: Timestamp,
) -> Option<(&'static str, &'static str, String, bool)> {
    let current = old.conditions.iter().flatten().find(|condition| condition.type_.as_deref() == Some("Progressing"));
    let reason = current.and_then(|condition| condition.reason.as_deref());
    if paused {
        return Some(("Unknown", "DeploymentPaused", "Deployment is paused".into(), false));
    }
    let set = set.unwrap_or_default();
    if created {
        return Some(("True", "NewReplicaSetCreated", format!("Created new replica set \"{set}\""), true));
    }
    if is_complete(deployment, counts) {
        return Some((
            "True",
            "NewReplicaSetAvailable",
            format!("ReplicaSet \"{set}\" has successfully progressed."),
            false,
        ));
    }
    // A finished rollout that loses a pod stays finished until the template changes.
    let same_template = deployment.object.metadata.generation == old.observed_generation;
    if reason == Some("NewReplicaSetAvailable") && same_template && counts.updated == counts.total {
        return None;
    }
    let was = |number: Option<i32>| number.unwrap_or(0);
    let old_pods = counts.total - counts.updated < was(old.replicas) - was(old.updated_replicas);
    let progressed = counts.updated > was(old.updated_replicas)
        || old_pods
        || counts.ready > was(old.ready_replicas)
        || counts.available > was(old.available_replicas);
    // Only progress resets this reason, since the condition's time is then that of the failure.
    let overdue = reason == Some("ProgressDeadlineExceeded")
        || current.is_some_and(|condition| {
            let since = condition.last_update_time.as_ref().map_or(i64::MAX, |time| time.0.as_second());
            now.as_second() >= since.saturating_add(i64::from(deadline(deployment)))
        });
    if progressed || !overdue {
        return Some(("True", "ReplicaSetUpdated", format!("ReplicaSet \"{set}\" is progressing."), progressed));
    }
    Some(("False", "ProgressDeadlineExceeded", format!("ReplicaSet \"{set}\" has timed out progressing."), false))
}

fn deadline(deployment: &DeploymentInfo<'_>) -> i32 {
    deployment.object.spec.progress_deadline_seconds.unwrap_or(DEADLINE_SECONDS)
}

/// Requests a check when the deadline of an unfinished rollout passes.
fn requeue_at_deadline(
    deployment: &DeploymentInfo<'_>,
    status: &DeploymentStatus,
    counts: Counts,
    now: Timestamp,
    decision: &mut Decision,
) {
    let progressing =
        status.conditions.iter().flatten().find(|condition| condition.type_.as_deref() == Some("Progressing"));
    let Some(condition) = progressing.filter(|condition| condition.status.as_deref() == Some("True")) else { return };
    if is_complete(deployment, counts) {
        return;
    }
    let since = condition.last_update_time.as_ref().map_or(0, |time| time.0.as_second());
    let end = Timestamp::from_second(since.saturating_add(i64::from(deadline(deployment))));
    // A rollout that finished long ago has no deadline any more, although it may lack a pod again.
    if let Some(end) = end.ok().filter(|end| *end > now) {
        decision.requeue(end);
    }
}

fn set_condition(
    conditions: &mut Vec<DeploymentCondition>,
    kind: &str,
    status: &str,
    reason: &str,
    message: &str,
    now: Timestamp,
    progressed: bool,
) {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    let time = || format_seconds(now).parse().ok().map(Time);
    let known = conditions.iter().position(|condition| condition.type_.as_deref() == Some(kind));
    let is_same = |known: &DeploymentCondition| known.status.as_deref() == Some(status);
    if let Some(condition) = known.map(|index| &conditions[index])
        && is_same(condition)
        && condition.reason.as_deref() == Some(reason)
        && !progressed
    {
        return;
    }
    // As in Kubernetes, the condition that changed last is the last one.
    let known = known.map(|index| conditions.remove(index)).filter(is_same);
    conditions.push(DeploymentCondition {
        type_: Some(kind.into()),
        status: Some(status.into()),
        reason: Some(reason.into()),
        message: Some(message.into()),
        last_update_time: time(),
        last_transition_time: known.map_or_else(time, |known| known.last_transition_time),
    });
}
