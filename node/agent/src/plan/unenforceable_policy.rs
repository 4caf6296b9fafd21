//! Plans for a pod that a NetworkPolicy isolates, on a node that cannot enforce it.
//!
//! The pod waits instead of failing, or its controller would replace it again and again.

use std::time::Duration;

use k8s_openapi::api::core::v1::PodSpec;
use node_client::pod::{self, ContainerRole};
use seam::Timestamp;

use crate::observed::ObservedPod;
use crate::plan::{Plan, terminate};

/// The reason of its waiting containers, and of the event.
pub(crate) const REASON: &str = "NetworkPolicyNotEnforceable";
/// Longest grace period, during which the containers can still use the network.
const GRACE_MAX: Duration = Duration::from_secs(2);

/// Stops all containers of such a pod, and starts none. Returns whether it is one.
pub(super) fn plan(spec: &PodSpec, observed: &ObservedPod, now: Timestamp, plan: &mut Plan) -> bool {
    if observed.unenforceable_policies.is_empty() {
        return false;
    }
    let message = format!(
        "The pod is isolated by NetworkPolicy {}, which a Wasm-only node cannot enforce: start the node as root or with \
         --rootless, run the pod on such a node, or exclude it from the policy",
        observed.unenforceable_policies.join(", ")
    );

    let init = pod::init_containers(spec).iter().map(|container| (ContainerRole::of_init(container), container));
    for (role, container) in init.chain(spec.containers.iter().map(|container| (ContainerRole::Main, container))) {
        let state = observed.container(&container.name);
        if state.replaced || state.exit().is_none_or(|exit| pod::should_restart(spec, role, container, exit.code)) {
            plan.set_waiting(&container.name, REASON, message.clone());
        }
    }
    terminate::interrupt_containers(spec, observed, &message, pod::grace(spec).min(GRACE_MAX), now, plan);
    true
}
