//! The `PodStatus` that a kubelet would write: a pure function of the pod's observed state.

mod condition;
mod container;
mod termination_message;
mod phase;

#[cfg(test)]
mod tests;

use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Container, ContainerStatus, HostIP, Pod, PodIP, PodSpec, PodStatus};
use node_client::pod::{self, ContainerRole};
use node_client::time::to_api_time;
use seam::Timestamp;

use crate::desired_state::{self, DesiredState};
use crate::observed::ObservedPod;
use crate::observed::completion::Outcome;
use crate::plan::Plan;
use crate::resources::Resources;
pub(crate) use crate::status::container::{OWN_ID_PREFIX, container_id_uri};
use crate::status::phase::Phase;

/// Inputs for a pod's status.
pub(crate) struct StatusInputs<'a> {
    /// The pod as the API has it.
    pub pod: &'a Pod,
    /// The last reported status: conditions keep their transition times.
    pub previous: &'a PodStatus,
    /// The pod's observed state.
    pub observed: &'a ObservedPod,
    /// The present plan, with the reasons of waiting containers.
    pub plan: &'a Plan,
    /// Addresses of the node.
    pub node_addresses: &'a [IpAddr],
    /// The present time.
    pub now: Timestamp,
}

/// The status of a pod.
pub(crate) fn pod_status(inputs: &StatusInputs<'_>) -> PodStatus {
    let mut status = inputs.previous.clone();
    let Some(spec) = &inputs.pod.spec else { return status };
    let desired = desired_state::desired_state(inputs.pod, inputs.observed, inputs.now);
    let ended = !matches!(desired, DesiredState::Run);
    let alive = inputs.observed.containers.values().any(|container| container.alive());
    set_container_statuses(inputs, spec, ended, &mut status);
    termination_message::truncate_messages(spec, &mut status);
    set_phase(inputs, &desired, alive, &mut status);
    status.conditions = Some(condition::conditions(inputs, spec, &status));
    remove_statuses_if_rejected(&mut status);
    status.observed_generation = inputs.pod.metadata.generation;
    status.host_ip = inputs.node_addresses.first().map(ToString::to_string);
    status.host_ips = Some(inputs.node_addresses.iter().map(|ip| HostIP { ip: ip.to_string() }).collect());
    if !inputs.observed.addresses.is_empty() {
        status.pod_ip = inputs.observed.addresses.first().map(ToString::to_string);
        status.pod_ips = Some(inputs.observed.addresses.iter().map(|ip| PodIP { ip: ip.to_string() }).collect());
    } else if !ended {
        // The addresses of a lost sandbox may belong to another pod by now.
        (status.pod_ip, status.pod_ips) = (None, None);
    }
    // Only pods with pod-level resources report them.
    let pod_level = Resources::of_pod(spec);
    status.allocated_resources = pod_level.requests();
    status.resources = pod_level.to_requirements().and(inputs.observed.resources.to_requirements());
    if status.start_time.is_none() {
        status.start_time = inputs.observed.start.map(to_api_time);
    }
    status
}

/// Sets the statuses of all containers: init containers in their order, the others by name, as the kubelet lists them.
fn set_container_statuses(inputs: &StatusInputs<'_>, spec: &PodSpec, ended: bool, status: &mut PodStatus) {
    let init = pod::init_containers(spec);
    // Containers of a pod with init containers wait for those.
    let default_reason = if init.is_empty() { "ContainerCreating" } else { "PodInitializing" };
    let by_name = |mut list: Vec<ContainerStatus>| {
        list.sort_by(|a, b| a.name.cmp(&b.name));
        Some(list).filter(|list| !list.is_empty())
    };
    let status_of = |container: &Container, role, default_reason| {
        container::container_status(inputs, container, role, default_reason, ended)
    };
    if !init.is_empty() {
        status.init_container_statuses =
            Some(init.iter().map(|init| status_of(init, ContainerRole::of_init(init), default_reason)).collect());
    }
    status.container_statuses =
        by_name(spec.containers.iter().map(|main| status_of(main, ContainerRole::Main, default_reason)).collect());
    let ephemeral_statuses = pod::ephemeral_containers(spec)
        .map(|ephemeral| status_of(&ephemeral, ContainerRole::Ephemeral, "ContainerCreating"));
    status.ephemeral_container_statuses = by_name(ephemeral_statuses.collect());
}

/// Removes the statuses of a rejected pod's containers if none has run. kubectl would show them instead of the pod's reason.
fn remove_statuses_if_rejected(status: &mut PodStatus) {
    let mut containers = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    let is_rejected = status.message.as_ref().is_some_and(|message| message.starts_with(desired_state::REJECTED));
    if is_rejected && containers.all(|container| container.container_id.is_none()) {
        (status.init_container_statuses, status.container_statuses) = (None, None);
    }
}

/// Sets the phase, with its reason and message.
fn set_phase(inputs: &StatusInputs<'_>, desired: &DesiredState, alive: bool, status: &mut PodStatus) {
    let Some(spec) = &inputs.pod.spec else { return };
    let previous = inputs.previous.phase.as_deref().and_then(Phase::parse);
    let is_deleted = matches!(desired, DesiredState::Deleted(_) | DesiredState::Gone);
    let phase_found = match desired {
        DesiredState::Failed { .. } => Phase::Failed,
        _ => match previous.filter(|previous| previous.is_terminal()) {
            // An ended pod never starts again.
            Some(previous) => previous,
            // Some of its containers may never have started.
            None if *desired == DesiredState::Finished(Outcome::Failed) && !alive => Phase::Failed,
            None => Phase::of(spec, status, *desired == DesiredState::Run, is_deleted && !alive),
        },
    };
    let phase_found = match phase_found {
        // A deleted pod that ends without having run has failed.
        Phase::Pending | Phase::Running if is_deleted && !alive && inputs.observed.is_torn_down() => Phase::Failed,
        phase_found => phase_found,
    };
    // A pod has not ended while anything of it may run and hold resources.
    if phase_found.is_terminal() && alive && !previous.is_some_and(Phase::is_terminal) {
        status.phase = Some(previous.unwrap_or(Phase::Pending).as_str().to_owned());
        return;
    }
    status.phase = Some(phase_found.as_str().to_owned());
    if let DesiredState::Failed { reason, message, .. } = desired {
        status.reason = Some(reason.clone().into_owned());
        status.message = Some(message.clone());
    } else if !phase_found.is_terminal() {
        // Only a pod that has ended keeps the reason that another writer gave.
        (status.reason, status.message) = (None, None);
    }
}
