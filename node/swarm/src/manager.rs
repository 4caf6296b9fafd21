//! The orchestrator of a Docker engine, which hands each request to the module of its kind.

mod data_files;
mod images;
mod logs;
mod membership;
mod networks;
mod nodes;
mod services;
mod volumes;

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use docker::error::{Error, Result};
use docker::model::decode;
use docker::orchestrator::{EngineVolumes, ImageResolver, LogSelection, Orchestrator, SwarmKind, TaskLine, Update};
use futures::stream::BoxStream;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use crate::client::Client;
use crate::describe;
use crate::names::KIND;

/// Configuration of a [`Swarm`].
#[derive(Clone, Debug, Default)]
pub struct SwarmConfig {
    /// Name of the engine's node.
    pub node_name: String,
    /// A kubeconfig that may manage workloads, namespaces and nodes. It is read for each request, so it may be renewed.
    pub kubeconfig: PathBuf,
    /// A file that exists while the engine is in swarm mode.
    pub marker: PathBuf,
    /// The engine's socket, which tasks get when they ask for Docker's.
    pub socket: PathBuf,
    /// The cluster's DNS servers.
    pub dns_servers: Vec<IpAddr>,
    /// Domain of the cluster's names.
    pub domain: String,
    /// The sysctls that every node allows.
    pub safe_sysctls: &'static [&'static str],
}

/// Swarm mode on a cluster. It opens no connection before its first request.
pub struct Swarm {
    config: SwarmConfig,
    is_active: AtomicBool,
    /// The client, with the kubeconfig that it was created of.
    client: Mutex<Option<(String, Client)>>,
    /// Held during a change, so that its checks for conflicts and users stay true until it is written.
    changes: Mutex<()>,
}

impl std::fmt::Debug for Swarm {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The kubeconfig has a private key.
        f.debug_struct("Swarm").field("config", &self.config).finish_non_exhaustive()
    }
}

impl Swarm {
    /// Returns the orchestrator, which is in swarm mode if it was before a restart.
    #[must_use]
    pub fn new(config: SwarmConfig) -> Self {
        Self { is_active: config.marker.exists().into(), config, client: Mutex::default(), changes: Mutex::default() }
    }

    async fn manager(&self) -> Result<Manager<'_>> {
        let path = &self.config.kubeconfig;
        let kubeconfig =
            tokio::fs::read_to_string(path).await.map_err(Error::system(format!("read {}", path.display())))?;

        let mut cached = self.client.lock().await;
        let client = match cached.as_ref().filter(|(source, _)| *source == kubeconfig) {
            Some((_, client)) => client.clone(),
            None => {
                let client = Client::connect(&kubeconfig).await?;
                cached.insert((kubeconfig, client)).1.clone()
            }
        };
        Ok(Manager { client, config: &self.config, changes: &self.changes })
    }

    async fn set_active(&self, is_active: bool) -> Result<()> {
        let path = &self.config.marker;
        let stored = if is_active { tokio::fs::write(path, "").await } else { tokio::fs::remove_file(path).await };
        stored.map_err(Error::system(format!("change {}", path.display())))?;
        self.is_active.store(is_active, Ordering::Relaxed);
        Ok(())
    }
}

/// Access to the cluster for one request.
#[derive(Debug)]
struct Manager<'a> {
    client: Client,
    config: &'a SwarmConfig,
    changes: &'a Mutex<()>,
}

#[async_trait::async_trait]
impl Orchestrator for Swarm {
    fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    async fn init(&self) -> Result<String> {
        if self.is_active() {
            return Err(Error::Unavailable("This node is already part of a swarm".to_owned()));
        }
        let id = self.manager().await?.join().await?;
        self.set_active(true).await.map(|()| id)
    }

    async fn leave(&self, force: bool) -> Result<()> {
        Box::pin(self.manager().await?.leave(force)).await?;
        self.set_active(false).await
    }

    async fn info(&self) -> Result<Value> {
        self.manager().await?.info().await
    }

    async fn list(&self, kind: SwarmKind) -> Result<Vec<Value>> {
        let manager = self.manager().await?;
        Ok(match kind {
            SwarmKind::Service => manager.describe_services().await?,
            SwarmKind::Task => manager.describe_tasks().await?,
            SwarmKind::Node => describe::nodes(&manager.nodes().await?),
            SwarmKind::Secret => manager.data_files(kind).await?.iter().map(describe::secret).collect(),
            SwarmKind::Config => manager.data_files(kind).await?.iter().map(describe::config).collect(),
            SwarmKind::Network => manager.networks().await?.iter().map(describe::network).collect(),
        })
    }

    async fn create(
        &self,
        kind: SwarmKind,
        spec: Value,
        images: &ImageResolver,
        volumes: &EngineVolumes,
    ) -> Result<Value> {
        let manager = self.manager().await?;
        match kind {
            SwarmKind::Service => {
                let (id, warnings) = Box::pin(manager.create_service(decode(spec)?, images, volumes)).await?;
                Ok(json!({"ID": id, "Warnings": warnings}))
            }
            SwarmKind::Secret | SwarmKind::Config => {
                Ok(json!({"ID": manager.create_data_file(kind, decode(spec)?).await?}))
            }
            SwarmKind::Network => Ok(json!({"Id": manager.create_network(decode(spec)?).await?, "Warning": ""})),
            SwarmKind::Task | SwarmKind::Node => Err(Error::NotImplemented(format!("creating a {kind}"))),
        }
    }

    async fn update(
        &self,
        kind: SwarmKind,
        id: &str,
        update: Update,
        images: &ImageResolver,
        volumes: &EngineVolumes,
    ) -> Result<Vec<String>> {
        let manager = self.manager().await?;
        match kind {
            SwarmKind::Service => return Box::pin(manager.update_service(id, update, images, volumes)).await,
            SwarmKind::Secret | SwarmKind::Config => manager.update_data_file(kind, id, update).await?,
            SwarmKind::Node => manager.update_node(id, update).await?,
            SwarmKind::Task | SwarmKind::Network => return Err(Error::NotImplemented(format!("updating a {kind}"))),
        }
        Ok(Vec::new())
    }

    async fn remove(&self, kind: SwarmKind, id: &str) -> Result<()> {
        let manager = self.manager().await?;
        match kind {
            SwarmKind::Service => manager.remove_service(id).await,
            SwarmKind::Secret | SwarmKind::Config => manager.remove_data_file(kind, id).await,
            SwarmKind::Network => manager.remove_network(id).await,
            SwarmKind::Node => Err(Error::NotImplemented("docker node rm: use kubectl delete node".to_owned())),
            SwarmKind::Task => Err(Error::NotImplemented("removing a task".to_owned())),
        }
    }

    async fn check_volume_name_is_free(&self, name: &str) -> Result<()> {
        self.manager().await?.check_volume_name_is_free(name).await
    }

    async fn release_volume(&self, name: &str, volumes: &EngineVolumes) -> Result<()> {
        Box::pin(self.manager().await?.release_volume(name, volumes)).await
    }

    async fn logs(
        &self,
        service: &str,
        task: Option<&str>,
        selection: LogSelection,
    ) -> Result<BoxStream<'static, io::Result<TaskLine>>> {
        self.manager().await?.logs(service, task, selection).await
    }
}

/// Returns the label selector for the objects that store a kind.
fn selector(kind: impl std::fmt::Display) -> String {
    format!("{KIND}={kind}")
}

fn not_found(kind: SwarmKind, id: &str) -> Error {
    Error::NotFound(format!("{kind} {id} not found"))
}

/// Refuses an update that is based on another version.
fn check_version(expected: u64, actual: u64) -> Result<()> {
    if expected == actual { Ok(()) } else { Err(out_of_sequence()) }
}

/// Returns the error of a concurrent update. Clients recognise its text, and try again.
fn out_of_sequence() -> Error {
    Error::Conflict("update out of sequence".to_owned())
}
