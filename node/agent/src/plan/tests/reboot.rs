//! Plans and phases after a reboot, for each restart policy and each source that remembers the containers.

use k8s_openapi::api::core::v1::PodStatus;

use super::*;
use crate::history;
use crate::status::{StatusInputs, pod_status};

fn status_of(pod: &Pod, observed: &ObservedPod) -> PodStatus {
    let (previous, plan) = (pod.status.clone().unwrap_or_default(), plan(pod, observed, now()));
    pod_status(&StatusInputs { pod, previous: &previous, observed, plan: &plan, node_addresses: &[], now: now() })
}

/// A pod whose sandbox and containers the runtime has forgotten.
fn rebooted(pod: &Pod, remembered: Vec<Container>) -> ObservedPod {
    let mut observed =
        ObservedPod { sandbox: SandboxState::Absent, creating: Attempt::default(), ..observed_pod(Vec::new()) };
    history::restore(&mut observed, pod, remembered, now());
    observed
}

/// The pod with the status that was reported for these containers.
fn reported(pod: &Pod, containers: &[Container]) -> Pod {
    Pod { status: Some(status_of(pod, &observed_pod(containers.to_vec()))), ..pod.clone() }
}

/// Checks the phase and the first steps in a new sandbox; a pod without steps gets no sandbox. The result must be the same
/// whether the records or the API remember the containers, and after another restart of the agent.
#[track_caller]
fn check_reboot(pod: &Pod, containers: &[Container], phase: &str, steps: &[&str]) {
    let known_to_api = reported(pod, containers);
    for (pod, remembered) in [(pod, containers.to_vec()), (&known_to_api, history::from_status(&known_to_api))] {
        let mut observed = rebooted(pod, remembered.clone());
        assert_eq!(status_of(pod, &observed).phase.as_deref(), Some(phase));
        if steps.is_empty() {
            check(pod, &observed, if node_client::pod::has_ended(pod) { &[] } else { &["stopsandbox"] });
            observed.sandbox = SandboxState::Stopped;
            check(pod, &observed, &[]);
            continue;
        }

        check(pod, &observed, &["removelostsandbox"]);
        observed.reset_sandbox(pod);
        check(pod, &observed, &["createsandbox"]);
        assert_eq!(status_of(pod, &observed).phase.as_deref(), Some(phase));
        observed.sandbox = SandboxState::Ready;
        check(pod, &observed, steps);

        let mut adopted = observed_pod(Vec::new());
        history::restore(&mut adopted, pod, remembered, now());
        check(pod, &adopted, steps);
    }
}

fn two(policy: &str) -> Pod {
    let containers = json!([{ "name": "a", "image": "i" }, { "name": "b", "image": "i" }]);
    pod(json!({ "restartPolicy": policy, "containers": containers }))
}

fn initialized(policy: &str) -> Pod {
    pod(json!({
        "restartPolicy": policy,
        "initContainers": [{ "name": "init", "image": "i" }, { "name": "side", "image": "i", "restartPolicy": "Always" }],
        "containers": [{ "name": "a", "image": "i" }, { "name": "b", "image": "i" }],
    }))
}

#[test]
fn containers_restart_by_the_policy_of_their_pod() {
    let half_done = [exited("a", 0, 0), running("b")];
    check_reboot(&two("Always"), &half_done, "Running", &["start a#1", "start b#1"]);
    check_reboot(&two("OnFailure"), &half_done, "Running", &["start b#1"]);
    check_reboot(&two("Never"), &half_done, "Failed", &[]);
    check_reboot(&two("Never"), &[running("a")], "Failed", &[]);
    check_reboot(&two("Never"), &[container("a", 0, ContainerState::Created)], "Failed", &[]);
    check_reboot(&two("OnFailure"), &[exited("a", 0, 0)], "Pending", &["start b#0"]);
    check_reboot(&two("OnFailure"), &[exited("a", 3, 1), running("b")], "Running", &["start a#4", "start b#1"]);
    check(&two("Never"), &rebooted(&two("Never"), Vec::new()), &["createsandbox"]);
}

#[test]
fn finished_pods_stay_finished() {
    for policy in ["OnFailure", "Never"] {
        check_reboot(&two(policy), &[exited("a", 0, 0), exited("b", 0, 0)], "Succeeded", &[]);
    }
    let containers = [exited("a", 0, 0), exited("b", 0, 7)];
    check_reboot(&two("Never"), &containers, "Failed", &[]);

    let pod = reported(&two("Never"), &containers);
    let after = status_of(&pod, &rebooted(&pod, history::from_status(&pod)));
    assert_eq!(after.container_statuses, pod.status.unwrap().container_statuses);
}

#[test]
fn init_containers_run_again_only_in_a_pod_that_goes_on() {
    let all = [exited("init", 0, 0), running("side"), exited("a", 0, 0), running("b")];
    check_reboot(&initialized("Always"), &all, "Running", &["start init#1"]);
    check_reboot(&initialized("OnFailure"), &all, "Running", &["start init#1"]);
    check_reboot(&initialized("Never"), &all, "Failed", &[]);
    check_reboot(&initialized("Never"), &[running("init")], "Failed", &[]);
    check_reboot(&initialized("Never"), &[exited("init", 0, 0)], "Failed", &[]);
    check_reboot(&initialized("OnFailure"), &[running("init")], "Pending", &["start init#1"]);

    let pod = reported(&initialized("OnFailure"), &all);
    let mut observed = rebooted(&pod, all.to_vec());
    observed.reset_sandbox(&pod);
    observed.sandbox = SandboxState::Ready;
    let running_again = |name| container(name, 1, ContainerState::Running { started_at: 1, pid: 1 });
    observed.update_container(running_again("init"));
    let init = |status: PodStatus| status.init_container_statuses.unwrap().remove(0);
    assert_eq!(init(status_of(&pod, &observed)), init(pod.status.clone().unwrap()), "the API refuses any other state");
    observed.update_container(exited("init", 1, 0));
    assert_eq!(init(status_of(&pod, &observed)).restart_count, 1);
    check(&pod, &observed, &["start side#1"]);
    observed.update_container(running_again("side"));
    check(&pod, &observed, &["start b#1"]);
}

#[test]
fn policies_and_rules_of_containers_apply() {
    let with = |policy: &str, own: &str, rules: Value| {
        let a = json!({ "name": "a", "image": "i", "restartPolicy": own, "restartPolicyRules": rules });
        pod(json!({ "restartPolicy": policy, "containers": [a, { "name": "b", "image": "i" }] }))
    };
    let rule =
        |action: &str, code: i32| json!([{ "action": action, "exitCodes": { "operator": "In", "values": [code] } }]);
    let both = [running("a"), running("b")];
    check_reboot(&with("Always", "Never", json!([])), &both, "Running", &["start b#1"]);
    check_reboot(&with("Never", "OnFailure", json!([])), &both, "Running", &["start a#1"]);
    check_reboot(&with("Never", "Never", rule("Restart", 255)), &both, "Running", &["start a#1"]);
    check_reboot(&with("Never", "Never", rule("Restart", 42)), &both, "Failed", &[]);
    check_reboot(
        &with("Never", "Never", rule("RestartAllContainers", 255)),
        &both,
        "Running",
        &["start a#1", "start b#1"],
    );
}

#[test]
fn an_ephemeral_container_does_not_run_again() {
    let pod = pod(json!({
        "containers": [{ "name": "a", "image": "i" }],
        "ephemeralContainers": [{ "name": "b", "image": "i" }],
    }));
    check_reboot(&pod, &[running("a"), running("b")], "Running", &["start a#1"]);
}

#[test]
fn the_source_that_knows_more_decides() {
    let behind = reported(&two("OnFailure"), &[running("a"), running("b")]);
    let records = vec![exited("a", 0, 0), exited("b", 1, 3), container("b", 2, ContainerState::Created)];
    let observed = rebooted(&behind, [history::from_status(&behind), records].concat());
    let summary: Vec<_> = (status_of(&behind, &observed).container_statuses.unwrap().into_iter())
        .map(|status| {
            let exit = status.state.unwrap().terminated.unwrap();
            let last = status.last_state.unwrap().terminated.map(|last| last.exit_code);
            format!("{} {} {} {last:?}", status.restart_count, exit.exit_code, exit.reason.unwrap())
        })
        .collect();
    assert_eq!(summary, ["0 0 Completed None", "2 255 Unknown Some(3)"]);
}

#[test]
fn only_states_that_prevent_a_restart_are_synced() {
    let durable = |policy: &str| {
        let spec = initialized(policy).spec.unwrap();
        let created = |name| container(name, 0, ContainerState::Created);
        let states =
            [created("init"), exited("init", 0, 0), created("side"), created("a"), running("a"), exited("a", 0, 0)];
        states.map(|container| history::needs_durable_record(&spec, &container))
    };
    assert_eq!(durable("Always"), [false; 6]);
    assert_eq!(durable("OnFailure"), [false, false, false, false, false, true]);
    assert_eq!(durable("Never"), [true, false, false, true, false, true]);
}
