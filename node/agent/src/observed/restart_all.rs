//! The exit that restarts all containers of a pod (`RestartAllContainers`, KEP-5532).

use k8s_openapi::api::core::v1::{Container, PodSpec};
use node_client::pod;

use super::ObservedPod;
use super::completion::completion;

/// The container whose exit triggers the restart, if there is one. An exit that the agent has caused does not count: that
/// of a replaced container, or of a sidecar after the pod has completed.
pub(crate) fn trigger<'a>(spec: &'a PodSpec, observed: &ObservedPod) -> Option<&'a Container> {
    pod::init_containers(spec).iter().chain(&spec.containers).find(|container| {
        let state = observed.containers.get(&container.name).filter(|state| !state.replaced);
        state.and_then(|state| state.exit()).is_some_and(|exit| {
            pod::should_restart_all(container, exit.code)
                && completion(spec, observed).is_none_or(|(_, completed)| exit.finished_at <= completed)
        })
    })
}
