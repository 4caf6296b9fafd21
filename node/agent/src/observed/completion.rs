//! The outcome of a pod whose containers have completed.

use k8s_openapi::api::core::v1::{Container, PodSpec};
use node_client::pod::{self, ContainerRole};
use runtime_contract::Exit;

use super::ObservedPod;

/// Outcome of a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// Every container exited with code 0.
    Succeeded,
    /// At least one container exited with another code.
    Failed,
}

/// Outcome by the final exits of init containers and main containers, and the time of the deciding exit in nanoseconds.
pub(crate) fn completion(spec: &PodSpec, observed: &ObservedPod) -> Option<(Outcome, i64)> {
    let final_exit = |container: &Container, role| {
        let state = observed.containers.get(&container.name).filter(|state| !state.replaced)?;
        state.exit().filter(|exit| !pod::should_restart(spec, role, container, exit.code))
    };
    let init = pod::init_containers(spec).iter();
    let mut init_exits = init.filter_map(|init| final_exit(init, ContainerRole::of_init(init)));
    if let Some(failed) = init_exits.find(|exit| exit.code != 0) {
        return Some((Outcome::Failed, failed.finished_at));
    }

    let exits: Vec<&Exit> =
        spec.containers.iter().map(|main| final_exit(main, ContainerRole::Main)).collect::<Option<_>>()?;
    let outcome = if exits.iter().all(|exit| exit.code == 0) { Outcome::Succeeded } else { Outcome::Failed };
    Some((outcome, exits.iter().map(|exit| exit.finished_at).max()?))
}
