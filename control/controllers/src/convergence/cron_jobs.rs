//! A CronJob: what users do with it, its limits, and its goals.

use std::collections::{BTreeMap, BTreeSet};

use api::change::Propagation;
use api::cron_schedule::{CronSchedule, time_zone};
use api::json::{integer, items, text};
use api::meta::{Key, Timestamp, Uid};
use api::time;
use serde_json::{Value, json};

use super::goals::{outcome, owned};
use super::random::Random;
use super::server::Server;
use super::users;
use crate::test_support::{at, key};

/// One with even distances, and one with uneven ones.
const SCHEDULES: [&str; 2] = ["*/5 * * * *", "1,2,3,11,12,21,22,31,41,42,51 * * * *"];
/// JSON pointer to the time at which a Job was due.
const SCHEDULED: &str = "/metadata/annotations/batch.kubernetes.io~1cronjob-scheduled-timestamp";
/// Longest pause between two changes, in seconds.
const PAUSE_MAX: usize = 600;
/// Conditions of finished Jobs, and the fields that limit their number.
const HISTORY: [(&str, &str); 2] =
    [("Complete", "/spec/successfulJobsHistoryLimit"), ("Failed", "/spec/failedJobsHistoryLimit")];

fn cron_job() -> Key {
    key("batch", "cronjobs", "default", "cron")
}

/// A time in which nothing happens, although Jobs may be due or running, in seconds.
pub(super) fn pause(random: &mut Random) -> i64 {
    i64::try_from(random.below(PAUSE_MAX)).unwrap()
}

/// Makes one change, and returns its description.
pub(super) fn change(server: &mut Server, random: &mut Random) -> String {
    if server.view.get(&cron_job()).is_none() {
        return create(server, random);
    }
    let spec = match random.below(12) {
        0 => return users::delete(server, random, &cron_job()),
        1..3 => return delete_job(server, random),
        3..6 => json!({"schedule": random.choose(&SCHEDULES)}),
        6..8 => json!({"startingDeadlineSeconds": random.is_one_in(2).then(|| 1 + pause(random))}),
        _ => json!({"suspend": random.is_one_in(4)}),
    };
    users::patch(server, &cron_job(), &json!({"spec": spec}))
}

fn create(server: &mut Server, random: &mut Random) -> String {
    // Without retries, no Job is still waiting for one when the cluster has settled.
    let job = json!({"backoffLimit": 0, "completions": 1 + random.below(2),
        "template": {"spec": {"restartPolicy": "Never", "containers": users::containers("one")}}});
    let spec = json!({"schedule": random.choose(&SCHEDULES), "jobTemplate": {"spec": job},
        "concurrencyPolicy": random.choose(&["Allow", "Forbid", "Replace"]),
        "successfulJobsHistoryLimit": random.below(3), "failedJobsHistoryLimit": random.below(2)});
    let key = cron_job();
    let object = json!({"metadata": {"name": key.name(), "namespace": key.namespace()}, "spec": spec});
    server.create(&key.resource(), object).unwrap();
    format!("create cronjobs {} {spec}", key.name())
}

/// Deletes a running Job that the status lists. Until it is listed, only the Job itself says that its time is done.
fn delete_job(server: &mut Server, random: &mut Random) -> String {
    let object = server.read(&cron_job());
    let listed = random.choose(items(&object, "/status/active"));
    let job = listed.map(|listed| key("batch", "jobs", "default", text(listed, "/name")));
    let is_running = |job: &Key| server.view.get(job).is_some() && outcome(&server.read(job)).is_none();
    let Some(job) = job.filter(is_running) else { return "delete no job".to_owned() };
    server.delete(&job, None, None, Propagation::Background, None).unwrap();
    format!("delete jobs {}", job.name())
}

/// All Jobs that CronJobs ever had.
#[derive(Default)]
pub(super) struct CronJobLimits {
    /// The Job of each CronJob and time.
    created: BTreeMap<(Uid, Timestamp), Uid>,
    /// Finished Jobs by CronJob and condition.
    finished: BTreeMap<(Uid, &'static str), BTreeSet<Uid>>,
}

impl CronJobLimits {
    /// Checks that no Job comes early or twice, and that only the policy `Allow` lets Jobs overlap.
    pub(super) fn check(&mut self, server: &Server) {
        let Some(record) = server.view.get(&cron_job()) else { return };
        let mut running = 0;
        for job in owned(server, record, "jobs") {
            let (object, uid) = (server.read(&job.key), &job.header.uid);
            let scheduled = time::at(&object, SCHEDULED).unwrap();
            assert!(scheduled <= at(server.now), "{} is early", job.key);
            let first = self.created.entry((record.header.uid.clone(), scheduled)).or_insert_with(|| uid.clone());
            assert_eq!(first, uid, "{scheduled} has a second Job");
            match outcome(&object) {
                Some(outcome) => {
                    self.finished.entry((record.header.uid.clone(), outcome)).or_default().insert(uid.clone());
                }
                None => running += usize::from(job.header.deletion.is_none()),
            }
        }
        let is_allowed = running <= 1 || server.read(&record.key)["spec"]["concurrencyPolicy"] == "Allow";
        assert!(is_allowed, "{running} Jobs of the CronJob run at once");
    }

    /// Checks a settled cluster: the latest time had its Job, and the history is as long as it may be.
    pub(super) fn check_goals(&self, server: &Server) {
        let Some(record) = server.view.get(&cron_job()) else { return };
        let (object, uid) = (server.read(&record.key), &record.header.uid);
        assert!(items(&object, "/status/active").is_empty(), "{object}");
        let times = self.created.keys().filter(|(owner, _)| owner == uid).map(|(_, time)| *time);
        let last = time::at(&object, "/status/lastScheduleTime");
        assert_eq!(last, times.max(), "{object}");
        if object["spec"]["suspend"] == false {
            let schedule = CronSchedule::parse(text(&object, "/spec/schedule")).unwrap();
            let next = schedule.next(last.unwrap(), &time_zone("UTC").unwrap());
            assert!(next > Some(at(server.now)), "{next:?} has no Job: {object}");
        }
        let jobs: Vec<Value> = owned(server, record, "jobs").iter().map(|job| server.read(&job.key)).collect();
        for (condition, limit) in HISTORY {
            let kept = jobs.iter().filter(|job| outcome(job) == Some(condition)).count();
            let finished = self.finished.get(&(uid.clone(), condition)).map_or(0, BTreeSet::len);
            let wanted = finished.min(usize::try_from(integer(&object, limit)).unwrap());
            // A Job may finish between the decision to replace it and its deletion.
            let may_lack = object["spec"]["concurrencyPolicy"] == "Replace";
            assert!(kept == wanted || (may_lack && kept < wanted), "{kept} of {finished} Jobs are kept: {object}");
        }
    }
}
