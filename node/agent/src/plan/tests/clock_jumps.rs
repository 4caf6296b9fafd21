//! Plans after the node's clock was set back, so that earlier events appear to be in the future.

use super::*;

fn before_the_jump() -> Timestamp {
    later(now(), Duration::from_hours(10))
}

fn failed<T>() -> Attempt<T> {
    let mut attempt = Attempt::default();
    attempt.end(Err(("Failed".to_owned(), String::new())), BackoffPolicy::CRASH_LOOP, before_the_jump());
    attempt
}

#[test]
fn an_exited_container_restarts() {
    let mut observed = observed_pod(vec![exited_at("a", 0, 1, before_the_jump())]);
    check(&simple(), &observed, &["start a#1"]);

    let backoff = Backoff::next(None, BackoffPolicy::CRASH_LOOP, before_the_jump(), before_the_jump());
    observed.container_mut("a").restart_backoff = Some(backoff);
    check(&simple(), &observed, &["start a#1"]);
}

#[test]
fn failed_steps_are_retried() {
    let mut observed = observed_pod(vec![]);
    observed.container_mut("a").creating = failed();
    check(&simple(), &observed, &["start a#0"]);

    observed.container_mut("a").image = failed();
    (observed.sandbox, observed.creating) = (SandboxState::Absent, failed());
    check(&simple(), &observed, &["createsandbox", "image a"]);
}

#[test]
fn volumes_are_refreshed() {
    let volumes = json!([{ "name": "kube-api-access-x1", "projected": {} }]);
    let pod = pod(json!({ "containers": [{ "name": "a", "image": "i" }], "volumes": volumes }));
    let mut observed = observed_pod(vec![running("a")]);

    observed.volumes = Attempt::succeeded(before_the_jump());
    check(&pod, &observed, &["preparevolumes"]);
}
