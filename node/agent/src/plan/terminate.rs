//! Plans for a pod that must stop, or has stopped.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, PodSpec};
use node_client::pod;
use node_client::time::later;
use seam::Timestamp;

use crate::desired_state::DesiredState;
use crate::history::UNKNOWN_EXIT_CODE;
use crate::observed::{ObservedPod, PreStop, SandboxState};
use crate::plan::run::step_if_due;
use crate::plan::{Plan, Step};
use crate::termination::Termination;

/// Shortest grace period, also for pods deleted by force, as in the kubelet.
const GRACE_MIN: Duration = Duration::from_secs(1);

/// A running stop is shortened only if that saves at least this much.
const SHORTEN_BY: Duration = Duration::from_secs(1);

pub(super) fn plan(spec: &PodSpec, observed: &ObservedPod, verdict: &DesiredState, now: Timestamp, plan: &mut Plan) {
    let grace = remaining_grace(spec, verdict, now);
    if stop_containers(spec, observed, grace, now, plan) {
        return;
    }
    // Wait for running creations, so that nothing appears after everything was removed.
    let busy = observed.creating.busy
        || observed.volumes.busy
        || observed.containers.values().any(|state| state.creating.busy);
    if busy || observed.removing.busy {
        return;
    }
    let keeps_records = matches!(verdict, DesiredState::Finished(_) | DesiredState::Failed { .. });
    match observed.sandbox {
        SandboxState::Removed if matches!(verdict, DesiredState::Deleted(_)) => plan.add_step(Step::ConfirmDeletion),
        SandboxState::Removed if *verdict == DesiredState::Gone => plan.add_step(Step::Forget),
        SandboxState::Removed => {}
        // Other pods may be waiting for its volumes.
        SandboxState::Absent if keeps_records && observed.has_volumes => {
            step_if_due(&observed.removing, now, Step::StopSandbox, plan);
        }
        SandboxState::Stopped | SandboxState::Absent if keeps_records => {}
        SandboxState::Ready | SandboxState::Lost | SandboxState::Unmanaged if keeps_records => {
            step_if_due(&observed.removing, now, Step::StopSandbox, plan);
        }
        SandboxState::Absent
        | SandboxState::Ready
        | SandboxState::Lost
        | SandboxState::Unmanaged
        | SandboxState::Stopped => {
            step_if_due(&observed.removing, now, Step::Remove, plan);
        }
    }
}

/// The grace period that is left from now.
fn remaining_grace(spec: &PodSpec, verdict: &DesiredState, now: Timestamp) -> Duration {
    let full = pod::grace(spec);
    let left = match verdict {
        DesiredState::Deleted(until) => Duration::try_from(until.duration_since(now)).unwrap_or_default(),
        DesiredState::Gone => GRACE_MIN,
        DesiredState::Failed { grace: Some(most), .. } => full.min(*most),
        DesiredState::Run | DesiredState::Finished(_) | DesiredState::Failed { .. } => full,
    };
    left.max(GRACE_MIN)
}

/// Stops the containers of a pod that goes on later, because of `why`. Their restart policies treat them as failed. If one
/// of them would not run again, the whole pod fails, as after an eviction.
pub(super) fn interrupt_containers(
    spec: &PodSpec,
    observed: &ObservedPod,
    why: &str,
    grace: Duration,
    now: Timestamp,
    plan: &mut Plan,
) {
    // A container that exits with code 0 on the stop signal has not completed its work.
    let runs_again = |name: &str| {
        pod::find_container(spec, name)
            .is_some_and(|(role, container)| pod::should_restart(spec, role, &container, UNKNOWN_EXIT_CODE))
    };
    let mut names = pod::init_containers(spec).iter().chain(&spec.containers).map(|container| &container.name);
    if let Some(name) = names.find(|name| observed.container(name).running() && !runs_again(name)) {
        let message = format!("Container {name} was stopped before its end, and may not restart. {why}");
        return plan.add_step(Step::Terminate(Termination::interrupted(message, grace)));
    }

    stop_containers(spec, observed, grace, now, plan);
    for step in &mut plan.steps {
        if let Step::Stop { container, replaced, .. } = step {
            *replaced = runs_again(container);
        }
    }
}

/// Stops running containers, sidecars only after all others and in reverse order (KEP-753). Hooks of sidecars run at
/// once, as in the kubelet. Returns whether anything still runs.
fn stop_containers(spec: &PodSpec, observed: &ObservedPod, grace: Duration, now: Timestamp, plan: &mut Plan) -> bool {
    let (sidecars, init): (Vec<_>, Vec<_>) = pod::init_containers(spec).iter().partition(|init| pod::is_sidecar(init));
    let mut running = false;
    let main = spec.containers.iter().chain(init).map(|container| &container.name);
    let ephemeral = spec.ephemeral_containers.iter().flatten().map(|container| &container.name);
    for name in main.chain(ephemeral) {
        running |= stop_container(name, observed, grace, now, plan);
    }
    for sidecar in sidecars.iter().rev() {
        if running {
            run_pre_stop(sidecar, observed, grace, plan);
        }
        running = running || stop_container(&sidecar.name, observed, grace, now, plan);
    }
    running
}

fn run_pre_stop(sidecar: &Container, observed: &ObservedPod, grace: Duration, plan: &mut Plan) {
    let state = observed.container(&sidecar.name);
    let Some(current) = state.current.as_ref().filter(|_| state.running() && state.stopping.is_none()) else { return };
    let hook = sidecar.lifecycle.as_ref().and_then(|lifecycle| lifecycle.pre_stop.as_ref());
    if hook.is_some() && state.pre_stop == PreStop::NotStarted {
        plan.add_step(Step::RunPreStop { container: sidecar.name.clone(), id: current.id.clone(), grace });
    }
}

fn stop_container(name: &str, observed: &ObservedPod, grace: Duration, now: Timestamp, plan: &mut Plan) -> bool {
    let state = observed.container(name);
    let Some(current) = state.current.as_ref().filter(|_| state.running()) else { return false };
    let until = later(now, grace);
    let due = state.stopping.is_none_or(|deadline| later(until, SHORTEN_BY) < deadline);
    // The hook may use the remaining grace period, also if a second deletion shortens it.
    let hook_runs = state.pre_stop == PreStop::Running && grace > GRACE_MIN;
    if hook_runs {
        plan.check_at(later(now, grace.saturating_sub(GRACE_MIN)));
    } else if due {
        let why = format!("Stopping container {name}");
        let hooked = state.pre_stop != PreStop::NotStarted;
        let container = name.to_owned();
        let id = current.id.clone();
        plan.add_step(Step::Stop { container, id, grace, why, replaced: false, pre_stop_done: hooked });
    }
    true
}
