//! The next steps for one pod: a pure function of its specification, its observed state, and the time.
//!
//! A plan never waits. It names the steps that may begin now, the reasons why containers wait, and the time of the next
//! check. Every step that has begun is marked busy in [`ObservedPod`], so that planning twice starts nothing twice.

mod terminate;
mod run;
mod replace_sandbox;
pub(crate) mod resize;
mod restart_all;
pub(crate) mod unenforceable_policy;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use runtime_contract::{ContainerId, Limits};
use seam::Timestamp;

use crate::desired_state::{self, DesiredState};
use crate::observed::{ObservedPod, SandboxState};
use crate::resources::Resources;
use crate::termination::Termination;

/// A step to begin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Create the volumes, or refresh their contents.
    PrepareVolumes,
    /// Attach the pod to the network and create its sandbox.
    CreateSandbox,
    /// Pull the image of a container if its pull policy asks for it.
    EnsureImage {
        /// Container name.
        container: String,
    },
    /// Create and start a container.
    Start {
        /// Container name.
        container: String,
        /// Number of earlier containers of this name.
        attempt: u32,
    },
    /// Start a container that an earlier agent created.
    Resume {
        /// Container name.
        container: String,
        /// Container id.
        id: ContainerId,
    },
    /// Stop a running container.
    Stop {
        /// Container name.
        container: String,
        /// Container id.
        id: ContainerId,
        /// Time from the stop signal to `SIGKILL`, including the `preStop` hook.
        grace: Duration,
        /// Message of the event.
        why: String,
        /// Another container replaces it, whatever its restart policy says.
        replaced: bool,
        /// Its `preStop` hook has already run.
        pre_stop_done: bool,
    },
    /// Run the `preStop` hook of a sidecar that is not stopped yet.
    RunPreStop {
        /// Container name.
        container: String,
        /// Container id.
        id: ContainerId,
        /// Longest time for the hook.
        grace: Duration,
    },
    /// Let the pod fail.
    Terminate(Termination),
    /// Remove a sandbox whose shim died or is outdated, so that another can be created.
    RemoveLostSandbox,
    /// Restart all containers of the pod, beginning with the init containers.
    RestartAllContainers {
        /// The container whose exit triggers it.
        trigger: String,
    },
    /// Apply the specification's resources to a running container.
    Resize {
        /// Container name.
        container: String,
        /// Container id.
        id: ContainerId,
    },
    /// Change the limits of the pod's cgroup.
    ResizePod {
        /// The new limits.
        limits: Limits,
        /// The pod-level resources that the status then shows.
        resources: Resources,
    },
    /// Stop the sandbox of an ended pod and release its network and volumes; records and logs stay.
    StopSandbox,
    /// Remove everything of the pod from the node.
    Remove,
    /// Tell the API that nothing is left of a deleted pod.
    ConfirmDeletion,
    /// Forget a pod that neither the API nor the node has any more.
    Forget,
}

/// Reason why a container does not run yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Waiting {
    /// `waiting.reason`.
    pub reason: String,
    /// `waiting.message`.
    pub message: String,
}

/// The next steps for one pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    /// Steps that may begin now, all at once.
    pub steps: Vec<Step>,
    /// Reasons of waiting containers, by container name.
    pub waiting: BTreeMap<String, Waiting>,
    /// Time to plan again even if nothing happens.
    pub next_check: Option<Timestamp>,
}

impl Plan {
    fn add_step(&mut self, step: Step) {
        self.steps.push(step);
    }

    fn check_at(&mut self, at: Timestamp) {
        self.next_check = Some(self.next_check.map_or(at, |earliest| earliest.min(at)));
    }

    fn set_waiting(&mut self, container: &str, reason: &str, message: String) {
        self.waiting.insert(container.to_owned(), Waiting { reason: reason.to_owned(), message });
    }
}

/// Plans the next steps for a pod.
pub(crate) fn plan(pod: &Pod, observed: &ObservedPod, now: Timestamp) -> Plan {
    let mut plan = Plan::default();
    let Some(spec) = &pod.spec else { return plan };

    match desired_state::desired_state(pod, observed, now) {
        // The sandbox belongs to an incompatible release. It keeps running, and can only be stopped.
        DesiredState::Run if observed.sandbox == SandboxState::Unmanaged => {}
        DesiredState::Run => {
            if let Some(deadline) = desired_state::deadline(spec, observed) {
                plan.check_at(deadline);
            }

            if unenforceable_policy::plan(spec, observed, now, &mut plan) {
                return plan;
            }

            // While all containers are being restarted, none may be started on its own.
            let is_restarting = observed.sandbox == SandboxState::Ready
                && (replace_sandbox::plan(spec, observed, now, &mut plan)
                    || restart_all::plan(pod, spec, observed, now, &mut plan));
            if !is_restarting {
                run::plan(pod, spec, observed, now, &mut plan);
            }
        }
        verdict => terminate::plan(spec, observed, &verdict, now, &mut plan),
    }
    plan
}
