//! Pods and containers of the node, found by id or by a unique prefix.

use std::collections::HashMap;

use runtime_contract::{ContainerDetails, Runtime, Sandbox, SandboxId, SandboxOwner};
use tonic::Status;

use super::error::to_status;
use crate::field_errors::invalid;

/// Snapshot of all pods and containers.
#[derive(Debug)]
pub(super) struct Inventory {
    pub(super) pods: Vec<Sandbox>,
    containers: Vec<ContainerDetails>,
}

/// A container and its pod.
#[derive(Clone, Copy, Debug)]
pub(super) struct PodContainer<'a> {
    pub(super) pod: &'a Sandbox,
    pub(super) details: &'a ContainerDetails,
}

impl Inventory {
    pub(super) async fn load(runtime: &dyn Runtime) -> Result<Self, Status> {
        // In this order, so that a container whose pod was just removed is left out.
        let containers = runtime.inspect_containers().await.map_err(to_status)?;
        let pods = runtime.list_pod_sandboxes().await.map_err(to_status)?;
        Ok(Self { pods, containers })
    }

    pub(super) fn containers<'a>(&'a self) -> impl Iterator<Item = PodContainer<'a>> {
        let pods: HashMap<&SandboxId, &Sandbox> = self.pods.iter().map(|pod| (&pod.config.id, pod)).collect();
        let with_pod = move |details: &'a ContainerDetails| {
            let pod = pods.get(&details.container.sandbox).copied()?;
            Some(PodContainer { pod, details })
        };
        self.containers.iter().filter_map(with_pod)
    }

    pub(super) fn containers_of(&self, pod: &SandboxId) -> impl Iterator<Item = PodContainer<'_>> {
        self.containers().filter(|container| container.pod.config.id == *pod)
    }

    pub(super) fn pod(&self, prefix: &str) -> Result<&Sandbox, Status> {
        find_by_id("pod_sandbox_id", prefix, self.pods.iter(), |pod| &pod.config.id.0)
    }

    pub(super) fn container(&self, prefix: &str) -> Result<PodContainer<'_>, Status> {
        find_by_id("container_id", prefix, self.containers(), |container| &container.details.container.id.0)
    }
}

/// Finds the only entry whose id is `prefix`, or begins with it.
pub(super) fn find_by_id<T>(
    field: &str,
    prefix: &str,
    items: impl Iterator<Item = T>,
    id: impl Fn(&T) -> &str,
) -> Result<T, Status> {
    if prefix.is_empty() {
        return Err(invalid(field, "it is missing"));
    }
    let mut matching = Vec::new();
    for item in items {
        if id(&item) == prefix {
            return Ok(item);
        }
        if id(&item).starts_with(prefix) {
            matching.push(item);
        }
    }
    match (matching.pop(), matching.is_empty()) {
        (Some(only), true) => Ok(only),
        (Some(_), false) => Err(invalid(field, format!("{prefix} matches several ids: use a longer prefix"))),
        (None, _) => Err(Status::not_found(format!("{field}: there is no {prefix}"))),
    }
}

/// Returns the pod of a CRI client, and refuses the agent's: it would revert the change, or miss it.
pub(super) fn require_client_pod(pod: &Sandbox) -> Result<&runtime_contract::ClientPod, Status> {
    match &pod.config.owner {
        SandboxOwner::Client(client) if client.is_docker => Err(Status::failed_precondition(format!(
            "{} is a Docker container: change it with `docker`",
            pod.config.name
        ))),
        SandboxOwner::Client(client) => Ok(client),
        SandboxOwner::Agent => {
            let namespace = &pod.config.namespace;
            let name = &pod.config.name;
            let remedy = format!("change it there, as with `kubectl delete pod --namespace {namespace} {name}`");
            Err(Status::failed_precondition(format!(
                "pod {namespace}/{name} is managed by the Kubernetes API: {remedy}"
            )))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_prefix_has_to_be_unique() {
        let check = |prefix: &str| {
            let found = find_by_id("container_id", prefix, ["abc", "abcd", "b"].into_iter(), |id| id);
            found.map_err(|error| (error.code(), error.message().to_owned()))
        };
        assert_eq!(check("abc"), Ok("abc"));
        assert_eq!(check("abcd"), Ok("abcd"));
        assert_eq!(check("b"), Ok("b"));
        let expected_error = |code, message: &str| Err((code, message.to_owned()));
        let ambiguous = "container_id: ab matches several ids: use a longer prefix";
        assert_eq!(check("ab"), expected_error(tonic::Code::InvalidArgument, ambiguous));
        assert_eq!(check("x"), expected_error(tonic::Code::NotFound, "container_id: there is no x"));
        assert_eq!(check(""), expected_error(tonic::Code::InvalidArgument, "container_id: it is missing"));
    }
}
