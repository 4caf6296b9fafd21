//! Numbers of pods that ended, with those that the status does not count yet.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::batch::v1::UncountedTerminatedPods;
use std_ext::CollectBTree;

use super::failure_policy::Action;
use super::indexes::IndexSet;
use super::info::JobInfo;
use super::pods::JobPod;
use crate::decision::DecodeError;

/// Numbers of pods that ended.
#[derive(Debug)]
pub(super) struct Tally<'a> {
    /// Succeeded pods, or completed indexes.
    pub(super) succeeded: i32,
    /// Failed pods, without those that a rule ignores.
    pub(super) failed: i32,
    /// Completed indexes of an indexed Job.
    pub(super) completed_indexes: IndexSet,
    /// Failed indexes, if the Job has a limit for each.
    pub(super) failed_indexes: Option<IndexSet>,
    /// The last failed pod of each index that waits for its next pod. It keeps its finalizer and so exists until then,
    /// because the next pod continues its count of failures.
    pub(super) unreplaced: BTreeMap<i32, &'a JobPod<'a>>,
}

impl<'a> Tally<'a> {
    pub(super) fn new(job: &'a JobInfo<'a>) -> Result<Self, DecodeError> {
        let noted = NotedPods::new(job.status.uncounted_terminated_pods.as_ref());
        let unnoted = || {
            let is_new = |pod: &&JobPod<'_>| pod.is_tracked && !noted.contains(pod.uid());
            job.pods.iter().filter(is_new).filter(|pod| job.is_valid(pod))
        };
        let count = |pods: usize| i32::try_from(pods).unwrap_or(i32::MAX);
        let succeeded = unnoted().filter(|pod| pod.has_succeeded()).count();
        let failed = unnoted().filter(|pod| job.has_failed(pod) && job.failure_counts(pod)).count();
        let mut tally = Self {
            succeeded: job.status.succeeded.unwrap_or(0) + count(succeeded + noted.succeeded.len()),
            failed: job.status.failed.unwrap_or(0) + count(failed + noted.failed.len()),
            completed_indexes: IndexSet::default(),
            failed_indexes: None,
            unreplaced: BTreeMap::new(),
        };
        if job.is_indexed() {
            tally.count_indexes(job)?;
        }
        Ok(tally)
    }

    fn count_indexes(&mut self, job: &'a JobInfo<'a>) -> Result<(), DecodeError> {
        let stored = |text: &Option<String>| IndexSet::parse(text.as_deref().unwrap_or_default(), job.index_count());
        let tracked = || job.pods.iter().filter(|pod| pod.is_tracked && job.is_valid(pod));
        let completed = tracked().filter(|pod| pod.has_succeeded()).filter_map(|pod| pod.index);
        self.completed_indexes = stored(&job.status.completed_indexes).with(completed);
        self.succeeded = self.completed_indexes.len();
        let Some(limit) = job.spec.backoff_limit_per_index else { return Ok(()) };
        let has_failed_for_good = |pod: &&JobPod<'_>| {
            let action = job.failure_action(pod).map(|(_, action)| action);
            let counts = action != Some(Action::Ignore) && pod.earlier_failures().0 >= limit;
            job.has_failed(pod) && (counts || action == Some(Action::FailIndex))
        };
        // The pods that a Job ends itself do not fail their indexes.
        let failed = tracked().filter(|pod| job.outcome().is_none() && has_failed_for_good(pod));
        let failed = failed.filter_map(|pod| pod.index);
        let failed = stored(&job.status.failed_indexes).with(failed);
        let active = job.active().filter_map(|pod| pod.index);
        let settled = self.completed_indexes.union(&failed).with(active);
        for pod in tracked().filter(|pod| job.has_failed(pod)) {
            let Some(index) = pod.index.filter(|index| !settled.contains(*index)) else { continue };
            let rank = |pod: &JobPod<'_>| {
                let (counted, ignored) = pod.earlier_failures();
                Ok((counted.saturating_add(ignored), pod.ended()?))
            };
            let is_last = match self.unreplaced.get(&index) {
                Some(other) => rank(other)? <= rank(pod)?,
                None => true,
            };
            if is_last {
                self.unreplaced.insert(index, pod);
            }
        }
        self.failed_indexes = Some(failed);
        Ok(())
    }

    /// Whether the pod is the last failed one of its index, and waits for the next.
    pub(super) fn is_unreplaced(&self, pod: &JobPod<'_>) -> bool {
        let last = pod.index.and_then(|index| self.unreplaced.get(&index));
        last.is_some_and(|last| last.uid() == pod.uid())
    }
}

/// Uids in `status.uncountedTerminatedPods`.
#[derive(Debug, Default)]
pub(super) struct NotedPods<'a> {
    pub(super) succeeded: BTreeSet<&'a str>,
    pub(super) failed: BTreeSet<&'a str>,
}

impl<'a> NotedPods<'a> {
    pub(super) fn new(pods: Option<&'a UncountedTerminatedPods>) -> Self {
        let Some(pods) = pods else { return Self::default() };
        let uids = |list: &'a Option<Vec<String>>| list.iter().flatten().map(String::as_str).collect_btree();
        Self { succeeded: uids(&pods.succeeded), failed: uids(&pods.failed) }
    }

    pub(super) fn contains(&self, uid: &str) -> bool {
        self.succeeded.contains(uid) || self.failed.contains(uid)
    }
}
