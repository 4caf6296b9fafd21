//! Jobs: run pods until enough of them have succeeded.
//!
//! A decision follows from the stored Job and its pods alone. How the Job ends is stored first (`SuccessCriteriaMet` or
//! `FailureTarget`). Then its remaining pods are deleted, and once all are counted and gone, the Job is finished.

mod backoff;
mod conditions;
mod counting;
mod creation;
mod failure_policy;
mod indexes;
mod info;
mod pods;
mod size;
mod tally;

use api::meta::{Key, Resource, Timestamp};
use api::record::Record;
use api::view::{Event, View};
use k8s_openapi::api::batch::v1::{Job, JobStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;

use crate::adoption::{Adoption, selector};
use crate::decision::{Decision, DecodeError, EventTemplate};
use crate::objects::{controller_key, difference, managed_by, patch, pods_resource};
use conditions::JobEvent;
use info::{COMPLETE, FAILED, JobInfo, condition};
use pods::{JobPod, TRACKING};
use tally::Tally;

/// Value of `spec.managedBy` for this controller.
const MANAGER: &str = "kubernetes.io/job-controller";

fn adoption() -> Adoption {
    Adoption {
        kind: ("batch/v1", "Job"),
        owners: jobs(),
        resource: pods_resource(),
        may_adopt: |_, _| true,
        finalizer: Some(TRACKING),
    }
}

fn jobs() -> Resource {
    Resource::new("batch", "jobs")
}

/// Returns Jobs to check, and pods whose Job is gone.
pub(crate) fn due(view: &View, event: &Event) -> Vec<Key> {
    let mut keys = Vec::new();
    for record in [&event.before, &event.after].into_iter().flatten() {
        if record.key.is_resource("batch", "jobs") {
            keys.push(record.key.clone());
        } else if record.key.is_resource("", "pods") {
            keys.extend(adoption().due(view, event, record));
            keys.extend(is_orphan(view, record).then(|| record.key.clone()));
        }
    }
    if let (Some(job), None) = (&event.before, &event.after)
        && job.key.is_resource("batch", "jobs")
    {
        keys.extend(view.owned_by(&job.header.uid).map(|pod| pod.key.clone()));
    }
    keys.sort();
    keys.dedup();
    keys
}

pub(crate) fn all(view: &View) -> Vec<Key> {
    let orphans = view.list(&pods_resource(), None).filter(|pod| is_orphan(view, pod));
    view.list(&jobs(), None).chain(orphans).map(|record| record.key.clone()).collect()
}

/// Whether a pod may have the finalizer of a Job that does not exist.
fn is_orphan(view: &View, pod: &Record) -> bool {
    let Some(owner) = pod.controller() else { return pod.header.finalizers };
    let job = controller_key(pod, "Job", &jobs());
    let exists = |job: &Key| view.get(job).is_some_and(|job| job.header.uid == owner.uid);
    pod.header.finalizers && job.is_some_and(|job| !exists(&job))
}

pub(crate) fn decide(view: &View, key: &Key, now: Timestamp) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    let Some(record) = view.get(key) else { return Ok(decision) };
    if !key.is_resource("batch", "jobs") {
        if is_orphan(view, record)
            && let Some(change) = pods::release(record)?
        {
            decision.change(change);
        }
        return Ok(decision);
    }
    let Job { spec, status, .. } = record.decode()?;
    let (Some(spec), status) = (spec, status.unwrap_or_default()) else { return Ok(decision) };
    if spec.managed_by.as_deref().is_some_and(|manager| manager != MANAGER) {
        return Ok(decision);
    }
    let is_finished = [COMPLETE, FAILED].iter().any(|kind| condition(&status, kind).is_some());
    if is_finished {
        // Somebody else may have finished it.
        for pod in managed_by(view, record, &pods_resource()).filter(|pod| pod.header.finalizers) {
            if let Some(change) = pods::release(pod)? {
                decision.change(change);
            }
        }
        return Ok(decision);
    }
    let Some(selector) = selector(&record.decode()?) else { return Ok(decision) };
    let adoption = adoption();
    let owned = adoption.claim_objects(view, record, &selector, &mut decision);
    if !decision.steps.is_empty() {
        // The next decision continues once adoptions and releases are visible.
        return Ok(decision);
    }
    // Restarts of running pods count towards the limit of failures.
    let counts_restarts =
        spec.template.spec.as_ref().is_some_and(|pod| pod.restart_policy.as_deref() == Some("OnFailure"));
    let pods = owned.into_iter().filter_map(|pod| JobPod::read(pod, counts_restarts).transpose());
    let pods = pods.collect::<Result<_, _>>()?;
    progress(view, &JobInfo { record, spec: &spec, status: &status, pods }, now, &mut decision)?;
    Ok(decision)
}

/// Decides about the pods and the status of an unfinished Job.
fn progress(view: &View, job: &JobInfo<'_>, now: Timestamp, decision: &mut Decision) -> Result<(), DecodeError> {
    let tally = Tally::new(job)?;
    let mut status = job.status.clone();
    let mut event = None;
    count_current_pods(job, &mut status);
    if status.start_time.is_none() && !job.is_suspended() {
        status.start_time = Some(Time(now));
    }
    counting::count_pods(job, &tally, &mut status, decision)?;
    if let Some(outcome) = job.outcome() {
        size::end_pods(job, outcome, decision);
        event = conditions::finish(job, outcome, &mut status, now, decision);
    } else if !conditions::decide_outcome(job, &tally, &mut status, now, decision)
        && !conditions::complete_if_done(job, &tally, &mut status, now)
        && !job.is_being_deleted()
    {
        size::resize(view, job, &tally, now, decision)?;
        event = conditions::update_suspension(job, &mut status, now);
    }
    update_status(job, &status, event, decision);
    Ok(())
}

/// Sets the numbers of pods that have not ended.
fn count_current_pods(job: &JobInfo<'_>, status: &mut JobStatus) {
    let number = |count: usize| i32::try_from(count).unwrap_or(i32::MAX);
    status.active = Some(number(job.active().count())).filter(|active| *active > 0);
    status.ready = Some(number(job.active().filter(|pod| pod.facts.ready).count()));
    status.terminating = Some(number(job.pods.iter().filter(|pod| pod.is_terminating()).count()));
}

/// Writes the status if it changed, with an event about the change.
fn update_status(job: &JobInfo<'_>, status: &JobStatus, event: Option<JobEvent>, decision: &mut Decision) {
    if status == job.status {
        return;
    }
    let [before, after] = [job.status, status].map(|status| serde_json::to_value(status).unwrap_or_default());
    let change = patch(job.record, Some("status"), json!({"status": difference(&before, &after)}));
    let Some(JobEvent { warning, reason, message }) = event else { return decision.change(change) };
    let (about, uid) = (job.record.key.clone(), job.record.header.uid.clone());
    let on_success = Some((reason, message));
    decision.change_with_event(change, EventTemplate { about, uid, on_success, warning, on_failure: None });
}

#[cfg(test)]
mod tests;
