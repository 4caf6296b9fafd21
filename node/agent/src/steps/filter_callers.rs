//! Tells the worker of an HTTP filter how to recognize the Ingress proxy.

use node_client::events::EventType;
use node_client::pod;
use runtime_contract::{FilterCallers, Image};

use super::{StepFailure, StepRunner, step_failure};

impl StepRunner {
    /// Returns the permitted callers of a container whose component is composed of these images. `None` if it is no
    /// filter, or if the control plane is of a release without the key.
    pub(super) async fn filter_callers(
        &self,
        image: &Image,
        dependencies: &[Image],
    ) -> Result<Option<FilterCallers>, StepFailure> {
        if !dependencies.iter().chain([image]).any(Image::imports_next_handler) {
            return Ok(None);
        }

        let context = &self.context;
        let key = context.filter_key.refresh(&context.seam, &*context.cluster).await.map_err(|error| {
            let message = format!("an HTTP filter cannot start without the key of the Ingress proxy: {error}");
            step_failure("CreateContainerConfigError", message)
        })?;
        if key.is_none_or(|key| key.has_older_nodes) {
            let message = "The HTTP filter accepts unauthenticated callers, because a machine of the cluster runs release \
                           0.2.0. Restart the pod after all are upgraded";
            self.record_event(None, EventType::Warning, "UnauthenticatedFilter", message);
        }
        Ok(key.map(|key| FilterCallers {
            public_key: key.public_key,
            namespace: pod::namespace(&self.pod).to_owned(),
            accepts_version_1: key.has_older_nodes,
        }))
    }
}
