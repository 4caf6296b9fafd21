//! Keeps the records of the pod's containers up to date, and restores the containers of before a reboot from them.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use node_client::pod;
use runtime_contract::{Container, ContainerState};

use crate::context::Context;
use crate::history;
use crate::observed::{ObservedPod, SandboxState, state_rank};
use crate::pod_worker::PodWorker;

/// Attempt and rank of the state in the latest record, by container name.
pub(super) type RecordedStates = BTreeMap<String, (u32, u8)>;

fn progress(container: &Container) -> (u32, u8) {
    (container.attempt, state_rank(&container.state))
}

fn restarts_all(pod: &Pod, container: &Container) -> bool {
    let (Some(spec), ContainerState::Exited(exit)) = (&pod.spec, &container.state) else { return false };
    pod::find_container(spec, &container.name).is_some_and(|(_, spec)| pod::should_restart_all(&spec, exit.code))
}

/// Adds the containers that the runtime has forgotten to the observed state. Returns how far the records go.
pub(super) fn restore_history(context: &Context, pod: &Pod, observed: &mut ObservedPod) -> RecordedStates {
    let mut recorded = RecordedStates::new();
    if observed.sandbox == SandboxState::Unmanaged {
        return recorded;
    }

    let records = context.container_records(pod).read();
    for record in &records {
        let latest = recorded.entry(record.name.clone()).or_default();
        *latest = progress(record).max(*latest);
    }

    for (name, (attempt, _)) in &recorded {
        let state = observed.container_mut(name);
        let is_latest = state.current.as_ref().is_none_or(|current| current.attempt == *attempt);
        state.replaced = is_latest && context.container_records(pod).is_replaced(name, *attempt);
    }

    let logs = context.logs(pod);
    let remembered = history::from_status(pod).into_iter().chain(records);
    let with_log =
        |container: Container| Container { log_path: logs.file(&container.name, container.attempt), ..container };
    history::restore(observed, pod, remembered.map(with_log).collect(), context.seam.now());
    recorded
}

impl PodWorker {
    /// Notes that a container starts again whatever its exit is, also for the next agent.
    pub(super) fn mark_replaced(&mut self, pod: &Pod, name: &str) {
        let state = self.observed.container_mut(name);
        state.replaced = true;
        if let Some(current) = &state.current
            && let Err(error) = self.context.container_records(pod).mark_replaced(current)
        {
            tracing::warn!(%error, container = name, "cannot record that a container is stopped for a restart");
        }
    }

    /// Records the containers whose state has advanced. A pod that has ended or is being deleted never runs again, and
    /// needs no records.
    pub(super) async fn record_containers(&mut self, pod: &Arc<Pod>) {
        if self.handle.is_terminating() || pod::has_ended(pod) {
            return;
        }

        let is_new = |container: &&Container| {
            self.recorded.get(&container.name).is_none_or(|recorded| *recorded < progress(container))
        };
        let latest =
            self.observed.containers.values().filter_map(|state| state.current.as_ref().or(state.last.as_ref()));
        let mut changed: Vec<Container> = latest.filter(is_new).cloned().collect();
        // Until the exit that restarts all containers is recorded as handled, the next agent repeats that restart.
        changed.sort_by_key(|container| restarts_all(pod, container));

        if !changed.is_empty() {
            self.recorded.extend(changed.iter().map(|container| (container.name.clone(), progress(container))));
            self.step_runner(pod).record_containers(changed).await;
        }
    }
}
