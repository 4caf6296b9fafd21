//! Status of one container.

use k8s_openapi::api::core::v1::{
    Container as Spec, ContainerState as State, ContainerStateRunning, ContainerStateTerminated, ContainerStateWaiting,
    ContainerStatus, ContainerUser, LinuxContainerUser, VolumeMount, VolumeMountStatus,
};
use node_client::pod::{self, ContainerRole, RestartPolicy};
use node_client::time::{from_nanoseconds, to_api_time};
use runtime_contract::{Container, ContainerId, ContainerState, Exit};

use crate::observed::ObservedContainer;
use crate::spec::mounts::is_recursively_read_only;
use crate::status::StatusInputs;

/// Prefix of the ids of the built-in runtime in a status.
pub(crate) const OWN_ID_PREFIX: &str = "bireme://";

/// The id of a container in a status: `bireme://<id>`, or unchanged if it names another runtime.
pub(crate) fn container_id_uri(id: &ContainerId) -> String {
    if id.0.contains("://") { id.0.to_string() } else { format!("{OWN_ID_PREFIX}{}", id.0) }
}

/// Status of one container. `default_reason` is the reason of a container that waits for nothing in particular. If the pod
/// has `ended` and this node knows nothing newer about the container, the previous status stays.
pub(super) fn container_status(
    inputs: &StatusInputs<'_>,
    spec: &Spec,
    role: ContainerRole,
    default_reason: &str,
    ended: bool,
) -> ContainerStatus {
    let state_of_container = inputs.observed.container(&spec.name);
    let previous = previous_status(inputs, &spec.name);
    if let Some(previous) = previous
        && ended
        && adds_nothing(&state_of_container, previous)
    {
        return previous.clone();
    }
    let waiting = inputs.plan.waiting.get(&spec.name).map(|waiting| ContainerStateWaiting {
        reason: Some(waiting.reason.clone()),
        message: (!waiting.message.is_empty()).then(|| waiting.message.clone()),
    });
    let (state, last) = states(&state_of_container, waiting, default_reason);
    if role == ContainerRole::Init
        && state.terminated.is_none()
        && let Some(completed) = final_status_in_api(inputs, spec)
    {
        return completed.clone();
    }
    let runtime_container = state_of_container.current.as_ref().or(state_of_container.last.as_ref());
    let count = runtime_container.map_or_else(
        || previous.map_or(0, |previous| previous.restart_count),
        |runtime_container| restart_count(runtime_container.attempt),
    );
    // A running container has its applied resources, which may differ from the requested ones.
    let actual = if state_of_container.running() {
        state_of_container.resources.clone().without_inherited(spec).to_requirements()
    } else {
        spec.resources.clone()
    };
    let resources = runtime_container.map(|_| actual.unwrap_or_default());
    ContainerStatus {
        name: spec.name.clone(),
        image: state_of_container
            .requested_image
            .clone()
            .filter(|_| runtime_container.is_some())
            .or_else(|| spec.image.clone())
            .unwrap_or_default(),
        image_id: runtime_container
            .map(|runtime_container| runtime_container.image_ref().to_owned())
            .unwrap_or_default(),
        container_id: runtime_container.map(|runtime_container| container_id_uri(&runtime_container.id)),
        restart_count: count,
        ready: is_ready(spec, role, &state_of_container),
        // `is_started` has no meaning for ephemeral containers.
        started: (role != ContainerRole::Ephemeral).then(|| is_started(spec, &state_of_container)),
        state: Some(state),
        last_state: Some(last.unwrap_or_default()),
        allocated_resources: runtime_container
            .and(spec.resources.as_ref())
            .and_then(|resources| resources.requests.clone()),
        resources,
        volume_mounts: spec.volume_mounts.as_ref().map(|mounts| mounts.iter().map(mount_status).collect()),
        user: user(runtime_container, previous),
        stop_signal: spec.lifecycle.as_ref().and_then(|lifecycle| lifecycle.stop_signal.clone()),
        ..ContainerStatus::default()
    }
}

/// Whether the node knows nothing about a container, or only the exit that the status already shows.
fn adds_nothing(observed: &ObservedContainer, status: &ContainerStatus) -> bool {
    let Some(current) = &observed.current else { return observed.last.is_none() };
    let terminated = status.state.as_ref().and_then(|state| state.terminated.as_ref());
    observed.of_earlier_sandbox
        && terminated.is_some_and(|terminated| terminated.container_id == Some(container_id_uri(&current.id)))
}

/// The stored status of an init container, if the API server does not let it leave the terminated state. It stays while
/// the container runs again in a new sandbox, because the server would refuse the status of the whole pod otherwise.
fn final_status_in_api<'a>(inputs: &StatusInputs<'a>, init: &Spec) -> Option<&'a ContainerStatus> {
    let (spec, status) = (inputs.pod.spec.as_ref()?, inputs.pod.status.as_ref()?);
    let stored = status.init_container_statuses.iter().flatten().find(|status| status.name == init.name)?;
    let code = stored.state.as_ref()?.terminated.as_ref()?.exit_code;
    // The server treats init containers like main containers.
    let may_restart = pod::restart_policy(spec) == RestartPolicy::Always
        || init.restart_policy_rules.as_ref().is_some_and(|rules| !rules.is_empty())
        || pod::may_restart_all(spec)
        || pod::should_restart(spec, ContainerRole::Main, init, code);
    (!may_restart).then_some(stored)
}

/// User of the first process. For a container that exited before this agent started, it is known from the previous
/// status.
fn user(container: Option<&Container>, previous: Option<&ContainerStatus>) -> Option<ContainerUser> {
    let container = container?;
    let Some(user) = &container.user else {
        return previous
            .filter(|previous| previous.container_id == Some(container_id_uri(&container.id)))?
            .user
            .clone();
    };
    let groups = user.groups.iter().map(|group| i64::from(*group)).collect();
    Some(ContainerUser {
        linux: Some(LinuxContainerUser {
            uid: user.uid.into(),
            gid: user.gid.into(),
            supplemental_groups: Some(groups),
        }),
    })
}

/// Status of a volume mount.
fn mount_status(mount: &VolumeMount) -> VolumeMountStatus {
    let read_only = mount.read_only == Some(true);
    VolumeMountStatus {
        name: mount.name.clone(),
        mount_path: mount.mount_path.clone(),
        read_only: read_only.then_some(true),
        recursive_read_only: read_only
            .then(|| if is_recursively_read_only(mount) { "Enabled" } else { "Disabled" }.to_owned()),
        ..VolumeMountStatus::default()
    }
}

/// Whether it runs and its startup probe, if it has one, succeeded.
pub(super) fn is_started(spec: &Spec, container: &ObservedContainer) -> bool {
    container.running() && !container.post_start_running && (spec.startup_probe.is_none() || container.probes.started)
}

/// Whether it may receive traffic; an init container is ready once it has succeeded.
fn is_ready(spec: &Spec, role: ContainerRole, container: &ObservedContainer) -> bool {
    match role {
        ContainerRole::Init => !container.replaced && container.exit().is_some_and(|exit| exit.code == 0),
        ContainerRole::Main | ContainerRole::Sidecar => {
            is_started(spec, container) && (spec.readiness_probe.is_none() || container.probes.ready)
        }
        ContainerRole::Ephemeral => false,
    }
}

/// State and last state. A container that waits for its restart shows its exit as last state.
fn states(
    container: &ObservedContainer,
    waiting: Option<ContainerStateWaiting>,
    default_reason: &str,
) -> (State, Option<State>) {
    let last = container.last.as_ref().and_then(terminated_state_of);
    let default_reason = || ContainerStateWaiting { reason: Some(default_reason.to_owned()), message: None };
    let Some(current) = &container.current else {
        return (waiting_state(waiting.unwrap_or_else(default_reason)), last);
    };
    match (&current.state, waiting) {
        (ContainerState::Created, waiting) => (waiting_state(waiting.unwrap_or_else(default_reason)), last),
        (ContainerState::Running { .. }, _) if container.post_start_running => (waiting_state(default_reason()), last),
        (ContainerState::Running { started_at, .. }, _) => {
            let running = ContainerStateRunning { started_at: Some(to_api_time(from_nanoseconds(*started_at))) };
            (State { running: Some(running), ..State::default() }, last)
        }
        (ContainerState::Exited(_), Some(waiting)) => (waiting_state(waiting), terminated_state_of(current)),
        // Another container replaces it, so it never counts as ended.
        (ContainerState::Exited(_), None) if container.replaced => {
            (waiting_state(default_reason()), terminated_state_of(current))
        }
        (ContainerState::Exited(exit), None) => (terminated_state(&current.id, exit), last),
    }
}

fn waiting_state(waiting: ContainerStateWaiting) -> State {
    State { waiting: Some(waiting), ..State::default() }
}

fn terminated_state_of(container: &Container) -> Option<State> {
    match &container.state {
        ContainerState::Exited(exit) => Some(terminated_state(&container.id, exit)),
        ContainerState::Created | ContainerState::Running { .. } => None,
    }
}

fn terminated_state(id: &ContainerId, exit: &Exit) -> State {
    let terminated = ContainerStateTerminated {
        container_id: Some(container_id_uri(id)),
        exit_code: exit.code,
        signal: None,
        reason: Some(exit_reason(exit)),
        message: (!exit.message.is_empty()).then(|| exit.message.clone()),
        started_at: Some(to_api_time(from_nanoseconds(exit.started_at))),
        finished_at: Some(to_api_time(from_nanoseconds(exit.finished_at))),
    };
    State { terminated: Some(terminated), ..State::default() }
}

/// The runtime's reason, or one derived from the exit code.
fn exit_reason(exit: &Exit) -> String {
    match () {
        () if !exit.reason.is_empty() => exit.reason.clone(),
        () if exit.oom_killed => "OOMKilled".to_owned(),
        () if exit.code == 0 => "Completed".to_owned(),
        () => "Error".to_owned(),
    }
}

/// The last reported status of a container.
fn previous_status<'a>(inputs: &'a StatusInputs<'_>, name: &str) -> Option<&'a ContainerStatus> {
    let previous = inputs.previous;
    let lists =
        [&previous.init_container_statuses, &previous.container_statuses, &previous.ephemeral_container_statuses];
    lists.into_iter().flatten().flatten().find(|status| status.name == name)
}

fn restart_count(attempt: u32) -> i32 {
    i32::try_from(attempt).unwrap_or(i32::MAX)
}
