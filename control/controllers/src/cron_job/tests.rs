//! Decisions about CronJobs, from plain objects.

use serde_json::{Value, json};

use crate::test_support::{NOW, at, key, lines, time, view};

/// A CronJob that was created an hour before [`NOW`], which is a full hour.
fn cron_job(spec: Value) -> Value {
    let pod = json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]});
    let mut object = json!({"apiVersion": "batch/v1", "kind": "CronJob",
        "metadata": {"name": "x", "namespace": "default", "creationTimestamp": time(NOW - 3600)},
        "spec": {"schedule": "*/10 * * * *", "jobTemplate": {"metadata": {"labels": {"a": "b"}},
            "spec": {"template": {"spec": pod}}}}});
    for (name, value) in spec.as_object().unwrap() {
        object["spec"][name] = value.clone();
    }
    object
}

/// A Job that was due some seconds before [`NOW`].
fn job(ago: i64, outcome: Option<&str>) -> Value {
    let name = format!("x-{}", (NOW - ago) / 60);
    let owner = json!({"apiVersion": "batch/v1", "kind": "CronJob", "name": "x", "uid": "uid-x", "controller": true});
    let conditions: Vec<Value> =
        outcome.iter().map(|kind| json!({"type": kind, "status": "True", "lastTransitionTime": time(NOW)})).collect();
    let mut status = json!({"startTime": time(NOW - ago), "conditions": conditions});
    if outcome == Some("Complete") {
        status["completionTime"] = json!(time(NOW - ago + 5));
    }
    json!({"apiVersion": "batch/v1", "kind": "Job", "status": status, "metadata": {"name": name,
        "namespace": "default", "ownerReferences": [owner], "annotations": {super::SCHEDULED: time(NOW - ago)}}})
}

fn with_status(mut object: Value, last: i64, active: &[i64]) -> Value {
    let reference = |ago: &i64| {
        let name = format!("x-{}", (NOW - ago) / 60);
        json!({"apiVersion": "batch/v1", "kind": "Job", "namespace": "default", "uid": format!("uid-{name}"),
            "name": name})
    };
    object["status"] = json!({"lastScheduleTime": time(NOW - last)});
    if !active.is_empty() {
        object["status"]["active"] = active.iter().map(reference).collect();
    }
    object
}

#[track_caller]
fn check(objects: Vec<Value>, now: i64, expected: &[&str]) {
    let decision = super::decide(&view(objects), &key("batch", "cronjobs", "default", "x"), at(now)).unwrap();
    assert_eq!(lines(&decision), expected);
}

#[test]
fn a_job_is_created_when_its_time_has_come() {
    let decide = |now: i64| {
        let objects = vec![with_status(cron_job(json!({"timeZone": "Europe/Berlin"})), 600, &[])];
        super::decide(&view(objects), &key("batch", "cronjobs", "default", "x"), at(now)).unwrap()
    };
    assert_eq!((lines(&decide(NOW - 1)), decide(NOW - 1).requeue_at), (vec![], Some(at(NOW))));
    let decision = decide(NOW + 3);
    assert_eq!((lines(&decision), decision.requeue_at), (vec!["create jobs.batch x".to_owned()], Some(at(NOW + 600))));
    let api::change::Change::Create { object, .. } = &decision.steps[0].change else { panic!() };
    let metadata = &object["metadata"];
    assert_eq!(metadata["name"], format!("x-{}", NOW / 60));
    assert_eq!(metadata["labels"], json!({"a": "b"}));
    assert_eq!(metadata["annotations"], json!({super::SCHEDULED: "2026-11-23T13:00:00+01:00"}));
    assert_eq!(object["spec"]["template"]["spec"]["restartPolicy"], "Never");
}

#[test]
fn the_status_follows_the_jobs_before_anything_else_happens() {
    let status = format!(
        r#"patch cronjobs/status x {{"status":{{"active":[{{"apiVersion":"batch/v1","kind":"Job","name":"x-{0}","namespace":"default","resourceVersion":"2","uid":"uid-x-{0}"}}],"lastScheduleTime":"2026-11-23T12:00:00Z"}}}}"#,
        NOW / 60
    );
    check(vec![with_status(cron_job(json!({})), 600, &[]), job(0, None)], NOW, &[&status]);
    let finished = r#"patch cronjobs/status x {"status":{"active":null,"lastSuccessfulTime":"2026-11-23T12:00:05Z"}}"#;
    let event = format!("event SawCompletedJob Saw completed job: x-{}, condition: Complete", NOW / 60);
    check(vec![with_status(cron_job(json!({})), 0, &[0]), job(0, Some("Complete"))], NOW, &[finished, &event]);
}

#[test]
fn a_running_job_is_kept_alone_or_replaced() {
    let objects =
        |policy: &str| vec![with_status(cron_job(json!({"concurrencyPolicy": policy})), 600, &[600]), job(600, None)];
    check(objects("Allow"), NOW, &["create jobs.batch x"]);
    let event =
        "event JobAlreadyActive Not starting job because prior execution is running and concurrency policy is Forbid";
    check(objects("Forbid"), NOW, &[event]);
    let deletion = format!("delete jobs x-{} Background", (NOW - 600) / 60);
    check(objects("Replace"), NOW, &[&deletion, "create jobs.batch x"]);
    // Nobody misses the replaced one.
    let replaced = vec![with_status(cron_job(json!({"concurrencyPolicy": "Replace"})), 600, &[600]), job(0, None)];
    let decision = super::decide(&view(replaced), &key("batch", "cronjobs", "default", "x"), at(NOW)).unwrap();
    assert_eq!(decision.steps.len(), 1, "{:?}", lines(&decision));
}

#[test]
fn a_job_that_somebody_created_by_hand_is_reported_while_it_runs() {
    let by_hand = |outcome: Option<&str>| {
        let mut job = job(0, outcome);
        job["metadata"]["annotations"] = json!({"cronjob.kubernetes.io/instantiate": "manual"});
        job["status"]["completionTime"] = Value::Null;
        vec![with_status(cron_job(json!({"suspend": true})), 600, &[]), job]
    };
    let event = format!("event UnexpectedJob Saw a job that the controller did not create or forgot: x-{}", NOW / 60);
    check(by_hand(None), NOW, &[&event]);
    check(by_hand(Some("Failed")), NOW, &[]);
}

#[test]
fn missed_times_are_made_up_for_once_within_the_deadline() {
    let missed = |spec: Value| vec![with_status(cron_job(spec), 3600, &[])];
    check(missed(json!({})), NOW + 60, &["create jobs.batch x"]);
    check(missed(json!({"startingDeadlineSeconds": 30})), NOW + 60, &[]);
    check(missed(json!({"startingDeadlineSeconds": 90})), NOW + 60, &["create jobs.batch x"]);
    check(missed(json!({"suspend": true})), NOW + 60, &[]);
    let warning = "event TooManyMissedTimes too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew";
    check(vec![with_status(cron_job(json!({})), 1_000_000, &[])], NOW, &[warning, "create jobs.batch x"]);
}

#[test]
fn of_missed_times_only_the_latest_is_due() {
    const DAY: i64 = 86_400;
    for schedule in ["0,1 0 * * *", "0 0 1-5 * *", "0 9 * * 1-4", "*/7 3,4 * * *", "0 2 * * *", "@every 7h1s"] {
        let spec = cron_job(json!({"schedule": schedule, "timeZone": "Europe/Berlin"}))["spec"].take();
        let times = super::Schedule::of(&serde_json::from_value(spec).unwrap()).unwrap();
        for (last, now) in [(NOW - DAY, NOW), (NOW - 9 * DAY, NOW + 3 * DAY), (NOW - 70 * DAY, NOW + 5 * DAY + 1)] {
            let all = std::iter::successors(times.next(at(last)), |time| times.next(*time));
            let all: Vec<_> = all.take_while(|time| *time <= at(now)).collect();
            let expected = all.last().map(|time| super::DueTime { time: *time, missed_many: all.len() > 100 });
            assert_eq!(times.due_time(at(last), None, at(now)), expected, "{schedule} from {last} to {now}");
        }
    }
}

#[test]
fn a_schedule_that_is_never_due_is_reported() {
    let event = "event InvalidSchedule invalid schedule: 0 0 30 2 * : time difference between two schedules is less than 1 second";
    check(vec![cron_job(json!({"schedule": "0 0 30 2 *"}))], NOW, &[event]);
}

#[test]
fn old_jobs_beyond_the_history_limits_are_deleted() {
    let limits = json!({"successfulJobsHistoryLimit": 1, "failedJobsHistoryLimit": 0, "suspend": true});
    let mut owner = with_status(cron_job(limits), 600, &[]);
    owner["status"]["lastSuccessfulTime"] = json!(time(NOW - 595));
    let jobs = [job(600, Some("Complete")), job(1200, Some("Complete")), job(1800, Some("Failed"))];
    let deletion = |ago: i64| format!("delete jobs x-{} Background", (NOW - ago) / 60);
    check([vec![owner], jobs.to_vec()].concat(), NOW, &[&deletion(1200), &deletion(1800)]);
}
