//! Connects a Wasm container to the default store of its namespace.
//!
//! Only the node knows whether a container needs the store, because an image can say so. It reports that in a condition
//! of the pod, and a controller then creates the store.

use std::collections::BTreeSet;
use std::time::Duration;

use api::storage::{
    STORE_CLAIM, STORE_NAME as NAME, STORE_STARTED_ANNOTATION, STORE_VOLUME_ANNOTATION, accept_loss_command,
};
use k8s_openapi::api::core::v1::{Container, Pod};
use node_client::events::EventType;
use node_client::pod;
use node_client::pod_conditions::{CRON_TRIGGER, default_store_requested_at};
use runtime_contract::default_store::{Credential, Location, ServerLocation};
use runtime_contract::{Image, STORE_IMAGE, WasmConfig};
use seam::Timestamp;

use super::{StepFailure, StepRunner, step_failure};
use crate::backoff::wait_end;
use crate::spec::default_store;

/// Port of the store's Service.
const PORT: u16 = 7420;

/// Maximum time for which a pod's containers wait for the store to become ready. Then they start, and get errors.
const READY_WAIT: Duration = Duration::from_secs(60);

/// Export of the components that Spin's cron triggers run.
const CRON_EXPORT: &str = "handle-cron-event";

/// Reason of a container that waits for the store.
pub(super) const WAITING: &str = "WaitingForStore";

impl StepRunner {
    /// Completes the backend settings of a Wasm container.
    pub(super) async fn connect_backends(
        &self,
        container: &Container,
        image: &Image,
        config: &mut WasmConfig,
    ) -> Result<(), StepFailure> {
        let settings = &mut config.backends;
        settings.workload = format!("{}.{}", pod::namespace(&self.pod), default_store::workload(&self.pod));
        settings.serves_default_store = container.image.as_deref() == Some(STORE_IMAGE);
        if settings.serves_default_store {
            settings.store_has_run = self.check_store_volume().await?;
        }
        settings.durable_volumes = default_store::durable_volumes(&self.pod, container);

        let has_cron = image.uses_stores && image.exports.iter().any(|export| export == CRON_EXPORT);
        if has_cron || settings.needs_default_store(&config.grants, image.uses_stores) {
            settings.default_store = Some(Location::Server(self.locate_store(has_cron.then_some(CRON_TRIGGER)).await?));
        }
        Ok(())
    }

    /// Keeps the store from starting on the empty volume that its StatefulSet creates after the PVC was deleted.
    /// Returns whether the store has run on its volume before.
    async fn check_store_volume(&self) -> Result<bool, StepFailure> {
        const REASON: &str = "ContainerCreating";
        let mut claims = self.spec().volumes.iter().flatten().filter_map(|it| it.persistent_volume_claim.as_ref());
        if !claims.any(|claim| claim.claim_name == STORE_CLAIM) {
            return Ok(false);
        }

        let (cluster, namespace) = (&self.context.cluster, pod::namespace(&self.pod));
        let read = futures::try_join!(cluster.secret(namespace, NAME), cluster.claim(namespace, STORE_CLAIM));
        let (secret, claim) = read.map_err(|error| step_failure(REASON, error))?;
        let recorded = |name: &str| secret.as_ref().and_then(|it| it.metadata.annotations.as_ref()?.get(name));
        let is_current = |volume: &String| claim.as_ref().is_some_and(|claim| claim.volume == *volume);
        let Some(lost) = recorded(STORE_VOLUME_ANNOTATION).filter(|volume| !is_current(volume)) else {
            return Ok(recorded(STORE_STARTED_ANNOTATION).is_some_and(is_current));
        };

        let message = format!(
            "The default store's data was on PersistentVolume {lost}, but PVC {STORE_CLAIM} now has another volume. Create \
             the PVC again with that volumeName, or run `{}` to continue with the new volume",
            accept_loss_command(namespace, STORE_CLAIM)
        );
        self.record_event(None, EventType::Warning, "FailedMount", &message);
        Err(step_failure(REASON, message))
    }

    async fn locate_store(&self, reason: Option<&str>) -> Result<ServerLocation, StepFailure> {
        let invalid = |error: &dyn std::fmt::Display| step_failure("CreateContainerConfigError", error);
        let (pod, namespace) = (&*self.pod, pod::namespace(&self.pod));
        if pod::is_static(pod) {
            return Err(invalid(&"a static pod cannot use the default store: run it as a DaemonSet"));
        }
        let name = default_store::name(pod).map_err(|error| invalid(&error))?;
        let quota = default_store::quota(pod).map_err(|error| invalid(&error))?;

        let requested_at = self.request_store(pod, reason).await?;
        let key = self.store_key(namespace).await?;
        let (hosts, is_ready) = self.store_hosts(namespace);
        let now = self.context.seam.now();
        if !is_ready && now < wait_end(requested_at, READY_WAIT, now) {
            return Err(step_failure(WAITING, format!("waiting for the default store: pod {NAME}-0 is not ready")));
        }

        let workload =
            default_store::workload_of_revision(pod).map(|name| Box::new(Credential::derive(&key, &name, quota)));
        Ok(ServerLocation { hosts, port: PORT, credential: Credential::derive(&key, &name, quota), workload })
    }

    /// Asks for the store, and returns when the pod first did so.
    async fn request_store(&self, pod: &Pod, reason: Option<&str>) -> Result<Timestamp, StepFailure> {
        if let Some(time) = default_store_requested_at(pod, reason) {
            return Ok(time);
        }
        let owner = default_store::owner(pod);
        let requested = self.context.cluster.request_default_store(pod, &owner, reason, self.context.seam.now()).await;
        requested.map_err(|error| step_failure(WAITING, error))
    }

    async fn store_key(&self, namespace: &str) -> Result<Vec<u8>, StepFailure> {
        let waiting = |why: String| step_failure(WAITING, format!("waiting for the key of the default store: {why}"));
        let secret = self.context.cluster.secret(namespace, NAME).await.map_err(|error| waiting(error.to_string()))?;
        let key = secret.and_then(|secret| Some(secret.data.as_ref()?.get("key")?.0.clone()));
        key.ok_or_else(|| waiting(format!("Secret {NAME} has not been created; if this lasts, see the pod's events")))
    }

    /// Returns the hosts of the store's Service, and whether it has a ready endpoint.
    fn store_hosts(&self, namespace: &str) -> (Vec<String>, bool) {
        let services = self.context.services.of_namespaces(&BTreeSet::from([namespace])).unwrap_or_default();
        let service = services.get(&(namespace.to_owned(), NAME.to_owned()));
        let mut endpoints =
            service.iter().flat_map(|(_, slices)| slices).flat_map(|slice| slice.endpoints.iter().flatten());
        let is_ready = endpoints.any(|endpoint| endpoint.conditions.as_ref().is_some_and(|is| is.ready == Some(true)));

        if self.context.facts.service_endpoints.is_some() {
            // Without root the worker looks this name up in a file.
            return (vec![format!("{NAME}.{namespace}.svc.cluster.local")], is_ready);
        }
        // The address works without DNS. The name works after the Service was created again.
        let address = service.and_then(|(service, _)| service.spec.as_ref()?.cluster_ip.clone());
        (address.into_iter().chain([format!("{NAME}.{namespace}.svc")]).collect(), is_ready)
    }
}
