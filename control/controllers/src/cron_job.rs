//! CronJobs: create Jobs on a schedule.
//!
//! The existing Jobs tell which times are done: each has its scheduled time in an annotation, and a name that follows
//! from it, so no time gets two. The status then keeps the last time, and only after that are old Jobs deleted.

mod schedule;

use std::collections::BTreeSet;
use std::sync::Arc;

use api::change::{Change, Propagation};
use api::cron_schedule::format_local;
use api::meta::{Key, Resource, Timestamp};
use api::record::Record;
use api::view::{Event, View};
use k8s_openapi::api::batch::v1::{CronJob, CronJobSpec, CronJobStatus, Job};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};

use crate::decision::{Decision, DecodeError, EventTemplate};
use crate::objects::{controller_key, controller_reference, difference, managed_by, patch};
use schedule::{DueTime, Schedule};

/// Annotation of a Job with the time at which it was due.
const SCHEDULED: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";

fn cron_jobs() -> Resource {
    Resource::new("batch", "cronjobs")
}

pub(crate) fn due(_view: &View, event: &Event) -> Vec<Key> {
    let mut keys = BTreeSet::new();
    for record in [&event.before, &event.after].into_iter().flatten() {
        if record.key.is_resource("batch", "cronjobs") {
            keys.insert(record.key.clone());
        } else if record.key.is_resource("batch", "jobs") {
            keys.extend(controller_key(record, "CronJob", &cron_jobs()));
        }
    }
    keys.into_iter().collect()
}

/// A Job of a CronJob.
struct ScheduledJob<'a> {
    record: &'a Arc<Record>,
    /// Time at which it was due; `None` if a user created it.
    scheduled: Option<Timestamp>,
    /// `Complete` or `Failed`, once it has finished.
    outcome: Option<String>,
    started: Option<Timestamp>,
    completed: Option<Timestamp>,
}

impl<'a> ScheduledJob<'a> {
    fn read(record: &'a Arc<Record>) -> Result<Self, DecodeError> {
        let job: Job = record.decode()?;
        let status = job.status.unwrap_or_default();
        let annotations = job.metadata.annotations.unwrap_or_default();
        let mut conditions = status.conditions.into_iter().flatten();
        let is_final = |kind: &str| kind == "Complete" || kind == "Failed";
        Ok(Self {
            record,
            scheduled: annotations.get(SCHEDULED).and_then(|time| api::time::parse(time)),
            outcome: conditions.find(|one| is_final(&one.type_) && one.status == "True").map(|one| one.type_),
            started: status.start_time.map(|time| time.0),
            completed: status.completion_time.map(|time| time.0),
        })
    }

    fn is_active(&self) -> bool {
        self.scheduled.is_some() && self.outcome.is_none()
    }
}

pub(crate) fn decide(view: &View, key: &Key, now: Timestamp) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    let Some(record) = view.get(key) else { return Ok(decision) };
    let CronJob { spec, status, metadata } = record.decode()?;
    let status = status.unwrap_or_default();
    let jobs = Resource::new("batch", "jobs");
    let jobs: Vec<ScheduledJob<'_>> =
        managed_by(view, record, &jobs).map(ScheduledJob::read).collect::<Result<_, _>>()?;
    let is_current = update_status(record, &spec, &status, &jobs, &mut decision);
    if record.header.deletion.is_some() || !is_current {
        // The next decision continues with the new status.
        return Ok(decision);
    }
    // Such as those of `kubectl create job --from`.
    for job in jobs.iter().filter(|job| job.scheduled.is_none() && job.outcome.is_none()) {
        let name = job.record.key.name();
        let message = format!("Saw a job that the controller did not create or forgot: {name}");
        add_event(record, true, "UnexpectedJob", message, &mut decision);
    }
    delete_old(record, &spec, &jobs, &mut decision);
    if spec.suspend == Some(true) {
        return Ok(decision);
    }
    let Some(schedule) = Schedule::of(&spec) else { return Ok(decision) };
    let created = metadata.creation_timestamp.map_or(now, |time| time.0);
    let last = status.last_schedule_time.map_or(created, |time| time.0);
    let due = schedule.due_time(last, spec.starting_deadline_seconds, now);
    if let Some(next) = schedule.next(now) {
        decision.requeue(next);
    } else {
        // Such as 30 February. The reason is the one that Kubernetes gives.
        let why = "time difference between two schedules is less than 1 second";
        add_event(
            record,
            true,
            "InvalidSchedule",
            format!("invalid schedule: {} : {why}", spec.schedule),
            &mut decision,
        );
    }
    if let Some(due) = due {
        start(view, record, &spec, &schedule, &due, &jobs, now, &mut decision)?;
    }
    Ok(decision)
}

/// Writes what the Jobs say. Returns whether the status already had it.
fn update_status(
    record: &Record,
    spec: &CronJobSpec,
    status: &CronJobStatus,
    jobs: &[ScheduledJob<'_>],
    decision: &mut Decision,
) -> bool {
    let latest = |old: &Option<Time>, new: Option<Timestamp>| old.clone().max(new.map(Time));
    let active: Vec<ObjectReference> =
        jobs.iter().filter(|job| job.is_active()).map(|job| reference(job.record, status)).collect();
    let succeeded = jobs.iter().filter(|job| job.outcome.as_deref() == Some("Complete"));
    let new = CronJobStatus {
        last_schedule_time: latest(&status.last_schedule_time, jobs.iter().filter_map(|job| job.scheduled).max()),
        last_successful_time: latest(&status.last_successful_time, succeeded.filter_map(|job| job.completed).max()),
        active: Some(active).filter(|active| !active.is_empty()),
    };
    if new == *status {
        return true;
    }
    let [before, after] = [status, &new].map(|status| serde_json::to_value(status).unwrap_or_default());
    decision.change(patch(record, Some("status"), json!({"status": difference(&before, &after)})));
    let is_in = |job: &ObjectReference, status: &CronJobStatus| {
        status.active.iter().flatten().any(|active| active.uid == job.uid)
    };
    let has_new = new.active.iter().flatten().any(|job| !is_in(job, status));
    let is_replaced = has_new && spec.concurrency_policy.as_deref() == Some("Replace");
    for ended in status.active.iter().flatten().filter(|job| !is_in(job, &new)) {
        let name = ended.name.as_deref().unwrap_or_default();
        let job = jobs.iter().find(|job| Some(job.record.header.uid.as_str()) == ended.uid.as_deref());
        let (reason, message) = match job.and_then(|job| job.outcome.as_deref()) {
            Some(outcome) => ("SawCompletedJob", format!("Saw completed job: {name}, condition: {outcome}")),
            None if is_replaced => continue,
            None => ("MissingJob", format!("Active job went missing: {name}")),
        };
        add_event(record, false, reason, message, decision);
    }
    false
}

/// A reference to a Job. It keeps the revision at which the status first listed it.
fn reference(job: &Record, status: &CronJobStatus) -> ObjectReference {
    let listed = status.active.iter().flatten().find(|active| active.uid.as_deref() == Some(job.header.uid.as_str()));
    listed.cloned().unwrap_or_else(|| ObjectReference {
        api_version: Some("batch/v1".to_owned()),
        kind: Some("Job".to_owned()),
        name: Some(job.key.name().to_owned()),
        namespace: Some(job.key.namespace().to_owned()),
        uid: Some(job.header.uid.to_string()),
        resource_version: Some(job.revision.to_string()),
        ..ObjectReference::default()
    })
}

/// Deletes the oldest finished Jobs beyond the limits of the history.
fn delete_old(record: &Record, spec: &CronJobSpec, jobs: &[ScheduledJob<'_>], decision: &mut Decision) {
    let limits = [("Complete", spec.successful_jobs_history_limit), ("Failed", spec.failed_jobs_history_limit)];
    for (outcome, limit) in limits {
        let Some(limit) = limit.and_then(|limit| usize::try_from(limit).ok()) else { continue };
        let mut finished: Vec<_> = jobs.iter().filter(|job| job.outcome.as_deref() == Some(outcome)).collect();
        finished.sort_by_key(|job| (job.started, job.record.key.clone()));
        for job in finished.iter().take(finished.len().saturating_sub(limit)) {
            delete(record, job, decision);
        }
    }
}

fn delete(record: &Record, job: &ScheduledJob<'_>, decision: &mut Decision) {
    if job.record.header.deletion.is_some() {
        return;
    }
    let change = Change::Delete {
        key: job.record.key.clone(),
        uid: job.record.header.uid.clone(),
        if_revision: None,
        propagation: Propagation::Background,
        grace: None,
    };
    let done = ("SuccessfulDelete", format!("Deleted job {}", job.record.key.name()));
    decision.change_with_event(change, event(record, done, ("FailedDelete", "Deleted job")));
}

/// Creates the Job of a time that has come, if the policies allow it.
#[allow(clippy::too_many_arguments, reason = "all of it determines the new Job")]
fn start(
    view: &View,
    record: &Record,
    spec: &CronJobSpec,
    schedule: &Schedule,
    due: &DueTime,
    jobs: &[ScheduledJob<'_>],
    now: Timestamp,
    decision: &mut Decision,
) -> Result<(), DecodeError> {
    if due.missed_many {
        let message = "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew";
        add_event(record, true, "TooManyMissedTimes", message.to_owned(), decision);
    }
    if due.is_too_late(spec.starting_deadline_seconds, now) {
        let time = due.time.strftime("%a, %d %b %Y %H:%M:%S +0000");
        add_event(record, true, "MissSchedule", format!("Missed scheduled time to start a job: {time}"), decision);
        return Ok(());
    }
    let name = format!("{}-{}", record.key.name(), due.time.as_second().div_euclid(60));
    if view.find("batch", "jobs", record.key.namespace(), &name).is_some() {
        return Ok(());
    }
    let active: Vec<_> = jobs.iter().filter(|job| job.is_active()).collect();
    match spec.concurrency_policy.as_deref() {
        Some("Forbid") if !active.is_empty() => {
            let message = "Not starting job because prior execution is running and concurrency policy is Forbid";
            add_event(record, false, "JobAlreadyActive", message.to_owned(), decision);
            return Ok(());
        }
        Some("Replace") => active.iter().for_each(|job| delete(record, job, decision)),
        _ => {}
    }
    let object: Value = record.decode()?;
    let template = &object["spec"]["jobTemplate"];
    let mut metadata = json!({
        "name": name,
        "namespace": record.key.namespace(),
        "annotations": template["metadata"]["annotations"],
        "ownerReferences": [controller_reference(record, "batch/v1", "CronJob")],
    });
    if let Some(labels) = template["metadata"].get("labels") {
        metadata["labels"] = labels.clone();
    }
    metadata["annotations"][SCHEDULED] = json!(format_local(due.time, &schedule.zone));
    let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": template["spec"]});
    let done = ("SuccessfulCreate", format!("Created job {name}"));
    let change = Change::Create { resource: Resource::new("batch", "jobs"), object: job };
    decision.change_with_event(change, event(record, done, ("FailedCreate", "Error creating job")));
    Ok(())
}

fn event(record: &Record, done: (&'static str, String), failed: (&'static str, &'static str)) -> EventTemplate {
    EventTemplate {
        about: record.key.clone(),
        uid: record.header.uid.clone(),
        on_success: Some(done),
        warning: false,
        on_failure: Some((failed.0, failed.1.into())),
    }
}

fn add_event(record: &Record, warning: bool, reason: &'static str, message: String, decision: &mut Decision) {
    let (about, uid) = (record.key.clone(), record.header.uid.clone());
    decision.change(Change::Event { about, uid, warning, reason, message });
}

#[cfg(test)]
mod tests;
