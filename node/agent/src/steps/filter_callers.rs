//! Tells the worker of an HTTP filter how to recognize the Ingress proxy.

use node_client::pod;
use runtime_contract::{FilterCallers, Image};

use super::{StepFailure, StepRunner, step_failure};

impl StepRunner {
    /// Returns the permitted callers of a container whose component is composed of these images. `None` if it is no
    /// filter.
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
        let namespace = pod::namespace(&self.pod).to_owned();
        Ok(Some(FilterCallers { public_key: key.current.public_key, namespace }))
    }
}
