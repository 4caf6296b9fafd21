//! Volumes that the engine shares with the services of swarm mode.

use std::path::PathBuf;
use std::sync::Arc;

use super::{VolumeRecord, is_empty};
use crate::engine::Engine;
use crate::error::{Error, Result, blocking};
use crate::spec;

/// A volume of the engine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EngineVolume {
    /// The directory with its files.
    pub path: PathBuf,
    /// Whether it has no files.
    pub is_empty: bool,
}

/// Access to the volumes of the engine, for the orchestrator and for backups.
#[derive(Debug)]
pub struct EngineVolumes(pub(crate) Arc<Engine>);

impl EngineVolumes {
    /// Returns the volume with this name, if there is one.
    ///
    /// # Errors
    /// The volume is lost or damaged.
    pub async fn find(&self, name: &str) -> Result<Option<EngineVolume>> {
        // Services accept names that no volume of the engine can have.
        if spec::check_name("volume", name).is_err() {
            return Ok(None);
        }

        let _volumes = self.0.volume_lock.lock().await;
        let (engine, name) = (Arc::clone(&self.0), name.to_owned());
        blocking(move || {
            let Some(volume) = engine.find_volume(&name)? else { return Ok(None) };
            if let Some(file_system) = volume.file_system() {
                return Err(Error::unsupported(format!(
                    "volumes of type {} for services, such as {name}",
                    file_system.kind
                )));
            }
            let path = engine.intact_volume_source(&volume)?;
            let is_empty = is_empty(&path).map_err(Error::system(format!("read volume {name}")))?;
            Ok(Some(EngineVolume { path, is_empty }))
        })
        .await
    }

    /// Records whether services may use a volume. The engine does not remove a shared one.
    ///
    /// # Errors
    /// The volume has been removed, or its record cannot be written.
    pub async fn set_shared(&self, name: &str, is_shared: bool) -> Result<()> {
        let _volumes = self.0.volume_lock.lock().await;
        let (engine, name) = (Arc::clone(&self.0), name.to_owned());
        blocking(move || {
            let volume = engine.volume(&name)?;
            let record = VolumeRecord { is_shared, ..VolumeRecord::clone(&volume) };
            // A release is not written, because the removal that follows must work on a full disk too.
            if is_shared && !volume.is_shared {
                engine.volume_files.save(&name, &record)?;
            }
            engine.objects().volumes.insert(name, Arc::new(record));
            Ok(())
        })
        .await
    }
}

impl Engine {
    /// Refuses the name of a new volume if services keep their data under it.
    pub(crate) async fn check_volume_name_is_free(&self, name: &str) -> Result<()> {
        match &self.config.orchestrator {
            Some(swarm) if swarm.is_active() && self.volume(name).is_err() => {
                swarm.check_volume_name_is_free(name).await
            }
            _ => Ok(()),
        }
    }

    /// Takes a volume back from the services. Those of other managers may use it even if this engine has left the swarm.
    pub(super) async fn release_volume(self: &Arc<Self>, name: &str) -> Result<()> {
        match &self.config.orchestrator {
            Some(swarm) if self.volume(name)?.is_shared => {
                swarm.release_volume(name, &EngineVolumes(Arc::clone(self))).await
            }
            _ => Ok(()),
        }
    }
}
