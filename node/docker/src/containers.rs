//! Containers: their records, and every step of their lives.
//!
//! [`create`] makes the record, [`start`] runs it, [`supervise`] handles the exit and restarts, [`control`] has stop,
//! pause and the other changes, and [`remove`] ends it. [`restore`] continues after a start of the node.

mod record;
mod create;
mod start;
mod supervise;
mod health;
mod control;
mod remove;
mod restore;
mod streams;
mod exec;
mod files;
mod mounts;
mod build_step;
mod layout;
mod migrations;

use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use runtime_contract::LogFormat;
use std_ext::CollectBTree;
use tokio::sync::watch;

use crate::engine::{Engine, Objects, by_prefix};
use crate::error::{Error, Result, blocking};
use crate::networks::NetworkResources;
pub(crate) use build_step::{StepExecutor, step_request};
pub(crate) use control::WaitCondition;
pub(crate) use exec::Exec;
pub(crate) use layout::CONTAINER_DATA;
pub use layout::CONTAINER_LOGS;
pub(crate) use migrations::separate_logs;
pub(crate) use record::{ContainerRecord, Phase, Run};
pub(crate) use streams::ProcessStreams;
use streams::WaitingClient;

/// Prefix of the ids of the engine's sandboxes.
const SANDBOX_PREFIX: &str = "docker-";
/// Name of a log in the format of the CRI in a container's directory of logs.
const CRI_LOG: &str = "log";
/// Name of the writable layer in a container's directory.
const LAYER: &str = "layer";
/// Name of the seccomp profile that was part of the request.
const SECCOMP_PROFILE: &str = "seccomp.json";

/// A container.
#[derive(Debug)]
pub(crate) struct Container {
    pub(crate) id: String,
    record: watch::Sender<ContainerRecord>,
    /// Held during each change of its phase, and while its files are mounted on the node.
    operation: Arc<tokio::sync::Mutex<()>>,
    /// Held while its record is written, so that the last write has the last state.
    saving: tokio::sync::Mutex<()>,
    held: Mutex<HeldResources>,
}

/// The things that the engine holds for a container, and that end with this process.
#[derive(Debug, Default)]
pub(crate) struct HeldResources {
    pub(crate) network: NetworkResources,
    /// Clients that wait for the next start.
    waiting: Vec<WaitingClient>,
}

impl Container {
    fn new(record: ContainerRecord) -> Arc<Self> {
        Arc::new(Self {
            id: record.id.clone(),
            record: watch::Sender::new(record),
            operation: Arc::default(),
            saving: tokio::sync::Mutex::default(),
            held: Mutex::default(),
        })
    }

    /// Returns a copy of its record.
    pub(crate) fn record(&self) -> ContainerRecord {
        self.read(Clone::clone)
    }

    /// Reads its record. `read` must not use this container.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&ContainerRecord) -> T) -> T {
        read(&self.record.borrow())
    }

    /// Changes its record in memory.
    pub(crate) fn change(&self, change: impl FnOnce(&mut ContainerRecord)) {
        self.record.send_modify(change);
    }

    /// Returns a receiver of all later changes.
    pub(crate) fn watch(&self) -> watch::Receiver<ContainerRecord> {
        self.record.subscribe()
    }

    /// Waits until no other operation changes its phase.
    pub(crate) async fn lock(&self) -> Result<tokio::sync::OwnedMutexGuard<()>> {
        let guard = Arc::clone(&self.operation).lock_owned().await;
        if self.read(|record| record.is_removed) { Err(no_such_container(&self.id)) } else { Ok(guard) }
    }

    pub(crate) fn held(&self) -> MutexGuard<'_, HeldResources> {
        self.held.lock()
    }

    /// Returns its processes, if it has any.
    pub(crate) fn running(&self) -> Result<Run> {
        self.read(|record| match (record.state.phase, &record.state.run) {
            (Phase::Running | Phase::Paused, Some(run)) => Ok(run.clone()),
            (Phase::Restarting, _) => Err(Error::Conflict(format!(
                "Container {} is restarting, wait until the container is running",
                self.id
            ))),
            _ => Err(Error::Conflict(format!("Container {} is not running", self.id))),
        })
    }
}

fn no_such_container(name: &str) -> Error {
    Error::NotFound(format!("No such container: {name}"))
}

impl Objects {
    pub(crate) fn insert_container(&mut self, record: ContainerRecord) -> Arc<Container> {
        let id = record.id.clone();
        self.names.insert(record.name.clone(), id.clone());
        let container = Container::new(record);
        self.containers.insert(id, Arc::clone(&container));
        container
    }

    /// Takes a name for a container.
    fn reserve_name(&mut self, name: &str, id: &str) -> Result<()> {
        if let Some(other) = self.names.get(name) {
            return Err(Error::Conflict(format!(
                "Conflict. The container name \"/{name}\" is already in use by container \"{other}\". You have to remove \
                 (or rename) that container to be able to reuse that name."
            )));
        }
        self.names.insert(name.to_owned(), id.to_owned());
        Ok(())
    }
}

impl Engine {
    /// Finds a container by its id, its name, or the beginning of its id.
    pub(crate) fn container(&self, name: &str) -> Result<Arc<Container>> {
        let objects = self.objects();
        let by_name = || objects.containers.get(objects.names.get(name.trim_start_matches('/'))?);
        let found = match objects.containers.get(name).or_else(by_name) {
            Some(container) => Some(container),
            None => by_prefix(objects.containers.iter(), name)?,
        };
        found.cloned().ok_or_else(|| no_such_container(name))
    }

    /// Lists all containers.
    pub(crate) fn containers(&self) -> Vec<Arc<Container>> {
        self.objects().containers.values().cloned().collect()
    }

    /// Returns the path of a container's log. One in JSON has Docker's name, which the patterns of log collectors match.
    pub(crate) fn log_path(&self, record: &ContainerRecord) -> PathBuf {
        let directory = self.log_directory(&record.id);
        match record.log_format {
            LogFormat::Cri => directory.join(CRI_LOG),
            LogFormat::Json => directory.join(format!("{}-json.log", record.id)),
        }
    }

    /// Writes the record of a container.
    pub(crate) async fn save(&self, container: &Container) -> Result<()> {
        let _saving = container.saving.lock().await;
        let (files, record) = (self.container_files.clone(), container.record());
        if record.is_removed {
            return Ok(());
        }
        blocking(move || files.save(&record.id, &record)).await
    }

    /// Publishes an event of a container.
    pub(crate) fn publish(&self, container: &Container, action: &str, details: &[(&str, &str)]) {
        let attributes = container.read(|record| {
            let own = [("name", &record.name), ("image", &record.config.image)];
            let own = own.map(|(key, value)| (key.to_owned(), value.clone()));
            record.config.labels.clone().into_iter().chain(own).collect_btree()
        });
        self.events.publish("container", action, &container.id, attributes, details);
    }
}
