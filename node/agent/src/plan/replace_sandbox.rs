//! Plans for a pod whose sandbox must be replaced: another release started it and it cannot run the next container, or
//! its addresses are out of date.

use k8s_openapi::api::core::v1::PodSpec;
use node_client::pod;
use runtime_contract::SANDBOX_OUTDATED;
use seam::Timestamp;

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

    let why = "The pod needs a new sandbox after an upgrade or a change of its addresses";
    terminate::interrupt_containers(spec, observed, why, pod::grace(spec), now, plan);
    if !observed.containers.values().any(|state| state.alive() || state.creating.busy) {
        step_if_due(&observed.removing, now, Step::RemoveLostSandbox, plan);
    }
    true
}
