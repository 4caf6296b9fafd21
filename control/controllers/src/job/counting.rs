//! Counts the pods that ended, each exactly once, although the status of the Job and its pods are written one after the
//! other.
//!
//! A pod has a finalizer from its creation. When it ends, the status notes its uid (or its completed index), then the
//! pod loses the finalizer, then the uid is replaced by a higher count. Each step follows from the stored result of the
//! one before, and a status is written only if the Job is unchanged. So after a crash the next decision continues.

use k8s_openapi::api::batch::v1::{JobStatus, UncountedTerminatedPods};
use std_ext::CollectBTree;

use super::info::{JobInfo, Outcome};
use super::pods::JobPod;
use super::tally::{NotedPods, Tally};
use crate::decision::{Decision, DecodeError};

/// Maximum number of uids in the status, so that it stays small.
const NOTED_MAX: usize = 500;

/// Counting of a pod that has the finalizer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Count {
    /// Not yet.
    Later,
    Success,
    Failure,
    /// Never, for example because a rule ignores the failure.
    Never,
}

/// Notes pods that ended, releases those that are noted, and counts those that were released.
pub(super) fn count_pods(
    job: &JobInfo<'_>,
    tally: &Tally<'_>,
    status: &mut JobStatus,
    decision: &mut Decision,
) -> Result<(), DecodeError> {
    let noted = NotedPods::new(job.status.uncounted_terminated_pods.as_ref());
    let mut uncounted = count_released(job, status);
    let mut room = NOTED_MAX.saturating_sub(noted.succeeded.len() + noted.failed.len());
    let stored_indexes = stored_indexes(job);
    for pod in job.pods.iter().filter(|pod| pod.is_tracked) {
        let is_noted = match count(job, tally, pod) {
            Count::Later => continue,
            Count::Never => true,
            Count::Success if job.is_indexed() => pod.index.is_some_and(|index| stored_indexes.contains(index)),
            Count::Success | Count::Failure => false,
        };
        if is_noted || noted.contains(pod.uid()) {
            if let Some(change) = pod.release()? {
                decision.change(change);
            }
        } else if room > 0 && !(job.is_indexed() && pod.has_succeeded()) {
            room -= 1;
            let list = if pod.has_succeeded() { &mut uncounted.succeeded } else { &mut uncounted.failed };
            list.get_or_insert_default().push(pod.uid().to_owned());
        }
    }
    status.uncounted_terminated_pods = Some(uncounted);
    if job.is_indexed() {
        status.succeeded = Some(tally.succeeded).filter(|count| *count > 0);
        status.completed_indexes = Some(tally.completed_indexes.to_string()).filter(|text| !text.is_empty());
        status.failed_indexes = tally.failed_indexes.as_ref().map(ToString::to_string);
    }
    Ok(())
}

fn stored_indexes(job: &JobInfo<'_>) -> super::indexes::IndexSet {
    let text = job.status.completed_indexes.as_deref().unwrap_or_default();
    super::indexes::IndexSet::parse(text, job.index_count())
}

/// Counts noted pods that have no finalizer any more, or are gone. Returns the others.
fn count_released(job: &JobInfo<'_>, status: &mut JobStatus) -> UncountedTerminatedPods {
    let tracked: std::collections::BTreeSet<&str> =
        job.pods.iter().filter(|pod| pod.is_tracked).map(JobPod::uid).collect_btree();
    let count = |uids: Option<Vec<String>>, total: &mut Option<i32>| {
        let (waiting, released): (Vec<_>, Vec<_>) =
            uids.into_iter().flatten().partition(|uid| tracked.contains(uid.as_str()));
        let sum = total.unwrap_or(0) + i32::try_from(released.len()).unwrap_or(i32::MAX);
        *total = Some(sum).filter(|sum| *sum > 0);
        Some(waiting).filter(|uids| !uids.is_empty())
    };
    let noted = status.uncounted_terminated_pods.take().unwrap_or_default();
    UncountedTerminatedPods {
        succeeded: count(noted.succeeded, &mut status.succeeded),
        failed: count(noted.failed, &mut status.failed),
    }
}

fn count(job: &JobInfo<'_>, tally: &Tally<'_>, pod: &JobPod<'_>) -> Count {
    let outcome = job.outcome();
    let failure = || if job.is_valid(pod) && job.failure_counts(pod) { Count::Failure } else { Count::Never };
    if pod.has_succeeded() {
        return if job.is_valid(pod) { Count::Success } else { Count::Never };
    }
    if job.has_failed(pod) {
        let waits = outcome.is_none() && !job.is_being_deleted() && tally.is_unreplaced(pod);
        return if waits { Count::Later } else { failure() };
    }
    match outcome {
        _ if job.is_being_deleted() => Count::Never,
        // Pods that a failed Job ends have failed too.
        Some(Outcome::Failure) => failure(),
        Some(Outcome::Success) => Count::Never,
        None => Count::Later,
    }
}
