//! Containers of a pod that the runtime no longer knows, because the machine was rebooted or their sandbox was removed.
//!
//! Two sources remember them: the node's records, which are ahead while the API server is unreachable, and the pod's status,
//! which survives the loss of the node's disk.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::PathBuf;

use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use node_client::pod::{self, ContainerRole};
use node_client::time::to_nanoseconds;
use runtime_contract::{Container, ContainerId, ContainerState, Exit, SandboxId, SandboxKind};
use seam::Timestamp;

use crate::observed::{ObservedPod, SandboxState, is_restarting_all, restart_all, started_at, state_rank};
use crate::status::OWN_ID_PREFIX;

/// Exit code and reason of a container that ended with its machine, as a kubelet with containerd reports them.
pub(crate) const UNKNOWN_EXIT_CODE: i32 = 255;
const UNKNOWN_REASON: &str = "Unknown";

/// A container of which nothing else is known.
pub(crate) fn placeholder(name: &str, attempt: u32, state: ContainerState) -> Container {
    Container {
        id: ContainerId(format!("unknown-{attempt}").into()),
        sandbox: SandboxId("".into()),
        name: name.to_owned(),
        attempt,
        image: String::new(),
        repo_digest: None,
        kind: SandboxKind::Linux,
        state,
        user: None,
        log_path: PathBuf::new(),
    }
}

/// Whether a container would run once too often if a power failure lost the record of this state.
pub(crate) fn needs_durable_record(spec: &PodSpec, container: &Container) -> bool {
    let Some((role, definition)) = pod::find_container(spec, &container.name) else { return false };
    let code = match &container.state {
        ContainerState::Created => UNKNOWN_EXIT_CODE,
        // The record of its creation already says that it may have run.
        ContainerState::Running { .. } => return false,
        // A completed init container runs again in a new sandbox.
        ContainerState::Exited(exit) if exit.code == 0 && role == ContainerRole::Init => return false,
        ContainerState::Exited(exit) => exit.code,
    };
    !pod::should_restart(spec, role, &definition, code)
}

/// The containers that the status of a pod shows, as its states and last states.
pub(crate) fn from_status(pod: &Pod) -> Vec<Container> {
    let lists = pod.status.iter().flat_map(|status| {
        [&status.init_container_statuses, &status.container_statuses, &status.ephemeral_container_statuses]
    });
    lists.flatten().flatten().flat_map(from_container_status).collect()
}

fn from_container_status(status: &ContainerStatus) -> Vec<Container> {
    let Some(id) = &status.container_id else { return Vec::new() };
    let attempt = u32::try_from(status.restart_count).unwrap_or(0);
    let container = |id: &str, attempt: u32, state: ContainerState| Container {
        id: ContainerId(id.strip_prefix(OWN_ID_PREFIX).unwrap_or(id).into()),
        image: status.image_id.clone(),
        ..placeholder(&status.name, attempt, state)
    };

    let state = status.state.clone().unwrap_or_default();
    let last = status.last_state.as_ref().and_then(|state| state.terminated.as_ref());
    // A container that waits for its restart shows its own exit as the last state.
    let own_exit = last.filter(|last| last.container_id.as_ref() == Some(id));
    let state = match (&state.running, state.terminated.as_ref().or(own_exit)) {
        (Some(running), _) => ContainerState::Running { started_at: nanoseconds(running.started_at.as_ref()), pid: 0 },
        (None, Some(terminated)) => exited(terminated),
        (None, None) => ContainerState::Created,
    };

    let earlier = last
        .filter(|_| own_exit.is_none())
        .and_then(|last| Some(container(last.container_id.as_deref()?, attempt.checked_sub(1)?, exited(last))));
    earlier.into_iter().chain([container(id, attempt, state)]).collect()
}

fn exited(terminated: &ContainerStateTerminated) -> ContainerState {
    ContainerState::Exited(Exit {
        started_at: nanoseconds(terminated.started_at.as_ref()),
        finished_at: nanoseconds(terminated.finished_at.as_ref()),
        code: terminated.exit_code,
        signal: terminated.signal,
        oom_killed: terminated.reason.as_deref() == Some("OOMKilled"),
        message: terminated.message.clone().unwrap_or_default(),
        reason: terminated.reason.clone().unwrap_or_default(),
    })
}

fn nanoseconds(time: Option<&Time>) -> i64 {
    time.map_or(0, |time| to_nanoseconds(time.0))
}

/// Adds the remembered containers that the runtime does not know. A pod that has such containers but no sandbox has lost
/// its sandbox. Of two equally advanced entries for one container, the first counts.
pub(crate) fn restore(observed: &mut ObservedPod, pod: &Pod, remembered: Vec<Container>, now: Timestamp) {
    let mut by_name: BTreeMap<String, Vec<Container>> = BTreeMap::new();
    for container in remembered {
        by_name.entry(container.name.clone()).or_default().push(container);
    }
    let has_history = !by_name.is_empty();

    for (name, mut containers) in by_name {
        containers.sort_by_key(|container| Reverse((container.attempt, state_rank(&container.state))));
        let mut latest_first = containers.into_iter().map(|container| ended(container, now)).peekable();
        let state = observed.container_mut(&name);
        // The runtime does not know that `RestartAllContainers` is about to start this container again.
        let is_latest = |container: &Container| state.current.as_ref().is_none_or(|it| it.attempt <= container.attempt);
        if let Some(restarting) = latest_first.next_if(|latest| is_restarting_all(&latest.state) && is_latest(latest)) {
            state.current = None;
            state.obsolete = state.last.replace(restarting).map(|older| older.id);
            continue;
        }
        if state.current.is_none() {
            state.current = latest_first.next();
            state.of_earlier_sandbox = true;
        }
        let attempt = state.current.as_ref().map_or(0, |current| current.attempt);
        if let Some(last) = latest_first.find(|container| container.attempt < attempt)
            && state.last.as_ref().is_none_or(|known| known.id == last.id && is_restarting_all(&last.state))
        {
            state.last = Some(last);
        }
    }

    match observed.sandbox {
        SandboxState::Absent if has_history && !pod::has_ended(pod) => {
            observed.sandbox = SandboxState::Lost;
            replace_all_if_triggered(observed, pod);
        }
        SandboxState::Ready if has_history => observed.retire_earlier_containers(pod),
        _ => {}
    }
}

/// Marks all main containers as replaced if one of the exits restarts them all. They must not be reported as terminated,
/// which would be final.
fn replace_all_if_triggered(observed: &mut ObservedPod, pod: &Pod) {
    let Some(spec) = pod.spec.as_ref().filter(|spec| restart_all::trigger(spec, observed).is_some()) else { return };
    for container in &spec.containers {
        observed.container_mut(&container.name).replaced = true;
    }
}

/// The container with an exit: its own, or an unknown one.
fn ended(container: Container, now: Timestamp) -> Container {
    if matches!(container.state, ContainerState::Exited(_)) {
        return container;
    }
    let exit = Exit {
        started_at: started_at(&container.state),
        finished_at: to_nanoseconds(now),
        code: UNKNOWN_EXIT_CODE,
        signal: None,
        oom_killed: false,
        message: String::new(),
        reason: UNKNOWN_REASON.to_owned(),
    };
    Container { state: ContainerState::Exited(exit), ..container }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_containers_of_an_evicted_pod_stay_terminated() {
        let state = json!({ "terminated": { "exitCode": 0 } });
        let status = json!({ "name": "a", "containerID": "id", "image": "i", "imageID": "i", "ready": false,
            "restartCount": 0, "state": state });
        let pod: Pod = serde_json::from_value(json!({
            "spec": { "containers": [{ "name": "a", "image": "i" }] },
            "status": { "phase": "Failed", "containerStatuses": [status] },
        }))
        .unwrap();

        // The sandbox of a dense pod has no process whose end would show that it was stopped.
        let mut observed = ObservedPod { sandbox: SandboxState::Ready, ..ObservedPod::default() };
        restore(&mut observed, &pod, from_status(&pod), Timestamp::UNIX_EPOCH);
        assert_eq!(observed.container("a").exit().map(|exit| exit.code), Some(0));
    }
}
