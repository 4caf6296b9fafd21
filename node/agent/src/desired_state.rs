//! Decision whether a pod should run, and the reason if not.

use std::borrow::Cow;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};
use node_client::pod::{self, ContainerRole};
use node_client::time::later;
use seam::Timestamp;

use crate::history::UNKNOWN_EXIT_CODE;
use crate::observed::completion::{Outcome, completion};
use crate::observed::{ObservedPod, SandboxState, restart_all};
use crate::termination::Termination;

/// The beginning of the status message of a pod that the node has not admitted.
pub(crate) const REJECTED: &str = "Pod was rejected";

/// Desired state of a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DesiredState {
    /// It should run.
    Run,
    /// It is being deleted and must have ended by this time.
    Deleted(Timestamp),
    /// The API no longer has it.
    Gone,
    /// Its containers have completed, or the API shows it as ended.
    Finished(Outcome),
    /// The node terminates it.
    Failed {
        /// `status.reason`.
        reason: Cow<'static, str>,
        /// `status.message`.
        message: String,
        /// A shorter grace period than its own, if the node has less time.
        grace: Option<Duration>,
    },
}

/// Decides whether a pod should run.
pub(crate) fn desired_state(pod: &Pod, observed: &ObservedPod, now: Timestamp) -> DesiredState {
    if observed.gone {
        return DesiredState::Gone;
    }
    if let Some(deletion) = &pod.metadata.deletion_timestamp {
        // `deletionTimestamp` is a time of the API server's clock, which can differ from the node's.
        let end = observed.grace_start.zip(deletion_grace(pod)).map(|(start, grace)| later(start, grace));
        return DesiredState::Deleted(end.unwrap_or(deletion.0));
    }
    match pod.status.as_ref().and_then(|status| status.phase.as_deref()) {
        Some("Succeeded") => return DesiredState::Finished(Outcome::Succeeded),
        Some("Failed") => return DesiredState::Finished(Outcome::Failed),
        _ => {}
    }
    let Some(spec) = &pod.spec else { return DesiredState::Run };
    // This comes before the containers' exits: containers that the node terminates exit like any other.
    if let Some(Termination { reason, message, grace, .. }) = &observed.termination {
        return DesiredState::Failed { reason: (*reason).into(), message: message.clone(), grace: Some(*grace) };
    }
    if let Some(rejected) = &observed.rejected {
        let message = format!("{REJECTED}: {}", rejected.message);
        return DesiredState::Failed { reason: rejected.reason.clone(), message, grace: None };
    }
    if deadline(spec, observed).is_some_and(|deadline| now >= deadline) {
        return DesiredState::Failed {
            reason: "DeadlineExceeded".into(),
            message: "Pod was active on the node longer than the specified deadline".to_owned(),
            grace: None,
        };
    }
    outcome(spec, observed).map_or(DesiredState::Run, DesiredState::Finished)
}

fn deletion_grace(pod: &Pod) -> Option<Duration> {
    pod.metadata.deletion_grace_period_seconds.map(pod::seconds_to_duration)
}

/// Start of the grace period of a pod that was deleted before the agent started, so that it does not begin anew.
pub(crate) fn earlier_grace_start(pod: &Pod, now: Timestamp) -> Option<Timestamp> {
    let end = pod.metadata.deletion_timestamp.as_ref()?.0;
    Some(end.checked_sub(deletion_grace(pod)?).ok()?.min(now))
}

/// Time at which `activeDeadlineSeconds` ends the pod.
pub(crate) fn deadline(spec: &PodSpec, observed: &ObservedPod) -> Option<Timestamp> {
    Some(later(observed.start?, pod::seconds_to_duration(spec.active_deadline_seconds?)))
}

/// Outcome of a pod whose containers have all completed and are not restarted.
pub(crate) fn outcome(spec: &PodSpec, observed: &ObservedPod) -> Option<Outcome> {
    if restart_all::trigger(spec, observed).is_some() {
        return None;
    }
    let completed = completion(spec, observed).map(|(outcome, _)| outcome);
    completed.or_else(|| needs_no_new_sandbox(spec, observed).then_some(Outcome::Failed))
}

/// Whether the pod lost its sandbox after some of its containers ran, and none of its main containers may restart. The
/// kubelet gives such a pod no new sandbox, in which its init containers would run a second time.
fn needs_no_new_sandbox(spec: &PodSpec, observed: &ObservedPod) -> bool {
    if !matches!(observed.sandbox, SandboxState::Lost | SandboxState::Stopped) {
        return false;
    }
    let mut containers = pod::init_containers(spec).iter().chain(&spec.containers);
    let has_run = containers.any(|container| observed.container(&container.name).exit().is_some());
    let may_restart = |container: &Container| {
        let state = observed.container(&container.name);
        let code = state.exit().map_or(UNKNOWN_EXIT_CODE, |exit| exit.code);
        state.replaced || pod::should_restart(spec, ContainerRole::Main, container, code)
    };
    has_run && !spec.containers.iter().any(may_restart)
}
