//! The arithmetic of a rollout: how many replicas each ReplicaSet should have now.

use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::DeploymentInfo;
use super::replica_sets::{ReplicaSetInfo, ReplicaSets};
use crate::objects::scaled_value;

/// Most replicas of all ReplicaSets together: those of the Deployment, and the surge of a rolling update.
pub(super) fn max_replicas(deployment: &DeploymentInfo<'_>) -> i32 {
    deployment.replicas.saturating_add(surge_and_unavailable(deployment).0)
}

/// Pods that may be unavailable during a rolling update.
pub(super) fn max_unavailable(deployment: &DeploymentInfo<'_>) -> i32 {
    surge_and_unavailable(deployment).1
}

/// `maxSurge` rounded up and `maxUnavailable` rounded down. If both are zero, one pod may be unavailable, or the
/// rollout could never progress.
fn surge_and_unavailable(deployment: &DeploymentInfo<'_>) -> (i32, i32) {
    if recreates(deployment) {
        return (0, 0);
    }
    let rolling = deployment.object.spec.strategy.as_ref().and_then(|strategy| strategy.rolling_update.as_ref());
    let default = IntOrString::String("25%".into());
    let surge = rolling.and_then(|rolling| rolling.max_surge.as_ref()).unwrap_or(&default);
    let unavailable = rolling.and_then(|rolling| rolling.max_unavailable.as_ref()).unwrap_or(&default);
    match (scaled_value(surge, deployment.replicas, true), scaled_value(unavailable, deployment.replicas, false)) {
        (0, 0) => (0, 1),
        (surge, unavailable) => (surge, unavailable.min(deployment.replicas)),
    }
}

fn recreates(deployment: &DeploymentInfo<'_>) -> bool {
    let strategy = deployment.object.spec.strategy.as_ref();
    strategy.and_then(|strategy| strategy.type_.as_deref()) == Some("Recreate")
}

/// Initial size of a new ReplicaSet.
pub(super) fn initial_size(deployment: &DeploymentInfo<'_>, sets: &ReplicaSets) -> i32 {
    scaled_up_size(deployment, sets, 0)
}

/// Whether the strategy is `Recreate`, and pods of an old template may still run.
pub(super) fn waits_for_old_pods(deployment: &DeploymentInfo<'_>, sets: &ReplicaSets) -> bool {
    recreates(deployment) && sets.old.iter().any(|set| set.replicas > 0 || set.has_pods || set.facts.behind > 0)
}

/// Replicas of all ReplicaSets.
pub(super) fn total(sets: &ReplicaSets) -> i32 {
    sets.all().map(|set| set.replicas).fold(0, i32::saturating_add)
}

/// Size of the new ReplicaSet, which has `now` replicas, scaled up as far as the surge allows.
fn scaled_up_size(deployment: &DeploymentInfo<'_>, sets: &ReplicaSets, now: i32) -> i32 {
    let headroom = (max_replicas(deployment) - total(sets)).max(0);
    now + headroom.min((deployment.replicas - now).max(0))
}

/// Returns the ReplicaSets to scale with their new sizes. First the new one is scaled; the old ones shrink once it has
/// reached its size.
pub(super) fn next_sizes<'a>(deployment: &DeploymentInfo<'_>, sets: &'a ReplicaSets) -> Vec<(&'a ReplicaSetInfo, i32)> {
    if waits_for_old_pods(deployment, sets) {
        return only_changed(sets.old.iter().map(|set| (set, 0)).collect());
    }
    let Some(new) = &sets.new else { return Vec::new() };
    let size = if new.replicas > deployment.replicas {
        deployment.replicas
    } else {
        scaled_up_size(deployment, sets, new.replicas)
    };
    if size == new.replicas { only_changed(scaled_down_sizes(deployment, sets, new)) } else { vec![(new, size)] }
}

fn only_changed(sizes: Vec<(&ReplicaSetInfo, i32)>) -> Vec<(&ReplicaSetInfo, i32)> {
    sizes.into_iter().filter(|(set, size)| set.replicas != *size).collect()
}

/// Scales old ReplicaSets down as far as availability allows: unhealthy pods first, then the oldest sets.
fn scaled_down_sizes<'a>(
    deployment: &DeploymentInfo<'_>,
    sets: &'a ReplicaSets,
    new: &ReplicaSetInfo,
) -> Vec<(&'a ReplicaSetInfo, i32)> {
    let min_available = deployment.replicas - max_unavailable(deployment);
    let mut sizes: Vec<(&ReplicaSetInfo, i32)> = sets.old.iter().map(|set| (set, set.replicas)).collect();
    // A status from before the last change of size may count pods that are being deleted.
    if sets.all().any(|set| set.facts.behind > 0) {
        return sizes;
    }
    let new_missing = (new.replicas - new.facts.available).max(0);
    let mut removable = (total(sets) - min_available - new_missing).max(0);
    for (set, size) in &mut sizes {
        let unhealthy = (*size - set.facts.available).max(0).min(removable);
        *size -= unhealthy;
        removable -= unhealthy;
    }
    let available: i32 = sets.all().map(|set| set.facts.available.min(set.replicas)).sum();
    let mut spare = (available - min_available).max(0).min(removable);
    for (_, size) in &mut sizes {
        let removed = (*size).min(spare);
        *size -= removed;
        spare -= removed;
    }
    sizes
}

/// Whether the Deployment was scaled since it last scaled one of its active ReplicaSets.
pub(super) fn is_rescaled(deployment: &DeploymentInfo<'_>, sets: &ReplicaSets) -> bool {
    sets.active().any(|set| set.desired.is_some_and(|desired| desired != deployment.replicas))
}

/// Returns the sizes that follow the Deployment's replicas without advancing a rollout. Sets that keep their size are
/// among them, since their annotations have to follow: otherwise this would be repeated for ever.
pub(super) fn scaled_sizes<'a>(
    deployment: &DeploymentInfo<'_>,
    sets: &'a ReplicaSets,
) -> Vec<(&'a ReplicaSetInfo, i32)> {
    let active: Vec<&ReplicaSetInfo> = sets.active().collect();
    let wanted = deployment.replicas;
    let is_saturated =
        |new: &ReplicaSetInfo| new.desired == Some(wanted) && new.replicas == wanted && new.facts.available == wanted;
    match active.as_slice() {
        [] => {
            let latest = sets.new.as_ref().or_else(|| sets.old.iter().max_by_key(|set| set.revision));
            only_changed(latest.map(|set| (set, wanted)).into_iter().collect())
        }
        [only] => vec![(*only, wanted)],
        _ if sets.new.as_ref().is_some_and(is_saturated) => only_changed(sets.old.iter().map(|set| (set, 0)).collect()),
        _ => proportional_sizes(deployment, active, total(sets)),
    }
}

/// Distributes the replicas over the active ReplicaSets, which have `now` together, in proportion to their sizes, so
/// that a rollout scales as a whole.
fn proportional_sizes<'a>(
    deployment: &DeploymentInfo<'_>,
    mut order: Vec<&'a ReplicaSetInfo>,
    now: i32,
) -> Vec<(&'a ReplicaSetInfo, i32)> {
    let allowed = if deployment.replicas > 0 { max_replicas(deployment) } else { 0 };
    let mut remaining = allowed - now;
    // Larger sets get their share first; the remainder from rounding goes to the largest. Of equal ones, the newer
    // grows and the older shrinks.
    order.sort_by_key(|set| (set.created, set.revision));
    if remaining > 0 {
        order.reverse();
    }
    order.sort_by_key(|set| std::cmp::Reverse(set.replicas));
    let mut sizes: Vec<(&ReplicaSetInfo, i32)> = Vec::new();
    for set in order {
        let before = i64::from(set.allowed.filter(|allowed| *allowed > 0).unwrap_or(now));
        let size = (i64::from(set.replicas) * i64::from(allowed) + before / 2) / before;
        let share = i32::try_from(size).unwrap_or(i32::MAX) - set.replicas;
        let share = if remaining > 0 { share.clamp(0, remaining) } else { share.clamp(remaining, 0) };
        remaining -= share;
        sizes.push((set, (set.replicas + share).max(0)));
    }
    if let Some((_, size)) = sizes.first_mut() {
        *size = (*size + remaining).max(0);
    }
    sizes
}
