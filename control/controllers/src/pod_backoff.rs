//! Delays for pods that end right after their creation, because their node rejects them or has a taint. Their owners would
//! otherwise replace them as fast as the store can write.

use api::facts::{Phase, PodFacts};
use api::meta::Timestamp;

/// Minimum age of a pod before a controller deletes it because it cannot run, in seconds. Timestamps are rounded down, so this
/// is one to two seconds.
const AGE_MIN: i64 = 2;
/// Time for which a failed pod counts for the delay of its ReplicaSet, in seconds from its creation.
const FAILURE_WINDOW: u64 = 600;
/// Number of times that all pods of a ReplicaSet are replaced without a delay.
const FREE_ROUNDS: usize = 2;
/// Maximum delay of a ReplicaSet, in seconds.
const DELAY_MAX: usize = 30;

/// Returns the time until which a pod that cannot run is kept; `None` if it may be deleted now.
pub(crate) fn kept_until(pod: &PodFacts, now: i64) -> Option<Timestamp> {
    // After the clock was set back, a pod can seem to be created far in the future.
    let is_new = pod.created.abs_diff(now) < AGE_MIN.unsigned_abs();
    Timestamp::from_second(pod.created.saturating_add(AGE_MIN)).ok().filter(|_| is_new)
}

/// Returns the time until which a ReplicaSet with these pods creates no more; `None` if it may now. The delay grows by a
/// second whenever as many pods have failed as the set has replicas.
pub(crate) fn creation_delayed_until<'a>(
    pods: impl Iterator<Item = &'a PodFacts>,
    replicas: usize,
    now: i64,
) -> Option<Timestamp> {
    let failed = pods.filter(|pod| pod.phase == Phase::Failed && pod.created.abs_diff(now) < FAILURE_WINDOW);
    let created: Vec<i64> = failed.map(|pod| pod.created).collect();

    let delay = created.len().checked_div(replicas)?.saturating_sub(FREE_ROUNDS).min(DELAY_MAX);
    let until = created.iter().max()?.saturating_add(i64::try_from(delay).ok()?);
    Timestamp::from_second(until).ok().filter(|_| delay > 0 && until > now)
}
