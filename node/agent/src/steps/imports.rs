//! Image volumes whose components satisfy the imports of a Wasm container.
//!
//! They are volumes so that pull secrets, pull policies, admission and garbage collection treat them as other images.

use runtime_contract::Image;

use super::{StepFailure, StepRunner, step_failure};

/// Names of such volumes, separated by commas: `wasm.bireme.dev/imports.<container>`.
const IMPORTS: &str = "wasm.bireme.dev/imports.";

impl StepRunner {
    /// Returns the images with which a container's component is composed, in the annotation's order.
    pub(super) async fn imported_images(&self, container: &str) -> Result<Vec<Image>, StepFailure> {
        let key = format!("{IMPORTS}{container}");
        let Some(names) = self.pod.metadata.annotations.as_ref().and_then(|annotations| annotations.get(&key)) else {
            return Ok(Vec::new());
        };

        let (spec, mut images) = (self.spec(), Vec::new());
        for name in names.split(',').map(str::trim).filter(|name| !name.is_empty()) {
            let volume = spec.volumes.iter().flatten().find(|volume| volume.name == name);
            let Some(reference) = volume.and_then(|volume| volume.image.as_ref()?.reference.as_deref()) else {
                let message = format!("annotation {key}: the pod has no image volume {name:?}: add it to spec.volumes");
                return Err(step_failure("CreateContainerConfigError", message));
            };
            // The volume's own pull policy was applied when it was created.
            images.push(self.ensure_image(None, reference, "IfNotPresent", None).await?);
        }
        Ok(images)
    }
}
