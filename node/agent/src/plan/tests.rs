//! Plans as tables: a pod, its observed state, and the steps that follow.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use node_client::time::{later, to_nanoseconds};
use runtime_contract::{Container, ContainerId, ContainerState, Exit, SandboxKind};
use seam::Timestamp;
use serde_json::{Value, json};

use super::*;
use crate::backoff::{Backoff, BackoffPolicy};
use crate::observed::{Attempt, ObservedContainer, ObservedPod, PreStop, ProbeStatus, SandboxState};

mod cgroups;
mod clock_jumps;
mod combinations;
mod outdated_sandbox;
mod reboot;
mod revoked_grants;
mod simulated_node;
mod unenforceable_policies;

fn now() -> Timestamp {
    "2026-11-23T10:00:00Z".parse().unwrap()
}

fn pod(spec: Value) -> Pod {
    let metadata = json!({ "name": "p", "namespace": "ns", "uid": "u" });
    serde_json::from_value(json!({ "metadata": metadata, "spec": spec })).unwrap()
}

fn simple() -> Pod {
    pod(json!({ "containers": [{ "name": "a", "image": "i" }] }))
}

fn container(name: &str, attempt: u32, state: ContainerState) -> Container {
    Container {
        id: ContainerId(format!("{name}{attempt}").into()),
        sandbox: runtime_contract::SandboxId("u".into()),
        name: name.to_owned(),
        attempt,
        image: "i@sha256:0".to_owned(),
        repo_digest: None,
        kind: SandboxKind::Linux,
        state,
        user: None,
        log_path: "/l".into(),
    }
}

fn running(name: &str) -> Container {
    container(name, 0, ContainerState::Running { started_at: 1, pid: 1 })
}

fn exited(name: &str, attempt: u32, code: i32) -> Container {
    exited_at(name, attempt, code, now())
}

fn exited_at(name: &str, attempt: u32, code: i32, time: Timestamp) -> Container {
    let finished_at = to_nanoseconds(time);
    let exit = Exit {
        started_at: 1,
        finished_at,
        code,
        signal: None,
        oom_killed: false,
        message: String::new(),
        reason: String::new(),
    };
    container(name, attempt, ContainerState::Exited(exit))
}

/// A pod whose sandbox runs and whose images are pulled.
fn observed_pod(containers: Vec<Container>) -> ObservedPod {
    let mut observed = ObservedPod {
        start: Some(now()),
        volumes: Attempt::succeeded(now()),
        creating: Attempt::succeeded(()),
        sandbox: SandboxState::Ready,
        ..ObservedPod::default()
    };
    for name in ["a", "b", "init", "side"] {
        let image = Attempt::succeeded(crate::fake::image("i"));
        observed
            .containers
            .insert(name.to_owned(), Box::new(ObservedContainer { image, ..ObservedContainer::default() }));
    }
    containers.into_iter().for_each(|container| observed.update_container(container));
    observed
}

/// Compares the steps, as short words.
fn check(pod: &Pod, observed: &ObservedPod, expected: &[&str]) -> Plan {
    let plan = plan(pod, observed, now());
    let steps: Vec<String> = plan
        .steps
        .iter()
        .map(|step| match step {
            Step::EnsureImage { container } => format!("image {container}"),
            Step::Start { container, attempt } => format!("start {container}#{attempt}"),
            Step::Resume { container, .. } => format!("resume {container}"),
            Step::Stop { container, grace, pre_stop_done: true, .. } => {
                format!("stop {container} {}s, without hook", grace.as_secs())
            }
            Step::Stop { container, grace, .. } => format!("stop {container} {}s", grace.as_secs()),
            Step::RunPreStop { container, grace, .. } => format!("prestop {container} {}s", grace.as_secs()),
            Step::Terminate(termination) => format!("fail as {}", termination.reason),
            other => format!("{other:?}").to_lowercase(),
        })
        .collect();
    assert_eq!(steps, expected);
    plan
}

#[test]
fn the_token_is_prepared_beside_the_sandbox_and_containers_wait_for_both() {
    let volumes = json!([{ "name": "kube-api-access-x1", "projected": {} }]);
    let pod = pod(json!({ "containers": [{ "name": "a", "image": "i" }], "volumes": volumes }));
    check(&pod, &ObservedPod::default(), &["preparevolumes", "createsandbox", "image a"]);

    let mut observed = observed_pod(vec![]);
    observed.volumes = Attempt { busy: true, ..Attempt::default() };
    check(&pod, &observed, &[]);

    observed.sandbox = SandboxState::Absent;
    observed.volumes.end(Err(("ContainerCreating".to_owned(), "no token".to_owned())), BackoffPolicy::SHORT, now());
    check(&pod, &observed, &[]);
}

#[test]
fn a_pod_starts_with_volumes_and_image_then_sandbox_then_container() {
    let volumes = json!([{ "name": "settings", "configMap": { "name": "c" } }]);
    let with_volume = pod(json!({ "containers": [{ "name": "a", "image": "i" }], "volumes": volumes }));
    let mut observed = ObservedPod::default();
    check(&with_volume, &observed, &["preparevolumes", "image a"]);
    observed.volumes = Attempt::succeeded(now());
    check(&with_volume, &observed, &["createsandbox", "image a"]);
    check(&simple(), &self::observed_pod(vec![]), &["start a#0"]);
    check(&simple(), &self::observed_pod(vec![running("a")]), &[]);
    check(&simple(), &self::observed_pod(vec![container("a", 0, ContainerState::Created)]), &["resume a"]);
}

#[test]
fn volumes_are_refreshed_before_their_tokens_expire() {
    let next_refresh = |seconds: i64| {
        let projected =
            json!({ "sources": [{ "serviceAccountToken": { "path": "token", "expirationSeconds": seconds } }] });
        let volumes = json!([{ "name": "kube-api-access-x1", "projected": projected }]);
        let pod = pod(json!({ "containers": [{ "name": "a", "image": "i" }], "volumes": volumes }));
        check(&pod, &observed_pod(vec![running("a")]), &[]).next_check
    };
    assert_eq!(next_refresh(3607), Some(later(now(), Duration::from_mins(5))));
    assert_eq!(next_refresh(600), Some(later(now(), Duration::from_mins(1))));
}

#[test]
fn a_failed_refresh_of_volumes_backs_off() {
    let mut observed = observed_pod(vec![running("a")]);
    observed.volumes = Attempt::succeeded(Timestamp::UNIX_EPOCH);
    check(&simple(), &observed, &["preparevolumes"]);

    let missing = ("ContainerCreating".to_owned(), "configmap \"c\" not found".to_owned());
    observed.volumes.end(Err(missing), BackoffPolicy::SHORT, now());
    let retry = later(now(), Duration::from_millis(500));
    assert_eq!(check(&simple(), &observed, &[]).next_check, Some(retry));
    assert_eq!(plan(&simple(), &observed, retry).steps, [Step::PrepareVolumes]);
}

#[test]
fn a_failure_is_shown_until_the_next_attempt_has_ended() {
    let mut observed = observed_pod(vec![]);
    let failure = ("CreateContainerConfigError".to_owned(), "secret \"s\" not found".to_owned());
    let long_ago = "2026-11-23T09:00:00Z".parse().unwrap();
    let state = observed.containers.get_mut("a").unwrap();
    state.creating.end(Err(failure), BackoffPolicy::SHORT, long_ago);
    let shown = |observed: &ObservedPod, steps: &[&str]| check(&simple(), observed, steps).waiting["a"].reason.clone();
    assert_eq!(shown(&observed, &["start a#0"]), "CreateContainerConfigError");
    observed.containers.get_mut("a").unwrap().creating.begin();
    assert_eq!(shown(&observed, &[]), "CreateContainerConfigError");
}

#[test]
fn a_container_restarts_by_its_policy_and_backs_off() {
    let with = |policy: &str| pod(json!({ "restartPolicy": policy, "containers": [{ "name": "a", "image": "i" }] }));
    for (policy, code, expected) in [
        ("Always", 0, &["start a#1"][..]),
        ("OnFailure", 1, &["start a#1"]),
        ("OnFailure", 0, &["stopsandbox"]),
        ("Never", 1, &["stopsandbox"]),
    ] {
        check(&with(policy), &observed_pod(vec![exited("a", 0, code)]), expected);
    }
    let mut observed = observed_pod(vec![exited("a", 1, 1)]);
    observed.container_mut("a").restart_backoff = Some(Backoff::next(None, BackoffPolicy::CRASH_LOOP, now(), now()));
    let plan = check(&with("Always"), &observed, &[]);
    assert_eq!(plan.next_check, Some(later(now(), Duration::from_secs(10))));
    let message = "back-off 10s restarting failed container=a pod=p_ns(u)".to_owned();
    assert_eq!(plan.waiting["a"], Waiting { reason: "CrashLoopBackOff".to_owned(), message });
}

#[test]
fn init_containers_run_in_order() {
    let pod = pod(json!({
        "initContainers": [{ "name": "side", "image": "i", "restartPolicy": "Always" }, { "name": "init", "image": "i" }],
        "containers": [{ "name": "a", "image": "i" }],
    }));
    check(&pod, &observed_pod(vec![]), &["start side#0"]);
    check(&pod, &observed_pod(vec![running("side")]), &["start init#0"]);
    check(&pod, &observed_pod(vec![running("side"), running("init")]), &[]);
    check(&pod, &observed_pod(vec![running("side"), exited("init", 0, 1)]), &["start init#1"]);
    check(&pod, &observed_pod(vec![running("side"), exited("init", 0, 0)]), &["start a#0"]);
    // Once a main container has started, only the sidecar is restarted.
    check(&pod, &observed_pod(vec![exited("side", 0, 0), exited("init", 0, 0), running("a")]), &["start side#1"]);
}

#[test]
fn a_sidecar_holds_back_the_next_until_its_startup_probe_succeeds() {
    let pod = pod(json!({
        "initContainers": [{ "name": "side", "image": "i", "restartPolicy": "Always",
                             "startupProbe": { "exec": { "command": ["up"] } } }],
        "containers": [{ "name": "a", "image": "i" }],
    }));
    let mut observed = observed_pod(vec![running("side")]);
    check(&pod, &observed, &[]);
    observed.container_mut("side").probes.started = true;
    check(&pod, &observed, &["start a#0"]);
    observed.container_mut("side").probes = ProbeStatus { failed: Some("startup"), ..ProbeStatus::default() };
    let plan = check(&pod, &observed, &["stop side 30s"]);
    assert!(format!("{:?}", plan.steps).contains("\"Init container side failed startup probe\""));
}

#[test]
fn a_container_waits_for_the_hook_of_the_one_before() {
    let pod = pod(json!({ "containers": [
        { "name": "a", "image": "i", "lifecycle": { "postStart": { "sleep": { "seconds": 1 } } } },
        { "name": "b", "image": "i" },
    ] }));
    check(&pod, &observed_pod(vec![]), &["start a#0"]);
    let mut hooking = observed_pod(vec![running("a")]);
    hooking.container_mut("a").post_start_running = true;
    check(&pod, &hooking, &[]);
    check(&pod, &observed_pod(vec![running("a")]), &["start b#0"]);
    // A container whose image cannot be pulled blocks no other.
    let mut failed = observed_pod(vec![]);
    let state = failed.container_mut("a");
    state.image = Attempt::default();
    state.image.end(Err(("ErrImagePull".to_owned(), String::new())), BackoffPolicy::CRASH_LOOP, now());
    check(&pod, &failed, &["start b#0"]);
}

#[test]
fn an_ephemeral_container_starts_once_and_stops_with_its_pod() {
    let mut pod = pod(json!({
        "initContainers": [{ "name": "init", "image": "i" }],
        "containers": [{ "name": "a", "image": "i" }],
        "ephemeralContainers": [{ "name": "b", "image": "i", "targetContainerName": "init" }],
    }));
    check(&pod, &observed_pod(vec![running("init")]), &["start b#0"]);
    check(&pod, &observed_pod(vec![running("init"), exited("b", 0, 1)]), &[]);
    pod.metadata.deletion_timestamp = Some(node_client::time::to_api_time(later(now(), Duration::from_secs(9))));
    check(&pod, &observed_pod(vec![exited("init", 0, 0), running("a"), running("b")]), &["stop a 9s", "stop b 9s"]);
}

#[test]
fn a_rule_of_its_own_restarts_a_container() {
    let codes = json!({ "operator": "In", "values": [42] });
    let pod =
        pod(json!({ "restartPolicy": "Never", "containers": [{ "name": "a", "image": "i", "restartPolicy": "Never",
        "restartPolicyRules": [{ "action": "Restart", "exitCodes": codes }] }] }));
    check(&pod, &observed_pod(vec![exited("a", 0, 42)]), &["start a#1"]);
    check(&pod, &observed_pod(vec![exited("a", 1, 1)]), &["stopsandbox"]);
}

#[test]
fn a_deleted_pod_stops_within_its_remaining_grace_period() {
    let mut pod = pod(json!({
        "initContainers": [{ "name": "side", "image": "i", "restartPolicy": "Always" }],
        "containers": [{ "name": "a", "image": "i" }, { "name": "b", "image": "i" }],
    }));
    let until = later(now(), Duration::from_secs(20));
    pod.metadata.deletion_timestamp = Some(node_client::time::to_api_time(until));
    let all = || vec![running("side"), running("a"), running("b")];
    check(&pod, &observed_pod(all()), &["stop a 20s", "stop b 20s"]);
    let mut stopping = observed_pod(all());
    stopping.container_mut("a").stopping = Some(until);
    stopping.container_mut("b").stopping = Some(until);
    check(&pod, &stopping, &[]);
    check(&pod, &observed_pod(vec![running("side"), exited("a", 0, 0), exited("b", 0, 0)]), &["stop side 20s"]);
    let mut observed = observed_pod(vec![exited("a", 0, 0), exited("b", 0, 0)]);
    check(&pod, &observed, &["remove"]);
    observed.sandbox = SandboxState::Removed;
    check(&pod, &observed, &["confirmdeletion"]);
    observed.gone = true;
    check(&pod, &observed, &["forget"]);
}

#[test]
fn clock_skew_does_not_change_the_grace_period() {
    let check_skew = |deletion: &str, after_agent_restart: &str| {
        let mut pod = simple();
        pod.metadata.deletion_timestamp = Some(node_client::time::to_api_time(deletion.parse().unwrap()));
        pod.metadata.deletion_grace_period_seconds = Some(20);
        let mut observed = observed_pod(vec![running("a")]);

        observed.grace_start = Some(now());
        check(&pod, &observed, &["stop a 20s"]);
        observed.grace_start = desired_state::earlier_grace_start(&pod, now());
        check(&pod, &observed, &[after_agent_restart]);
    };
    check_skew("2026-11-23T20:00:00Z", "stop a 20s");
    check_skew("2026-11-23T10:00:05Z", "stop a 5s");
}

#[test]
fn a_sidecar_runs_its_pre_stop_hook_before_it_is_stopped() {
    let hook = json!({ "preStop": { "sleep": { "seconds": 5 } } });
    let mut pod = pod(json!({
        "initContainers": [{ "name": "side", "image": "i", "restartPolicy": "Always", "lifecycle": hook }],
        "containers": [{ "name": "a", "image": "i" }],
    }));
    pod.metadata.deletion_timestamp = Some(node_client::time::to_api_time(later(now(), Duration::from_secs(20))));
    let mut observed = observed_pod(vec![running("side"), running("a")]);
    check(&pod, &observed, &["stop a 20s", "prestop side 20s"]);
    observed.container_mut("side").pre_stop = PreStop::Running;
    observed.update_container(exited("a", 0, 0));
    check(&pod, &observed, &[]);
    let mut hurried = pod.clone();
    hurried.metadata.deletion_timestamp = Some(node_client::time::to_api_time(now()));
    check(&hurried, &observed, &["stop side 1s, without hook"]);
    observed.container_mut("side").pre_stop = PreStop::Finished;
    check(&pod, &observed, &["stop side 20s, without hook"]);
}

#[test]
fn a_container_with_a_failed_liveness_probe_is_stopped() {
    let mut observed = observed_pod(vec![running("a")]);
    observed.container_mut("a").probes.failed = Some("liveness");
    let plan = check(&simple(), &observed, &["stop a 30s"]);
    assert!(format!("{:?}", plan.steps).contains("\"Container a failed liveness probe, will be restarted\""));
}

#[test]
fn a_container_is_replaced_when_its_image_changes() {
    let never = pod(json!({ "restartPolicy": "Never", "containers": [{ "name": "a", "image": "new" }] }));
    let mut changed = observed_pod(vec![running("a")]);
    changed.container_mut("a").requested_image = Some("new".to_owned());
    check(&never, &changed, &[]);
    changed.container_mut("a").requested_image = Some("old".to_owned());
    let plan = check(&never, &changed, &["stop a 30s"]);
    assert!(format!("{:?}", plan.steps).contains("\"Container a definition changed, will be restarted\""));
    let mut stopped = observed_pod(vec![exited("a", 0, 143)]);
    check(&never, &stopped, &["stopsandbox"]);
    stopped.container_mut("a").replaced = true;
    check(&never, &stopped, &["start a#1"]);
    stopped.container_mut("a").begin_start(Resources::default(), now());
    assert_eq!(check(&never, &stopped, &[]).waiting, BTreeMap::new(), "this is no crash");
}

#[test]
fn a_lost_sandbox_is_removed_and_created_again() {
    let mut observed = observed_pod(vec![running("a")]);
    observed.mark_sandbox_lost(now());
    check(&simple(), &observed, &["removelostsandbox"]);
}

#[test]
fn a_pod_stops_at_its_active_deadline() {
    let mut pod = simple();
    pod.spec.as_mut().unwrap().active_deadline_seconds = Some(5);
    let mut observed = observed_pod(vec![running("a")]);
    assert_eq!(check(&pod, &observed, &[]).next_check, Some(later(now(), Duration::from_secs(5))));
    observed.start = Some(now().checked_sub(Duration::from_secs(6)).unwrap());
    check(&pod, &observed, &["stop a 30s"]);
}

#[test]
fn restart_counts_continue_from_the_pods_status() {
    let mut pod = simple();
    pod.status = serde_json::from_value(json!({ "containerStatuses": [{
        "name": "a", "image": "i", "imageID": "", "ready": false, "restartCount": 4, "containerID": "bireme://x",
    }] }))
    .unwrap();
    check(&pod, &observed_pod(vec![]), &["start a#5"]);
}

#[test]
fn a_rule_restarts_all_containers_in_order() {
    let codes = json!({ "operator": "In", "values": [42] });
    let rules = json!([{ "action": "RestartAllContainers", "exitCodes": codes }]);
    let pod = pod(json!({
        "restartPolicy": "Never", "terminationGracePeriodSeconds": 7,
        "initContainers": [{ "name": "init", "image": "i" }],
        "containers": [
            { "name": "a", "image": "i", "restartPolicy": "Never", "restartPolicyRules": rules },
            { "name": "b", "image": "i" },
        ],
    }));
    let done = || exited("init", 0, 0);
    check(&pod, &observed_pod(vec![done(), exited("a", 0, 1), running("b")]), &[]);
    let mut observed = observed_pod(vec![done(), exited("a", 0, 42), running("b")]);
    check(&pod, &observed, &["stop b 7s, without hook"]);
    observed.update_container(exited("b", 0, 137));
    check(&pod, &observed, &["restartallcontainers { trigger: \"a\" }"]);
    observed.restart_all_containers(&pod, "a", now());
    observed.update_container(exited("b", 0, 137));
    check(&pod, &observed, &["start init#1"]);
    observed.update_container(exited("init", 1, 0));
    check(&pod, &observed, &["start a#1", "start b#1"]);
    // The second restart backs off, as any other.
    observed.update_container(exited("a", 1, 42));
    let plan = check(&pod, &observed, &[]);
    assert_eq!(plan.waiting["a"].reason, "CrashLoopBackOff");
    assert_eq!(plan.next_check, Some(later(now(), Duration::from_secs(10))));
}

#[test]
fn a_sidecar_restarts_all_containers_only_before_the_pod_has_completed() {
    let rules = json!([{ "action": "RestartAllContainers", "exitCodes": { "operator": "NotIn", "values": [0] } }]);
    let pod = pod(json!({
        "restartPolicy": "Never",
        "initContainers": [{ "name": "side", "image": "i", "restartPolicy": "Always", "restartPolicyRules": rules }],
        "containers": [{ "name": "a", "image": "i" }],
    }));
    let afterwards = later(now(), Duration::from_millis(1));

    let before = observed_pod(vec![exited("side", 0, 143), exited_at("a", 0, 0, afterwards)]);
    check(&pod, &before, &["restartallcontainers { trigger: \"side\" }"]);
    check(&pod, &observed_pod(vec![exited("a", 0, 0), exited_at("side", 0, 143, afterwards)]), &["stopsandbox"]);
}

#[test]
fn a_resize_ends_the_back_off_of_a_container() {
    let resources = json!({ "limits": { "memory": "64Mi" } });
    let pod = pod(json!({ "containers": [{ "name": "a", "image": "i", "resources": resources }] }));
    let mut observed = observed_pod(vec![exited("a", 1, 137)]);
    observed.limits.memory = Some(64 << 20);
    observed.container_mut("a").restart_backoff = Some(Backoff::next(None, BackoffPolicy::CRASH_LOOP, now(), now()));
    check(&pod, &observed, &["start a#2"]);

    observed.container_mut("a").resources = Resources::of_container(&pod.spec.as_ref().unwrap().containers[0]);
    check(&pod, &observed, &[]);
}
