//! Plans for a pod whose sandbox must be replaced: another release started it and it cannot run the next container, or
//! the node has lost the range of its address.

use k8s_openapi::api::core::v1::PodSpec;
use node_client::pod;
use runtime_contract::SANDBOX_OUTDATED;
use seam::Timestamp;

use crate::history::UNKNOWN_EXIT_CODE;
use crate::observed::ObservedPod;
use crate::plan::run::step_if_due;
use crate::plan::{Plan, Step, terminate};

/// Stops all containers as a deletion would, and then removes the sandbox. Returns whether such a replacement is under
/// way. An ephemeral container does not cause one: debugging a pod must not restart it.
pub(super) fn plan(spec: &PodSpec, observed: &ObservedPod, now: Timestamp, plan: &mut Plan) -> bool {
    let mut is_needed = observed.has_stale_address;
    for container in pod::init_containers(spec).iter().chain(&spec.containers) {
        let failure = observed.containers.get(&container.name).and_then(|state| state.creating.failure.as_ref());
        if let Some(failure) = failure.filter(|failure| failure.reason == SANDBOX_OUTDATED) {
            plan.set_waiting(&container.name, &failure.reason, failure.message.clone());
            is_needed = true;
        }
    }
    if !is_needed {
        return false;
    }

    terminate::stop_containers(spec, observed, pod::grace(spec), now, plan);
    // A container that exits with code 0 on the stop signal has not completed its work.
    for step in &mut plan.steps {
        if let Step::Stop { container, replaced, .. } = step {
            *replaced = pod::find_container(spec, container)
                .is_some_and(|(role, container)| pod::should_restart(spec, role, &container, UNKNOWN_EXIT_CODE));
        }
    }

    if !observed.containers.values().any(|state| state.alive() || state.creating.busy) {
        step_if_due(&observed.removing, now, Step::RemoveLostSandbox, plan);
    }
    true
}
