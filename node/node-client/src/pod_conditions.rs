//! The pod conditions that the agent writes.

use api::lost_node;
use k8s_openapi::api::core::v1::{Pod, PodCondition};

/// Condition of a pod of the dense class, which shares a process with other pods.
pub const SHARED_PROCESS: &str = "bireme.dev/SharedProcess";

/// Condition of a pod that is terminated for reasons outside the pod.
pub const DISRUPTION_TARGET: &str = "DisruptionTarget";

/// Reason of that condition if the node terminates the pod.
pub const TERMINATION_BY_KUBELET: &str = "TerminationByKubelet";

/// Condition of a pod that needs the default store of Wasm containers. It is written once, apart from the status.
pub(crate) const USES_DEFAULT_STORE: &str = "bireme.dev/UsesDefaultStore";

/// Reason of that condition if a container has a cron trigger, which keeps its Deployment from being scaled to zero.
pub const CRON_TRIGGER: &str = "CronTrigger";

/// Types of the conditions that the agent owns; others belong to their writers.
pub(crate) const OWN_CONDITIONS: [&str; 9] = [
    SHARED_PROCESS,
    "PodResizePending",
    "PodResizeInProgress",
    "AllContainersRestarting",
    "PodReadyToStartContainers",
    "Initialized",
    "Ready",
    "ContainersReady",
    "PodScheduled",
];

/// Conditions that exist only while a resize is pending or in progress.
pub const RESIZE_CONDITIONS: [&str; 2] = ["PodResizePending", "PodResizeInProgress"];

/// Whether the agent owns a condition. `DisruptionTarget` has several owners, told apart by its reason.
pub fn is_own(condition: &PodCondition) -> bool {
    OWN_CONDITIONS.contains(&condition.type_.as_str())
        || (condition.type_ == DISRUPTION_TARGET && condition.reason.as_deref() == Some(TERMINATION_BY_KUBELET))
}

/// Time at which a pod got the condition [`USES_DEFAULT_STORE`], if it has it, and with `reason` if that is given.
pub fn default_store_requested_at(pod: &Pod, reason: Option<&str>) -> Option<seam::Timestamp> {
    let conditions = pod.status.as_ref()?.conditions.as_deref()?;
    let condition = conditions.iter().find(|condition| condition.type_ == USES_DEFAULT_STORE)?;
    let has_reason = reason.is_none() || condition.reason.as_deref() == reason;
    condition.last_transition_time.as_ref().filter(|_| has_reason).map(|time| time.0)
}

/// The owner that the message of the condition [`USES_DEFAULT_STORE`] records.
pub fn default_store_owner(pod: &Pod) -> Option<&str> {
    let conditions = pod.status.as_ref()?.conditions.as_deref()?;
    let condition = conditions.iter().find(|condition| condition.type_ == USES_DEFAULT_STORE)?;
    condition.message.as_deref().filter(|owner| !owner.is_empty())
}

/// Version of a pod of the API that the control plane made not ready while it did not hear the node.
pub fn version_made_unready(pod: &Pod) -> Option<String> {
    let conditions = pod.status.as_ref()?.conditions.as_deref()?;
    let ready = conditions.iter().find(|condition| condition.type_ == "Ready")?;
    if lost_node::is_reason(ready.reason.as_deref()?) { pod.metadata.resource_version.clone() } else { None }
}
