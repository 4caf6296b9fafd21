//! Gives the agent access to Docker volumes for backups and restores, and to the list of containers.

use std::io;
use std::path::PathBuf;

use async_trait::async_trait;
use docker::{EngineVolumes, VolumeReplacement, VolumeSummary, VolumeUser};
use volume_transfer::DockerVolume;
use volumes::transfers::{DockerContainer, DockerVolumeStore};

/// The volumes of this node's engine.
#[derive(Debug)]
pub(crate) struct EngineVolumeStore(pub(crate) EngineVolumes);

#[async_trait]
impl DockerVolumeStore for EngineVolumeStore {
    async fn list(&self) -> io::Result<Vec<DockerVolume>> {
        let convert = |VolumeSummary { name, labels, is_external, containers }| DockerVolume {
            name,
            labels,
            is_external,
            containers,
        };
        Ok(self.0.list().await.map_err(io::Error::other)?.into_iter().map(convert).collect())
    }

    async fn directory(&self, name: &str) -> io::Result<Option<PathBuf>> {
        Ok(self.0.find(name).await.map_err(io::Error::other)?.map(|volume| volume.path))
    }

    fn containers(&self) -> Vec<DockerContainer> {
        let convert = |VolumeUser { id, name, labels, volumes, is_paused }| DockerContainer {
            id,
            name,
            labels,
            volumes,
            is_paused,
        };
        self.0.running_containers().into_iter().map(convert).collect()
    }

    fn container_summaries(&self) -> Vec<serde_json::Value> {
        self.0.container_summaries()
    }

    async fn stage(&self, name: &str) -> io::Result<PathBuf> {
        self.0.stage_restore(name).await.map_err(io::Error::other)
    }

    async fn install(&self, volumes: &[(DockerVolume, PathBuf)], overwrite: bool) -> io::Result<()> {
        let convert = |(volume, copy): &(DockerVolume, PathBuf)| VolumeReplacement {
            name: volume.name.clone(),
            labels: volume.labels.clone(),
            copy: copy.clone(),
        };
        self.0.finish_restore(volumes.iter().map(convert).collect(), overwrite).await.map_err(io::Error::other)
    }
}
