//! The agent's knowledge about one pod at one moment: the input of every decision about it.

pub(crate) mod completion;
mod resizing;
pub(crate) mod restart_all;

use std::collections::BTreeMap;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::Pod;
use node_client::pod::{self, ContainerRole};
use node_client::time::{from_nanoseconds, to_nanoseconds};
use runtime_contract::{Container, ContainerId, ContainerState, Exit, Image, Limits};
use seam::Timestamp;

use crate::admission::Rejection;
use crate::backoff::{Backoff, BackoffPolicy, wait_end};
use crate::resize::ResizeStatus;
use crate::resources::Resources;
use crate::termination::Termination;

/// Reason of an exit after which `RestartAllContainers` starts the container again, whatever its restart policy says.
const RESTARTING_ALL: &str = "RestartingAllContainers";

/// An operation that is attempted until it succeeds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Attempt<T> {
    /// The result, once an attempt succeeded.
    pub done: Option<T>,
    /// An attempt is under way.
    pub busy: bool,
    /// The failure of the latest finished attempt.
    pub failure: Option<Failure>,
}

/// A failed attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    /// `waiting.reason`.
    pub reason: String,
    /// Message for the user.
    pub message: String,
    /// Time of the failure.
    pub at: Timestamp,
    /// Wait before the next attempt.
    pub backoff: Backoff,
}

impl Failure {
    /// Time at which the next attempt is due.
    pub(crate) fn retry_at(&self, now: Timestamp) -> Timestamp {
        wait_end(self.at, self.backoff.delay(), now)
    }
}

impl<T> Default for Attempt<T> {
    fn default() -> Self {
        Self { done: None, busy: false, failure: None }
    }
}

impl<T> Attempt<T> {
    /// An operation that succeeded before this agent started.
    pub(crate) fn succeeded(result: T) -> Self {
        Self { done: Some(result), busy: false, failure: None }
    }

    /// Marks an attempt as begun.
    pub(crate) fn begin(&mut self) {
        self.busy = true;
    }

    /// Records the result of an attempt. A failure makes the next attempt wait longer, by the given policy.
    pub(crate) fn end(&mut self, result: Result<T, (String, String)>, pace: BackoffPolicy, now: Timestamp) {
        self.busy = false;
        match result {
            Ok(done) => {
                self.done = Some(done);
                self.failure = None;
            }
            Err((reason, message)) => {
                let previous = self.failure.as_ref().map(|failure| failure.backoff);
                let backoff = Backoff::next(previous, pace, now, now);
                self.failure = Some(Failure { reason, message, at: now, backoff });
            }
        }
    }
}

/// State of the pod's sandbox.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum SandboxState {
    /// Not created yet.
    #[default]
    Absent,
    /// Its shim runs.
    Ready,
    /// Its shim died, or the machine was rebooted.
    Lost,
    /// Started by another release of the node; this one can only remove it.
    Unmanaged,
    /// Stopped by the agent; the records of its containers remain.
    Stopped,
    /// Removed by the agent.
    Removed,
}

/// Results of a running container's probes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ProbeStatus {
    /// The startup probe succeeded. Meaningless without one.
    pub started: bool,
    /// The readiness probe succeeds. Meaningless without one.
    pub ready: bool,
    /// The probe, liveness or startup, that failed as often as it may.
    pub failed: Option<&'static str>,
}

/// State of a `preStop` hook that runs ahead of the stop signal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum PreStop {
    /// It has not started.
    #[default]
    NotStarted,
    /// It runs.
    Running,
    /// It has ended, with or without success.
    Finished,
}

/// State of one container of the pod's specification.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ObservedContainer {
    /// The latest runtime container in this sandbox, or one of an earlier sandbox that does not run again.
    pub current: Option<Container>,
    /// The current one ran in an earlier sandbox.
    pub of_earlier_sandbox: bool,
    /// The runtime container before it, also of an earlier sandbox.
    pub last: Option<Container>,
    /// The runtime container before the last one, if it is still to be removed.
    pub obsolete: Option<ContainerId>,
    /// The image reference with which the current one was created.
    pub requested_image: Option<String>,
    /// Its `preStop` hook, if that runs before the container's turn to stop.
    pub pre_stop: PreStop,
    /// It is replaced because its specification changed, whatever its restart policy says.
    pub replaced: bool,
    /// The current one runs with a grant that the pod's annotations no longer list.
    pub has_revoked_grant: bool,
    /// Pulling the image for the next one.
    pub image: Attempt<Image>,
    /// Creating and starting the next one.
    pub creating: Attempt<()>,
    /// Its `postStart` hook runs; until it ends, the container does not count as started.
    pub post_start_running: bool,
    /// Time by which it will have stopped.
    pub stopping: Option<Timestamp>,
    /// Wait between restarts.
    pub restart_backoff: Option<Backoff>,
    /// Probes of the current one.
    pub probes: ProbeStatus,
    /// Actual resources of the current one, including the limits that it takes from its pod.
    pub resources: Resources,
    /// A resize was interrupted or has failed, so its cgroup may have other resources.
    pub resources_unconfirmed: bool,
    /// Resources of the one that is being created.
    pub next_resources: Resources,
    /// Applying other resources to the running container.
    pub resizing: Attempt<()>,
}

impl ObservedContainer {
    /// Whether the last attempt to create the container failed on a PersistentVolume. Such attempts are not crashes.
    pub(crate) fn waits_for_volume(&self) -> bool {
        self.creating.failure.as_ref().is_some_and(|failure| failure.reason == volumes::FAILED_MOUNT)
    }

    /// Whether the current container runs.
    pub(crate) fn running(&self) -> bool {
        matches!(self.current, Some(Container { state: ContainerState::Running { .. }, .. }))
    }

    /// Whether something of it may run: it runs, or is just being created.
    pub(crate) fn alive(&self) -> bool {
        self.running() || self.creating.busy
    }

    /// Exit of the current container, if it has exited.
    pub(crate) fn exit(&self) -> Option<&Exit> {
        match &self.current {
            Some(Container { state: ContainerState::Exited(exit), .. }) => Some(exit),
            _ => None,
        }
    }

    /// Marks the creation of the next container as begun. Returns an earlier container that is no longer needed.
    pub(crate) fn begin_start(&mut self, resources: Resources, now: Timestamp) -> Option<ContainerId> {
        self.creating.begin();
        if self.replaced || resources != self.resources {
            self.restart_backoff = None;
        }
        self.next_resources = resources;
        if let Some(exit) = self.exit().filter(|_| !self.waits_for_volume()) {
            let ended = from_nanoseconds(exit.finished_at);
            self.restart_backoff = Some(Backoff::next(self.restart_backoff, BackoffPolicy::CRASH_LOOP, ended, now));
        }
        self.obsolete.take().or_else(|| self.current.as_ref().and(self.last.as_ref()).map(|last| last.id.clone()))
    }

    /// Makes a new container the current one.
    pub(crate) fn replace(&mut self, container: Container) {
        if let Some(previous) = self.current.replace(container) {
            self.last = Some(previous);
        }
        self.of_earlier_sandbox = false;
        self.probes = ProbeStatus::default();
        self.resources = std::mem::take(&mut self.next_resources);
        self.resources_unconfirmed = false;
        self.resizing = Attempt::default();
        self.stopping = None;
        self.post_start_running = false;
        self.replaced = false;
        self.pre_stop = PreStop::NotStarted;
    }
}

/// State of one pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ObservedPod {
    /// The API no longer has the pod.
    pub gone: bool,
    /// The node rejected the pod.
    pub rejected: Option<Rejection>,
    /// The node terminates the pod.
    pub termination: Option<Termination>,
    /// Time at which the agent first saw the pod.
    pub start: Option<Timestamp>,
    /// Start of the deletion's grace period, on the node's clock.
    pub grace_start: Option<Timestamp>,
    /// Preparing the volumes; the result is the time of the last refresh.
    pub volumes: Attempt<Timestamp>,
    /// A `ConfigMap`, a Secret or the pod's own metadata changed after the last refresh.
    pub volumes_stale: bool,
    /// The node may have set up volumes for the pod, even if it has no sandbox.
    pub has_volumes: bool,
    /// The reference of the image for which a volume waits.
    pub missing_volume_image: Option<String>,
    /// Creating network and sandbox.
    pub creating: Attempt<()>,
    /// Stopping or removing network and sandbox.
    pub removing: Attempt<()>,
    /// The sandbox.
    pub sandbox: SandboxState,
    /// Addresses of the pod, the primary one first.
    pub addresses: Vec<IpAddr>,
    /// A new sandbox would get other addresses, for example because the node has other pod ranges now.
    pub has_stale_address: bool,
    /// Names of the NetworkPolicies that isolate the pod, on a node that cannot enforce them.
    pub unenforceable_policies: Vec<String>,
    /// A requested or running resize.
    pub resize: ResizeStatus,
    /// Actual pod-level resources.
    pub resources: Resources,
    /// Actual limits of the pod's cgroup.
    pub limits: Limits,
    /// An earlier agent may have written other limits without recording them.
    pub limits_unconfirmed: bool,
    /// Applying other limits and pod-level resources.
    pub resizing: Attempt<()>,
    /// Containers by name. They are boxed, because a node of the map has room for eleven.
    pub containers: BTreeMap<String, Box<ObservedContainer>>,
}

impl ObservedPod {
    /// State of a container; the default if nothing is known.
    pub(crate) fn container(&self, name: &str) -> ObservedContainer {
        self.containers.get(name).map(Box::as_ref).cloned().unwrap_or_default()
    }

    /// Whether everything of the pod has been stopped or removed, or never existed.
    pub(crate) fn is_torn_down(&self) -> bool {
        matches!(self.sandbox, SandboxState::Stopped | SandboxState::Removed)
    }

    /// State of a container, to change.
    pub(crate) fn container_mut(&mut self, name: &str) -> &mut ObservedContainer {
        self.containers.entry(name.to_owned()).or_default()
    }

    /// Takes over the runtime's report about a container, if it is newer than what is known.
    pub(crate) fn update_container(&mut self, container: Container) {
        let state = self.container_mut(&container.name);
        match &state.current {
            Some(current) if current.id == container.id => {
                if state_rank(&container.state) >= state_rank(&current.state) {
                    state.current = Some(container);
                }
            }
            Some(current) if current.attempt > container.attempt => state.last = Some(container),
            // An exit may be reported twice, after the next container has replaced this one.
            _ if state.last.as_ref().is_some_and(|last| last.id == container.id) => {}
            _ => state.replace(container),
        }
    }

    /// Records that the sandbox's shim died, and every container with it.
    pub(crate) fn mark_sandbox_lost(&mut self, now: Timestamp) {
        if self.sandbox == SandboxState::Ready {
            self.sandbox = SandboxState::Lost;
        }
        for state in self.containers.values_mut() {
            if let Some(container) = &mut state.current
                && !matches!(container.state, ContainerState::Exited(_))
            {
                container.state = ContainerState::Exited(unknown_exit(&container.state, now));
            }
        }
    }

    /// Restarts all but the ephemeral containers in the same sandbox. The container that triggered it determines the
    /// wait.
    pub(crate) fn restart_all_containers(&mut self, pod: &Pod, trigger: &str, now: Timestamp) {
        let is_ephemeral =
            |name: &str| pod.spec.iter().flat_map(pod::ephemeral_containers).any(|ephemeral| ephemeral.name == name);
        for (name, state) in self.containers.iter_mut().filter(|(name, _)| !is_ephemeral(name)) {
            let ended = state.exit().map(|exit| from_nanoseconds(exit.finished_at));
            if let Some(ended) = ended.filter(|_| name == trigger) {
                state.restart_backoff =
                    Some(Backoff::next(state.restart_backoff, BackoffPolicy::CRASH_LOOP, ended, now));
            }
            if let Some(mut container) = state.current.take() {
                if let ContainerState::Exited(exit) = &mut container.state {
                    RESTARTING_ALL.clone_into(&mut exit.reason);
                }
                state.obsolete = state.last.replace(container).map(|older| older.id);
            }
            state.replaced = false;
        }
    }

    /// Prepares for a new sandbox after the lost one was removed.
    pub(crate) fn reset_sandbox(&mut self, pod: &Pod) {
        self.sandbox = SandboxState::Absent;
        self.creating = Attempt::default();
        self.addresses.clear();
        for state in self.containers.values_mut() {
            state.of_earlier_sandbox = true;
            state.creating.failure = None;
            state.stopping = None;
        }
        self.retire_earlier_containers(pod);
    }

    /// Turns the containers of earlier sandboxes into last states, so that they start again. Init containers and sidecars
    /// run in every sandbox; other containers that have ended for good stay as they are.
    pub(crate) fn retire_earlier_containers(&mut self, pod: &Pod) {
        let Some(spec) = pod.spec.as_ref().filter(|_| !pod::has_ended(pod)) else { return };
        let restarts_all = restart_all::trigger(spec, self).is_some();
        for (name, state) in self.containers.iter_mut().filter(|(_, state)| state.of_earlier_sandbox) {
            let is_final = match (pod::find_container(spec, name), state.exit()) {
                (Some((ContainerRole::Ephemeral, _)), Some(_)) => true,
                (Some((role @ ContainerRole::Main, container)), Some(exit)) => {
                    !restarts_all && !state.replaced && !pod::should_restart(spec, role, &container, exit.code)
                }
                _ => false,
            };
            if !is_final && state.current.is_some() {
                state.last = state.current.take();
            }
        }
    }
}

/// Rank of a state. States only move forward, so the rank tells which of two reports is newer.
pub(crate) fn state_rank(state: &ContainerState) -> u8 {
    match state {
        ContainerState::Created => 0,
        ContainerState::Running { .. } => 1,
        ContainerState::Exited(_) if is_restarting_all(state) => 3,
        ContainerState::Exited(_) => 2,
    }
}

/// Whether this is the exit of a container that `RestartAllContainers` starts again.
pub(crate) fn is_restarting_all(state: &ContainerState) -> bool {
    matches!(state, ContainerState::Exited(exit) if exit.reason == RESTARTING_ALL)
}

/// The exit of a container whose end was not observed. The kubelet reports 137 for it.
fn unknown_exit(state: &ContainerState, now: Timestamp) -> Exit {
    Exit {
        started_at: started_at(state),
        finished_at: to_nanoseconds(now),
        code: 137,
        signal: None,
        oom_killed: false,
        message: "The container stopped because the process of its sandbox was killed".to_owned(),
        reason: "ContainerStatusUnknown".to_owned(),
    }
}

/// Start time of a container, in nanoseconds; 0 if it never started.
pub(crate) fn started_at(state: &ContainerState) -> i64 {
    match state {
        ContainerState::Running { started_at, .. } => *started_at,
        ContainerState::Created => 0,
        ContainerState::Exited(exit) => exit.started_at,
    }
}
