//! The check of a pod's PersistentVolumes, which precedes the start of every container that mounts them.

use std::sync::Arc;

use api::storage::{UseRecord, Volume, use_annotation};
use node_client::cluster::ClusterError;
use node_client::events::EventType;
use node_client::pod;
use seam::blocking;
use serde_json::json;
use volumes::backing::Backing;
use volumes::source::VolumeSource;
use volumes::{VolumeError, VolumeSetup};

use super::StepRunner;
use super::external_volumes::list_volume;

/// Maximum number of immediate attempts to record the use of a volume that others change at the same time.
const RECORD_ATTEMPTS_MAX: usize = 4;

impl StepRunner {
    /// Checks that a PersistentVolume has its data, records its use, and mounts it if necessary. Other volumes are left
    /// alone. Storage that is as recorded needs no API request.
    pub(super) async fn open_persistent_volume(&self, setup: &mut VolumeSetup) -> Result<(), VolumeError> {
        let volume = match &mut setup.source {
            VolumeSource::Persistent(volume) => volume,
            VolumeSource::External(volume) => return Box::pin(self.open_external_volume(&setup.name, volume)).await,
            _ => return Ok(()),
        };
        let (volumes, uid) = (self.context.volumes(&self.pod), pod::uid(&self.pod));

        let backing = volume.backing.clone();
        let found = blocking(move || backing.inspect().map_err(backing.failed("inspect"))).await?;
        let recorded = volume.backing.record.as_ref().and_then(UseRecord::current);
        let has_changed = found.as_ref().is_none_or(|found| recorded != Some(found.identity.as_str()));
        let is_prepared = volumes.is_prepared(&setup.name);
        let is_replacement = has_changed && is_prepared && recorded.is_some();
        if has_changed {
            *volume.backing = self.record_use(&volume.name, is_prepared).await?;
        }

        if !is_prepared && volume.backing.enforced_size.is_some() {
            self.grow_volume(&volume.backing).await;
        }

        let (backing, dir) = (volume.backing.clone(), volumes.mount_dir(&setup.name));
        let mounted =
            blocking(move || backing.mount(&dir).map_err(backing.failed("mount, with its mountOptions,"))).await;
        // The next attempt must see corrected options.
        volume.path = mounted.inspect_err(|_| self.context.volume_sources.remove(uid, &setup.name))?;
        if is_replacement {
            let (volumes, volume) = (volumes.clone(), volume.clone());
            blocking(move || volumes.prepare_replacement(&volume)).await?;
        }
        self.context.volume_sources.insert(uid, &setup.name, setup.source.clone());

        let (context, uid, setup) = (Arc::clone(&self.context), uid.to_owned(), setup.clone());
        blocking(move || {
            list_volume(&context, &uid, &volumes, &setup, true);
            Ok(())
        })
        .await
    }

    /// Grows a volume whose size is enforced, if its claim waits for that. After a failure, the pod uses the old size.
    async fn grow_volume(&self, backing: &Backing) {
        let cluster = &self.context.cluster;
        let grown = async {
            let api_failed = |cause| VolumeError::Record { volume: backing.name.clone(), cause };
            let Some(volume) = cluster.volume(&backing.name).await.map_err(api_failed)? else { return Ok(()) };
            let Some(reference) = &volume.claim else { return Ok(()) };
            let claim = cluster.claim(&reference.namespace, &reference.name).await.map_err(api_failed)?;
            if claim.is_none_or(|claim| claim.capacity >= Some(volume.size)) {
                return Ok(());
            }

            let current = Backing::of(&volume, &self.context.facts.name)?;
            if blocking(move || current.grow().map_err(current.failed("grow the image in"))).await? {
                cluster
                    .finish_expansion(&reference.namespace, &reference.name, volume.size)
                    .await
                    .map_err(api_failed)?;
            }
            Ok::<_, VolumeError>(())
        };
        if let Err(error) = grown.await {
            self.record_event(None, EventType::Warning, "FileSystemResizeFailed", error.to_string());
        }
    }

    /// Opens the storage of a volume by its current record in the API, and updates that record.
    async fn record_use(&self, name: &str, is_used_by_pod: bool) -> Result<Backing, VolumeError> {
        let failed = |cause| VolumeError::Record { volume: name.to_owned(), cause };
        for _ in 0..RECORD_ATTEMPTS_MAX {
            let volume = self.context.cluster.volume(name).await.map_err(failed)?;
            let volume = volume.ok_or_else(|| VolumeError::refused(name, "the PersistentVolume has been deleted"))?;
            let mut backing = Backing::for_pod(&volume, &self.context.facts.name)?;
            // A pod that release 0.1 started has used its volume without a record.
            backing.record.take_if(|record| is_used_by_pod && *record == UseRecord::Never);

            let (opened, root) = (backing.clone(), self.context.storage.volume_root.clone());
            let record = blocking(move || opened.open(&root)).await?;
            match self.write_use_record(&volume, &record).await {
                Ok(()) => {}
                Err(error) if error.has_code(409) => continue,
                Err(error) => return Err(failed(error)),
            }
            backing.record = Some(record);
            return Ok(backing);
        }
        Err(VolumeError::refused(name, "the PersistentVolume changed while its use was being recorded"))
    }

    async fn write_use_record(&self, volume: &Volume, record: &UseRecord) -> Result<(), ClusterError> {
        let node = &self.context.facts.name;
        let stored = volume.uses.get(node);
        if stored == Some(record) {
            return Ok(());
        }

        let metadata = json!({"annotations": {use_annotation(node): record.to_string()}});
        self.context.cluster.patch_volume(volume, metadata).await?;
        if stored.and_then(UseRecord::current).is_some() {
            let message =
                format!("The files of volume {} have been replaced, and are taken for a restored copy", volume.name);
            self.record_event(None, EventType::Warning, "VolumeRestored", message);
        }
        Ok(())
    }
}
