//! Conditions of a pod.

use k8s_openapi::api::core::v1::{Container, ContainerStatus, PodCondition, PodSpec, PodStatus};
use node_client::pod::{self, ContainerRole};
use node_client::pod_conditions::{DISRUPTION_TARGET, RESIZE_CONDITIONS, SHARED_PROCESS, TERMINATION_BY_KUBELET};
use node_client::time::to_api_time;

use crate::dense;
use crate::observed::{SandboxState, restart_all};
use crate::status::StatusInputs;

/// A condition without its times.
struct UndatedCondition {
    kind: &'static str,
    holds: bool,
    reason: Option<&'static str>,
    message: Option<String>,
}

impl UndatedCondition {
    fn new(kind: &'static str, holds: bool, why: Option<(&'static str, String)>) -> Self {
        let (reason, message) = why.unzip();
        Self { kind, holds, reason, message: message.filter(|message| !message.is_empty()) }
    }
}

/// The conditions of other writers, followed by those of a node in the kubelet's order.
pub(super) fn conditions(inputs: &StatusInputs<'_>, spec: &PodSpec, status: &PodStatus) -> Vec<PodCondition> {
    let own = pod_conditions(inputs, spec, status);
    let previous = inputs.previous.conditions.as_deref().unwrap_or_default();
    let is_own = |condition: &PodCondition| {
        let kind = condition.type_.as_str();
        RESIZE_CONDITIONS.contains(&kind) || own.iter().any(|finding| finding.kind == kind)
    };
    let others = previous.iter().filter(|condition| !is_own(condition)).cloned();
    others
        .chain(resize_conditions(inputs, previous))
        .chain(own.iter().map(|finding| with_transition_time(inputs, previous, finding)))
        .collect()
}

/// Conditions of a resize; none if there is no resize, or if the pod has ended.
fn resize_conditions<'a>(
    inputs: &'a StatusInputs<'_>,
    previous: &'a [PodCondition],
) -> impl Iterator<Item = PodCondition> + use<'a> {
    let resize = &inputs.observed.resize;
    let ended = inputs.observed.is_torn_down();
    let pending = resize.pending.as_ref().map(|pending| {
        let (reason, message) = pending.reason_and_message();
        with_transition_time(
            inputs,
            previous,
            &UndatedCondition::new("PodResizePending", true, Some((reason, message.to_owned()))),
        )
    });
    let progress = resize.started_generation.map(|generation| {
        let containers = inputs.observed.containers.values().map(|container| &container.resizing);
        let failed = containers.chain([&inputs.observed.resizing]).find_map(|resizing| resizing.failure.as_ref());
        let why = failed.map(|failure| ("Error", failure.message.clone()));
        let condition =
            with_transition_time(inputs, previous, &UndatedCondition::new("PodResizeInProgress", true, why));
        PodCondition { observed_generation: Some(generation), ..condition }
    });
    pending.into_iter().chain(progress).filter(move |_| !ended)
}

fn pod_conditions(inputs: &StatusInputs<'_>, spec: &PodSpec, status: &PodStatus) -> Vec<UndatedCondition> {
    let has_sandbox = inputs.observed.sandbox == SandboxState::Ready;
    let containers = containers_not_ready_reason(spec, status);
    let ready = containers.clone().or_else(|| {
        let gates = unmet_readiness_gates(inputs, spec);
        (!gates.is_empty()).then(|| ("ReadinessGatesNotReady", gates.join(", ")))
    });
    let disruption = inputs.observed.termination.as_ref().and_then(|ending| ending.disruption.clone());
    let disruption = disruption
        .map(|message| UndatedCondition::new(DISRUPTION_TARGET, true, Some((TERMINATION_BY_KUBELET, message))));
    let mut conditions: Vec<UndatedCondition> = disruption.into_iter().collect();
    conditions.extend([
        UndatedCondition::new("PodReadyToStartContainers", has_sandbox, None),
        initialized(spec, status),
        UndatedCondition::new("Ready", ready.is_none(), ready),
        UndatedCondition::new("ContainersReady", containers.is_none(), containers),
        UndatedCondition::new("PodScheduled", true, None),
    ]);
    if dense::is_dense(spec) {
        conditions.push(UndatedCondition::new(
            SHARED_PROCESS,
            true,
            Some((dense::REASON, dense::limitations(inputs.pod))),
        ));
    }
    if pod::may_restart_all(spec) {
        conditions.push(all_containers_restarting(inputs, spec, status));
    }
    conditions
}

/// Only for pods that have a rule for it.
fn all_containers_restarting(inputs: &StatusInputs<'_>, spec: &PodSpec, status: &PodStatus) -> UndatedCondition {
    const KIND: &str = "AllContainersRestarting";
    match status.phase.as_deref() {
        Some("Succeeded") => UndatedCondition::new(KIND, false, Some(("PodCompleted", String::new()))),
        Some("Failed") => UndatedCondition::new(KIND, false, Some(("PodFailed", String::new()))),
        _ => UndatedCondition::new(KIND, restart_all::trigger(spec, inputs.observed).is_some(), None),
    }
}

fn initialized(spec: &PodSpec, status: &PodStatus) -> UndatedCondition {
    if status.phase.as_deref() == Some("Succeeded") {
        return UndatedCondition::new("Initialized", true, Some(("PodCompleted", String::new())));
    }
    // Once a main container has run, the restart of a sidecar does not revert this.
    let has_started = |status: &ContainerStatus| {
        status.state.as_ref().is_some_and(|state| state.running.is_some() || state.terminated.is_some())
    };
    let main_started = status.container_statuses.iter().flatten().any(has_started);
    let is_complete = |init: &Container, status: &ContainerStatus| match ContainerRole::of_init(init) {
        ContainerRole::Sidecar => status.started == Some(true),
        ContainerRole::Init | ContainerRole::Main | ContainerRole::Ephemeral => status.ready,
    };
    let incomplete =
        containers_unless(pod::init_containers(spec), status.init_container_statuses.as_deref(), is_complete);
    let why = (!main_started && !incomplete.is_empty()).then(|| {
        ("ContainersNotInitialized", format!("containers with incomplete status: [{}]", incomplete.join(" ")))
    });
    UndatedCondition::new("Initialized", why.is_none(), why)
}

/// Reason why not all containers are ready; sidecars count too (KEP-753).
fn containers_not_ready_reason(spec: &PodSpec, status: &PodStatus) -> Option<(&'static str, String)> {
    match status.phase.as_deref() {
        Some("Succeeded") => return Some(("PodCompleted", String::new())),
        Some("Failed") => return Some(("PodFailed", String::new())),
        _ => {}
    }
    let sidecars = pod::init_containers(spec).iter().filter(|init| pod::is_sidecar(init));
    let ready = |_: &Container, status: &ContainerStatus| status.ready;
    let mut unready = containers_unless(sidecars, status.init_container_statuses.as_deref(), ready);
    unready.extend(containers_unless(&spec.containers, status.container_statuses.as_deref(), ready));
    let message = || format!("containers with unready status: [{}]", unready.join(" "));
    (!unready.is_empty()).then(|| ("ContainersNotReady", message()))
}

/// Names of the containers whose status does not satisfy the predicate.
fn containers_unless<'a>(
    containers: impl IntoIterator<Item = &'a Container>,
    statuses: Option<&[ContainerStatus]>,
    holds: impl Fn(&Container, &ContainerStatus) -> bool,
) -> Vec<&'a str> {
    let status_of =
        |container: &Container| statuses.unwrap_or_default().iter().find(|status| status.name == container.name);
    let fails = |container: &&Container| status_of(container).is_none_or(|status| !holds(container, status));
    containers.into_iter().filter(fails).map(|container| container.name.as_str()).collect()
}

/// Adds the time of the last transition, which stays while the status does.
fn with_transition_time(
    inputs: &StatusInputs<'_>,
    previous: &[PodCondition],
    finding: &UndatedCondition,
) -> PodCondition {
    let status = if finding.holds { "True" } else { "False" };
    let unchanged = previous.iter().find(|condition| condition.type_ == finding.kind && condition.status == status);
    PodCondition {
        type_: finding.kind.to_owned(),
        status: status.to_owned(),
        reason: finding.reason.map(ToOwned::to_owned),
        message: finding.message.clone(),
        last_transition_time: unchanged
            .and_then(|condition| condition.last_transition_time.clone())
            .or_else(|| Some(to_api_time(inputs.now))),
        observed_generation: inputs.pod.metadata.generation,
        last_probe_time: None,
    }
}

/// Readiness gates that do not hold, as messages.
fn unmet_readiness_gates(inputs: &StatusInputs<'_>, spec: &PodSpec) -> Vec<String> {
    let conditions = inputs.pod.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    let problem = |kind: &str| match conditions.iter().find(|condition| condition.type_ == kind) {
        None => Some(format!("corresponding condition of pod readiness gate {kind:?} does not exist.")),
        Some(condition) if condition.status == "True" => None,
        Some(condition) => {
            Some(format!("the status of pod readiness gate {kind:?} is not \"True\", but {}", condition.status))
        }
    };
    spec.readiness_gates.iter().flatten().filter_map(|gate| problem(&gate.condition_type)).collect()
}
