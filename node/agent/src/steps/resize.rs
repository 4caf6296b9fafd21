//! The steps that give a running container, or a pod as a whole, other resources (KEP-1287).

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use node_client::{pod, quantity};
use runtime_contract::{ContainerId, Limits, RuntimeError};

use super::{StepResult, StepRunner, step_failure};
use crate::resize;
use crate::resources::Resources;
use crate::spec::limits;

impl StepRunner {
    /// Applies the specification's resources to a running container.
    pub(crate) async fn resize(
        self,
        name: String,
        id: ContainerId,
        current: Resources,
        desired: Resources,
    ) -> StepResult {
        let outcome = match self.memory_decrease_refused(&name, &id, &current).await {
            Ok(None) => self.set_limits(&name, &id).await,
            Ok(Some(error_message)) => Err(RuntimeError::Invalid(error_message)),
            Err(error) => Err(error),
        };
        StepResult::Resized(name, desired, outcome.map_err(|error| step_failure("ResizeError", error)))
    }

    /// Changes the limits of the pod's cgroup.
    pub(crate) async fn resize_pod(self, current: Limits, limits: Limits, resources: Resources) -> StepResult {
        let outcome = async {
            // This check only gives the kubelet's message: the runtime checks too. A node without cgroups reports no usage.
            if let Some(limit) = limits.memory.filter(|&limit| current.memory.is_none_or(|old| limit < old))
                && let Ok(usage) = self.context.runtime.usage(&self.id()).await
                && let Some(message) =
                    resize::memory_decrease_error(&[("pod".to_owned(), limit, usage.total.memory_working_set)])
            {
                return Err(RuntimeError::Invalid(message));
            }
            self.context.runtime.update_pod_sandbox(&self.id(), limits).await
        };
        let outcome = outcome.await.map_err(|error| step_failure("ResizeError", error));
        StepResult::ResizedPod(limits, resources, outcome)
    }

    /// Error if the container's new memory limit, or with it the pod's, is below the usage.
    async fn memory_decrease_refused(
        &self,
        name: &str,
        id: &ContainerId,
        current: &Resources,
    ) -> Result<Option<String>, RuntimeError> {
        let spec = self.spec();
        let Some((_, container)) = pod::find_container(spec, name) else { return Ok(None) };
        let old_limit = current.limit("memory").and_then(|limit| quantity::units(&Quantity(limit.to_owned())));
        let Some(limit) =
            limits::of_container(spec, &container).memory.filter(|&limit| old_limit.is_none_or(|old| limit < old))
        else {
            return Ok(None);
        };
        let used = self.context.runtime.usage(&self.id()).await?;
        let container_usage =
            used.containers.iter().find(|container| container.id == *id).map(|container| &container.usage);
        let mut decreases = Vec::new();
        if let Some(pod_limit) = limits::of_pod(spec).memory {
            decreases.push(("pod".to_owned(), pod_limit, used.total.memory_working_set));
        }
        decreases.extend(
            container_usage
                .map(|container_usage| (format!("container {name:?}"), limit, container_usage.memory_working_set)),
        );
        Ok(resize::memory_decrease_error(&decreases))
    }

    async fn set_limits(&self, name: &str, id: &ContainerId) -> Result<(), RuntimeError> {
        let spec = self.spec();
        let Some((_, container)) = pod::find_container(spec, name) else { return Ok(()) };
        let update = self.context.runtime.update_container(id, limits::of_container(spec, &container));
        self.context.metrics.operation("update_container", update).await
    }
}
