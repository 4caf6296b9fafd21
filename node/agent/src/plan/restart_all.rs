//! Plans for a pod whose containers all restart because of the exit of one of them (`RestartAllContainers`, KEP-5532).

use k8s_openapi::api::core::v1::{Pod, PodSpec};
use node_client::pod;
use node_client::time::from_nanoseconds;
use seam::Timestamp;

use crate::backoff::Backoff;
use crate::observed::ObservedPod;
use crate::observed::restart_all::trigger;
use crate::plan::{Plan, Step};

/// Stops all running containers without their `preStop` hooks, and then restarts with the first init container. Returns
/// whether such a restart is under way.
pub(super) fn plan(pod: &Pod, spec: &PodSpec, observed: &ObservedPod, now: Timestamp, plan: &mut Plan) -> bool {
    let Some(trigger) = trigger(spec, observed) else { return false };
    let mut alive = false;
    for container in pod::init_containers(spec).iter().chain(&spec.containers) {
        let state = observed.container(&container.name);
        alive |= state.alive();
        if let (Some(current), None, true) = (&state.current, state.stopping, state.running()) {
            plan.add_step(Step::Stop {
                container: container.name.clone(),
                id: current.id.clone(),
                grace: pod::grace(spec),
                why: format!("Stopping container {}", container.name),
                replaced: true,
                pre_stop_done: true,
            });
        }
    }
    let state = observed.container(&trigger.name);
    let Some(exit) = state.exit().filter(|_| !alive) else { return true };
    let due = Backoff::due(state.restart_backoff, from_nanoseconds(exit.finished_at), now);
    if due <= now {
        plan.add_step(Step::RestartAllContainers { trigger: trigger.name.clone() });
        // Plan again at once: this step changes the observed state.
        plan.check_at(now);
        return true;
    }
    plan.check_at(due);
    let delay = api::duration::format(state.restart_backoff.map(Backoff::delay).unwrap_or_default());
    let name = &trigger.name;
    let pod = pod::full_name(pod);
    plan.set_waiting(
        name,
        "CrashLoopBackOff",
        format!("back-off {delay} restarting failed container={name} pod={pod}"),
    );
    true
}
