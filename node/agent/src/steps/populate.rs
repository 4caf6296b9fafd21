//! Gives the empty volumes of a Docker service the files of its image.

use api::docker_swarm::{NAMESPACE, POPULATED_VOLUMES};
use node_client::pod;
use runtime_contract::{Image, Mount};
use volumes::{MountRequest, VolumeSetup};

use super::{StepFailure, StepRunner, step_failure};

impl StepRunner {
    /// Populates the volumes that the pod's annotation names. It must run before nested mount points are created in them.
    pub(super) async fn populate_volumes(
        &self,
        image: &Image,
        setups: &[VolumeSetup],
        requests: &[MountRequest],
    ) -> Result<(), StepFailure> {
        // Elsewhere, the annotation would let a pod write as root to a volume that it may only read.
        let names = pod::annotation(&self.pod, POPULATED_VOLUMES).filter(|_| pod::namespace(&self.pod) == NAMESPACE);
        let Some(names) = names else { return Ok(()) };

        let volumes = self.context.volumes(&self.pod);
        for request in requests {
            let is_named = names.split(',').any(|name| name == request.volume);
            let Some(setup) = setups.iter().find(|setup| is_named && setup.name == request.volume) else { continue };

            let mount = Mount::new(volumes.root(setup), &request.path, request.read_only);
            let populated = self.context.runtime.populate_volume(&image.id, mount).await;
            populated.map_err(|error| step_failure("CreateContainerError", error))?;
        }
        Ok(())
    }
}
