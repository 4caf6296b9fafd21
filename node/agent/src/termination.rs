//! Terminations of pods that are initiated by the node.

use std::time::Duration;

/// A termination of a pod by the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Termination {
    /// `status.reason`.
    pub reason: &'static str,
    /// `status.message`.
    pub message: String,
    /// Longest time for its containers; their own grace period holds if that is shorter.
    pub grace: Duration,
    /// Message of condition `DisruptionTarget`, if the pod is not to blame (KEP-3329).
    pub disruption: Option<String>,
}

impl Termination {
    /// The pod exceeds a storage limit. It gets no grace period in which it could write more.
    pub(crate) fn over_limit(message: String) -> Self {
        Self { reason: "Evicted", message, grace: Duration::ZERO, disruption: None }
    }

    /// The node runs short of a resource.
    pub(crate) fn pressure(message: String, grace: Duration) -> Self {
        Self { reason: "Evicted", disruption: Some(message.clone()), message, grace }
    }

    /// The node shuts down.
    pub(crate) fn shutdown(grace: Duration) -> Self {
        let message = "Pod was terminated in response to imminent node shutdown.".to_owned();
        Self { reason: "Terminated", disruption: Some(message.clone()), message, grace }
    }

    /// The node has to stop a container that may not restart.
    pub(crate) fn interrupted(message: String, grace: Duration) -> Self {
        Self { reason: "Interrupted", disruption: Some(message.clone()), message, grace }
    }

    /// A critical pod needs the resources. The pod keeps its own grace period.
    pub(crate) fn preempted() -> Self {
        let disruption = Some("Pod was preempted by Kubelet to accommodate a critical pod.".to_owned());
        let message = "Preempted in order to admit critical pod".to_owned();
        Self { reason: "Preempting", message, grace: Duration::MAX, disruption }
    }
}
