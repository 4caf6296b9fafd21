//! Plans for pods whose sandbox another release has started.

use runtime_contract::SANDBOX_OUTDATED;

use super::*;

/// A pod in which the runtime has refused to create the named container.
fn refused(name: &str, containers: Vec<Container>) -> ObservedPod {
    let mut observed = observed_pod(containers);
    let failure = (SANDBOX_OUTDATED.to_owned(), "another engine".to_owned());
    observed.container_mut(name).creating.end(Err(failure), BackoffPolicy::SHORT, now());
    observed
}

#[test]
fn containers_stop_in_order_with_their_hooks_and_grace_period() {
    let hook = json!({ "preStop": { "sleep": { "seconds": 1 } } });
    let pod = pod(json!({
        "terminationGracePeriodSeconds": 300,
        "initContainers": [{ "name": "side", "image": "i", "restartPolicy": "Always", "lifecycle": hook }],
        "containers": [{ "name": "a", "image": "i" }, { "name": "b", "image": "i" }],
    }));
    let mut observed = refused("a", vec![running("side"), exited("a", 0, 1), running("b")]);
    let plan = check(&pod, &observed, &["stop b 300s", "prestop side 300s"]);
    assert_eq!(plan.waiting["a"].reason, SANDBOX_OUTDATED);

    observed.update_container(exited("b", 0, 0));
    observed.container_mut("side").pre_stop = PreStop::Finished;
    check(&pod, &observed, &["stop side 300s, without hook"]);
    observed.update_container(exited("side", 0, 0));
    check(&pod, &observed, &["removelostsandbox"]);

    observed.reset_sandbox(&pod);
    observed.sandbox = SandboxState::Ready;
    check(&pod, &observed, &["start side#1"]);
}

#[test]
fn a_stopped_container_runs_again() {
    for policy in ["Always", "OnFailure"] {
        let containers = json!([{ "name": "a", "image": "i" }, { "name": "b", "image": "i" }]);
        let pod = pod(json!({ "restartPolicy": policy, "containers": containers }));
        let plan = check(&pod, &refused("a", vec![running("b")]), &["stop b 30s"]);
        assert!(matches!(plan.steps[..], [Step::Stop { replaced: true, .. }]), "{policy}");
    }
}

#[test]
fn a_pod_fails_if_a_stopped_container_may_not_restart_even_if_that_exits_with_0() {
    let pod = pod(json!({
        "restartPolicy": "Never",
        "initContainers": [{ "name": "side", "image": "i", "restartPolicy": "Always" }],
        "containers": [{ "name": "job", "image": "i" }],
    }));
    let mut observed = refused("side", vec![exited("side", 0, 1), running("job")]);
    let plan = check(&pod, &observed, &["fail as Interrupted"]);
    let [Step::Terminate(termination)] = &plan.steps[..] else { unreachable!() };
    assert!(termination.disruption.is_some());

    observed.termination = Some(termination.clone());
    check(&pod, &observed, &["stop job 30s"]);
    observed.update_container(exited("job", 0, 0));
    assert!(matches!(desired_state::desired_state(&pod, &observed, now()), DesiredState::Failed { .. }));
}

#[test]
fn an_ephemeral_container_does_not_restart_its_pod() {
    let pod = pod(json!({
        "containers": [{ "name": "a", "image": "i" }],
        "ephemeralContainers": [{ "name": "b", "image": "i" }],
    }));
    let plan = check(&pod, &refused("b", vec![running("a")]), &[]);
    assert_eq!(plan.waiting["b"].reason, SANDBOX_OUTDATED);
}
