//! The steps that prepare and remove a pod's volumes.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{ImageVolumeSource, PodSpec, Volume};
use node_client::cluster::ClusterError;
use node_client::events::EventType;
use node_client::pod;
use seam::{Moment, blocking};
use volumes::claim::PodClaim;
use volumes::external::{ExternalVolume, Provider};
use volumes::metrics::VolumePlugin;
use volumes::payload::Payload;
use volumes::source::{self, Projection, VolumeSource};
use volumes::{FAILED_MOUNT, VolumeError, VolumeSetup, csi};

use super::external_volumes::{ReleaseError, list_volume, release_external};
use super::{StepResult, StepRunner};
use crate::pod_logs;
use crate::spec::payload::payload;
use crate::spec::{FetchedObjects, fields, limits, references};

impl StepRunner {
    /// Creates the volumes, or refreshes their contents.
    pub(crate) async fn prepare_volumes(self) -> StepResult {
        let started = self.context.seam.moment();
        let outcome = match self.volume_setups(started).await {
            Ok(setups) => {
                let volumes = self.context.volumes(&self.pod);
                let stamp = self.context.seam.now().as_nanosecond().to_string();
                let (context, uid) = (Arc::clone(&self.context), pod::uid(&self.pod).to_owned());
                let prepare = move |setup: &VolumeSetup| {
                    let prepared = volumes.prepare(std::slice::from_ref(setup), &stamp);
                    context.metrics.volumes.mount_ended(&uid, &setup.name, started, prepared.is_ok());
                    prepared.inspect(|()| list_volume(&context, &uid, &volumes, setup, false))
                };
                blocking(move || setups.iter().try_for_each(prepare)).await
            }
            Err(error) => Err(error),
        };
        let Err(error) = outcome else { return StepResult::Volumes(Ok(()), None) };

        let failure = Err((error.reason().to_owned(), error.to_string()));
        // The pull of an image has recorded its own events.
        if let VolumeError::Image { reference, .. } = error {
            return StepResult::Volumes(failure, Some(reference));
        }
        self.record_event(None, EventType::Warning, FAILED_MOUNT, error.to_string());
        StepResult::Volumes(failure, None)
    }

    /// The pod's volumes with all fetched contents. A failure counts as that of a mount which began at `started`.
    async fn volume_setups(&self, started: Moment) -> Result<Vec<VolumeSetup>, VolumeError> {
        let (spec, uid, metrics) = (self.spec(), pod::uid(&self.pod), &self.context.metrics.volumes);
        spec.volumes.iter().flatten().for_each(|volume| self.count_volume(volume));

        let fetch_failed = |error: ClusterError| VolumeError::refused("", error.to_string());
        let objects = self.context.fetch(&self.pod, &references::of_volumes(spec)).await;
        let mut objects = objects.inspect_err(|_| metrics.fetch_failed(uid, started)).map_err(fetch_failed)?;
        if super::certificates::sources(spec).next().is_some() {
            // Boxed: few pods need it.
            objects.pem_files =
                Box::pin(self.fetch_pem_files()).await.inspect_err(|_| metrics.fetch_failed(uid, started))?;
        }

        if PodClaim::all(&self.pod).next().is_some() {
            Box::pin(self.admit_claims()).await?;
        }

        let mut setups = Vec::new();
        for volume in spec.volumes.iter().flatten() {
            let count_failure = |_: &VolumeError| metrics.mount_ended(uid, &volume.name, started, false);
            let source = self.volume_source(volume, spec).await.inspect_err(count_failure)?;
            let mut files = Payload::new();
            if let VolumeSource::Files { parts, mode, .. } = &source {
                self.fetch_tokens(parts, &mut objects).await.map_err(fetch_failed).inspect_err(count_failure)?;
                let fields =
                    fields::FieldContext { pod: &self.pod, node: &self.context.facts, addresses: &self.addresses };
                files = payload(&volume.name, parts, *mode, &fields, &objects).inspect_err(count_failure)?;
            } else if matches!(source, VolumeSource::Persistent(_) | VolumeSource::External(_)) {
                // The type of a claim's volume is known only now.
                self.count_volume(volume);
            }

            let mut setup = VolumeSetup { name: volume.name.clone(), source, payload: files };
            // Later checks precede each container's start, so that a lost or hung disk does not stop the refresh of tokens.
            if matches!(setup.source, VolumeSource::Persistent(_) | VolumeSource::External(_))
                && !self.context.volumes(&self.pod).is_prepared(&setup.name)
            {
                Box::pin(self.open_persistent_volume(&mut setup)).await.inspect_err(count_failure)?;
            }
            if let VolumeSource::External(ExternalVolume { provider: Provider::Csi(volume), .. }) = &setup.source {
                csi::maintain(&self.context.storage, &self.pod, volume);
            }
            setups.push(setup);
        }
        Ok(setups)
    }

    /// Counts a volume as needed, if its type is known.
    fn count_volume(&self, volume: &Volume) {
        let uid = pod::uid(&self.pod);
        if let Some(plugin) = VolumePlugin::of(volume, self.context.volume_sources.get(uid, &volume.name).as_ref()) {
            self.context.metrics.volumes.needed(uid, &volume.name, plugin);
        }
    }

    async fn fetch_tokens(&self, parts: &[Projection], objects: &mut FetchedObjects) -> Result<(), ClusterError> {
        for part in parts {
            if let Projection::Token { audience, seconds, .. } = part {
                let token = self.context.tokens.get(&self.context, &self.pod, audience, *seconds).await?;
                objects.tokens.insert(audience.clone(), token);
            }
        }
        Ok(())
    }

    /// The pod's volumes without their contents.
    pub(super) async fn volume_setups_without_files(&self) -> Result<Vec<VolumeSetup>, VolumeError> {
        let spec = self.spec();
        let mut setups = Vec::new();
        for volume in spec.volumes.iter().flatten() {
            let source = self.volume_source(volume, spec).await?;
            setups.push(VolumeSetup { name: volume.name.clone(), source, payload: Payload::new() });
        }
        Ok(setups)
    }

    pub(super) async fn remove_volumes(&self, logs_too: bool) -> Result<(), String> {
        self.context.object_watches.unsubscribe(pod::uid(&self.pod));
        self.context.certificates.forget(pod::uid(&self.pod));
        let volumes = self.context.volumes(&self.pod);
        let started = self.context.seam.moment();
        let holds_claims = volumes.holds_claims();
        let removed = async {
            Box::pin(release_external(&self.context, pod::uid(&self.pod))).await?;
            Ok::<_, ReleaseError>(
                blocking(move || if logs_too { pod_logs::remove_with_pod(&volumes) } else { volumes.remove() }).await?,
            )
        }
        .await;
        self.context.metrics.volumes.unmount_ended(pod::uid(&self.pod), started, removed.is_ok());
        if holds_claims {
            self.context.released_claims.send_replace(());
        }
        removed.map_err(|error| format!("remove volumes: {error}"))
    }

    /// Source of a volume; for a claim, the source of its PersistentVolume.
    ///
    /// # Errors
    /// If the node has no such volumes, or the claim is not bound yet, in the kubelet's words.
    async fn volume_source(&self, volume: &Volume, spec: &PodSpec) -> Result<VolumeSource, VolumeError> {
        let uid = pod::uid(&self.pod);
        if let Some(source) = self.context.volume_sources.get(uid, &volume.name) {
            return Ok(source);
        }
        let remember = |source: VolumeSource| {
            self.context.volume_sources.insert(uid, &volume.name, source.clone());
            source
        };

        if let Some(claim) = PodClaim::of(&self.pod, volume) {
            return self.claim_source(&self.bound_claim(claim).await?).map(remember);
        }
        if let Some(image) = &volume.image {
            return self.image_source(volume, image).await;
        }
        match ExternalVolume::inline(&self.context.storage, &self.pod, volume) {
            Some(inline) => Ok(remember(VolumeSource::External(inline))),
            None => {
                self.redirect_host_path(&volume.name, source::parse(volume, spec, limits::of_pod(spec).memory)?).await
            }
        }
    }

    /// Files of an image, which is pulled only when the volume is created.
    async fn image_source(&self, volume: &Volume, image: &ImageVolumeSource) -> Result<VolumeSource, VolumeError> {
        if self.context.volumes(&self.pod).has_files(&volume.name) {
            return Ok(VolumeSource::Image(None));
        }
        let reference = image.reference.as_deref().unwrap_or_default();
        let policy = image.pull_policy.as_deref().unwrap_or("IfNotPresent");
        let pulled = self.ensure_image(None, reference, policy, None).await;
        let pulled = pulled.map_err(|(reason, message)| VolumeError::Image {
            reference: reference.to_owned(),
            reason,
            message,
        })?;
        let files = self.context.runtime.image_files(&pulled.id).await;
        files
            .map(|files| VolumeSource::Image(Some(files)))
            .map_err(|why| VolumeError::refused(&volume.name, why.to_string()))
    }
}
