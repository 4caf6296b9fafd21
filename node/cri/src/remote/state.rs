//! Known pods of the runtime.

use std::collections::BTreeMap;

use runtime_contract::{
    Container, ContainerId, ContainerState, LinuxUser, LogLimits, Result, RuntimeError, Sandbox, SandboxConfig,
    SandboxId,
};

/// A pod.
#[derive(Clone, Debug)]
pub(super) struct Pod {
    /// The runtime's id of the sandbox.
    pub(super) sandbox_id: String,
    pub(super) config: SandboxConfig,
    pub(super) created_at: i64,
    pub(super) ready: bool,
    /// Set while the pod is stopped, so that its end is no loss.
    pub(super) stopping: bool,
    /// The process that holds its namespaces.
    pub(super) pid: u32,
    pub(super) containers: BTreeMap<ContainerId, TrackedContainer>,
}

/// A container.
#[derive(Clone, Debug)]
pub(super) struct TrackedContainer {
    pub(super) container: Container,
    pub(super) log: LogLimits,
}

/// Returns a container's id with the name of its runtime, as in the API.
pub(super) fn to_container_id(runtime: &str, cri_id: &str) -> ContainerId {
    ContainerId(format!("{runtime}://{cri_id}").into())
}

/// Returns the runtime's id of a container.
pub(super) fn cri_id(id: &ContainerId) -> String {
    id.0.rsplit_once("://").map_or(&*id.0, |(_, runtime_id)| runtime_id).to_owned()
}

/// Known pods and containers.
#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) pods: BTreeMap<SandboxId, Pod>,
    /// Our pods with unreadable annotations, and the reason.
    pub(super) unreadable: BTreeMap<SandboxId, String>,
}

impl State {
    pub(super) fn list_sandboxes(&self) -> Vec<Sandbox> {
        let to_sandbox = |pod: &Pod| Sandbox {
            config: pod.config.clone(),
            ready: pod.ready,
            created_at: pod.created_at,
            shim: pod.pid,
        };
        self.pods.values().map(to_sandbox).collect()
    }

    pub(super) fn list_containers(&self) -> Vec<Container> {
        self.pods.values().flat_map(|pod| pod.containers.values()).map(|tracked| tracked.container.clone()).collect()
    }

    /// Returns a pod whose sandbox is ready.
    pub(super) fn ready(&self, id: &SandboxId) -> Result<&Pod> {
        let pod = self.pods.get(id).filter(|pod| pod.ready && !pod.stopping);
        pod.ok_or_else(|| RuntimeError::NotFound(format!("sandbox of pod {}", id.0)))
    }

    pub(super) fn container(&self, id: &ContainerId) -> Result<&TrackedContainer> {
        let tracked = self.pods.values().find_map(|pod| pod.containers.get(id));
        tracked.ok_or_else(|| RuntimeError::NotFound(format!("container {}", id.0)))
    }

    /// Updates a container's state. Returns it if this shows that it has exited.
    pub(super) fn update_container(
        &mut self,
        id: &ContainerId,
        state: ContainerState,
        user: Option<LinuxUser>,
    ) -> Option<Container> {
        let tracked = self.pods.values_mut().find_map(|pod| pod.containers.get_mut(id))?;
        let container = &mut tracked.container;
        // Responses can arrive out of order, so an exited container stays exited.
        if matches!(container.state, ContainerState::Exited(_)) {
            return None;
        }
        container.user = user.or(container.user.take());
        container.state = state;
        matches!(container.state, ContainerState::Exited(_)).then(|| container.clone())
    }
}
