//! The agent's view of the volumes of the Docker API.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use runtime_contract::ContainerId;
use volume_transfer::DockerVolume;

use super::{Result, SessionError};
use crate::context::Context;

/// A running container of the Docker API.
#[derive(Clone, Debug)]
pub struct DockerContainer {
    /// Its ID in the runtime.
    pub id: ContainerId,
    /// Its name.
    pub name: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Names of its volumes.
    pub volumes: Vec<String>,
    /// Whether a user has paused it.
    pub is_paused: bool,
}

/// The engine that keeps Docker volumes. Its errors are messages for users.
#[async_trait]
pub trait DockerVolumeStore: Debug + Send + Sync {
    /// Lists all volumes, including damaged ones.
    async fn list(&self) -> io::Result<Vec<DockerVolume>>;

    /// Returns the directory with the files of a volume; `None` if there is no such volume.
    async fn directory(&self, name: &str) -> io::Result<Option<PathBuf>>;

    /// Lists the running containers.
    fn containers(&self) -> Vec<DockerContainer>;

    /// Describes all containers for the node's endpoint, without anything that may hold a secret.
    fn container_summaries(&self) -> Vec<serde_json::Value>;

    /// Creates a directory for the new files of a volume, on the file system of the volumes.
    async fn stage(&self, name: &str) -> io::Result<PathBuf>;

    /// Creates volumes if necessary, and exchanges the directory of each with the one beside it. After an error, none is
    /// exchanged. Without `overwrite`, the volumes must be empty.
    async fn install(&self, volumes: &[(DockerVolume, PathBuf)], overwrite: bool) -> io::Result<()>;
}

/// A handle to the engine, which starts after the agent.
#[derive(Clone, Debug, Default)]
pub struct DockerVolumes(Arc<OnceLock<Box<dyn DockerVolumeStore>>>);

impl DockerVolumes {
    /// Provides the engine. Only the first call has an effect.
    pub fn connect(&self, store: impl DockerVolumeStore + 'static) {
        self.0.get_or_init(|| Box::new(store));
    }

    /// Returns the engine once it has started.
    pub fn engine(&self) -> Option<&dyn DockerVolumeStore> {
        self.0.get().map(|store| &**store)
    }
}

/// Returns the engine of a node.
pub(super) fn store(context: &Context) -> Result<&dyn DockerVolumeStore> {
    let refused = |why: &str| SessionError::Refused(format!("node {} {why}", context.node_name));
    let handle = context.transfers.docker.as_ref().ok_or_else(|| refused("does not serve the Docker API"))?;
    handle.engine().ok_or_else(|| refused("is still starting: try again"))
}

/// Lists the running containers of the engine, if there is one.
pub(super) fn containers(context: &Context) -> Vec<DockerContainer> {
    store(context).map(DockerVolumeStore::containers).unwrap_or_default()
}
