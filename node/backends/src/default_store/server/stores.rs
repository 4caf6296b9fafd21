//! Finds the directory of each store on the server's volume. Only a store that was never used is created.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use super::migrations::is_revision_of;
use super::records::{self, Records};
use super::{EXEC, Log};
use crate::default_store::credential::is_valid_name;
use crate::default_store::embedded::{EmbeddedStore, NO_QUOTA, blocking, now, require_store};
use crate::{Error, Result};

/// The stores of a volume.
pub(super) struct Stores {
    volume: PathBuf,
    records: Records,
    /// The stores that have clients, by directory.
    open: HashMap<String, Weak<EmbeddedStore>>,
    log: Log,
}

impl Stores {
    pub(super) fn new(volume: PathBuf, log: Log) -> Self {
        Self { records: Records::new(&volume), volume, open: HashMap::new(), log }
    }

    /// Prepares the volume. If a server `has_run` on it before and it has no store, it stays empty, and counts as lost.
    pub(super) async fn start(&self, has_run: bool) {
        match self.records.check().await {
            Err(error) if has_run && !self.has_any_store().await => (self.log)(error.to_string()),
            _ => self.record_existing().await,
        }
    }

    async fn has_any_store(&self) -> bool {
        for name in records::list(&self.volume).await.unwrap_or_default() {
            if is_valid_name(&name) && self.require(&name).await.is_ok() {
                return true;
            }
        }
        false
    }

    /// Checks that a store without a record has never been used.
    pub(super) async fn check_records(&self) -> Result<()> {
        self.records.check_complete().await
    }

    /// Lets all stores that were lost with the volume's files start empty. Returns a message for the administrator.
    pub(super) async fn accept_volume_loss(&self) -> Result<String> {
        if self.check_records().await.is_ok() {
            return Err(Error::failed("accept the loss of the volume", "it has not been emptied; name a store"));
        }
        self.records.set_complete().await?;
        Ok("All stores that have not been restored start empty.".to_owned())
    }

    /// Records the stores that release 0.1.2 created. A failure is only logged, so that a full volume stays readable.
    async fn record_existing(&self) {
        let recorded = async {
            self.records.create().await?;
            let (directories, known) = (records::list(&self.volume).await?, self.records.names().await?);
            for name in directories.difference(&known) {
                if is_valid_name(name) && self.require(name).await.is_ok() {
                    self.records.set(name, name).await?;
                }
            }
            Ok::<_, Error>(())
        };
        if let Err(error) = recorded.await {
            (self.log)(format!("cannot record the existing stores: {error}"));
        }
    }

    /// Returns the names of the stores that have been used.
    pub(super) async fn names(&self) -> Result<Vec<String>> {
        self.records.check().await?;
        self.record_existing().await;
        Ok(self.records.names().await?.into_iter().collect())
    }

    /// Opens a store, or creates it if it was never used.
    pub(super) async fn open(&mut self, name: &str) -> Result<Arc<EmbeddedStore>> {
        if let Some(directory) = self.records.get(name).await? {
            return self.open_existing(&directory).await;
        }
        if self.require(name).await.is_ok() {
            self.record_existing().await;
            return self.open_directory(name).await;
        }

        self.check_records().await?;
        let store = self.open_directory(name).await?;
        self.records.set(name, name).await?;
        Ok(store)
    }

    /// Returns the store for a revision of a workload. The workload takes over the store of an earlier revision if that
    /// is the only one with data.
    pub(super) async fn name_for_revision(&mut self, revision: &str, workload: &str) -> Result<String> {
        let chosen = self.records.get(workload).await?;
        let command = format!("run `{EXEC} choose {workload} DIRECTORY` in this namespace");
        if let Some(chosen) = chosen {
            if chosen != revision && self.require(revision).await.is_ok() && self.may_have_data(revision).await {
                (self.log)(format!("{workload} uses {chosen}, but {revision} has data too; to change that, {command}"));
            }
            return Ok(workload.to_owned());
        }

        self.records.check().await?;
        let mut candidates = records::list(&self.volume).await?;
        candidates.extend(self.records.names().await?);
        candidates.retain(|name| name == revision || name == workload || is_revision_of(name, workload));
        let mut with_data = Vec::new();
        for candidate in &candidates {
            if self.may_have_data(candidate).await {
                with_data.push(candidate.clone());
            }
        }

        if with_data.len() > 1 {
            let conflict = format!("several revisions have data; {command}, with one of {}", with_data.join(", "));
            if !with_data.iter().any(|name| name == revision) {
                return Err(Error::failed(format!("open the store {workload}"), conflict));
            }
            (self.log)(format!("{revision} keeps its own store, but the next revision will have none: {conflict}"));
            return Ok(revision.to_owned());
        }
        if let Some(directory) = with_data.first() {
            self.records.set(workload, directory).await?;
            (self.log)(format!("all revisions of {workload} now use the directory {directory}"));
        }
        Ok(workload.to_owned())
    }

    /// Makes a store use an existing directory. Returns a message for the administrator.
    pub(super) async fn choose(&mut self, name: &str, directory: &str) -> Result<String> {
        if self.require(directory).await.is_err() {
            return Err(Error::NotFound(format!("a store in the directory {directory}")));
        }
        self.open_directory(directory).await?;
        self.records.set(name, directory).await?;
        Ok(format!("{name} now uses the directory {directory}. Restart its pods that have used another one."))
    }

    /// Lets a damaged store, or only its damaged databases, start empty. Returns a message for the administrator.
    pub(super) async fn accept_loss(&mut self, name: &str) -> Result<String> {
        let directory = match self.records.get(name).await {
            Ok(Some(directory)) => directory,
            Ok(None) if records::list(&self.volume).await?.contains(name) => name.to_owned(),
            Ok(None) if self.check_records().await.is_ok() => return Err(Error::NotFound(format!("the store {name}"))),
            Ok(None) => {
                self.records.create_incomplete().await?;
                self.open_directory(name).await?;
                return self.records.set(name, name).await.map(|()| format!("The store {name} starts empty."));
            }
            Err(_) => {
                return self.records.remove(name).await.map(|()| format!("Removed the damaged record of {name}."));
            }
        };

        // No store can have a name with an underscore.
        let suffix = format!("_lost-{}", now());
        let lost = match self.open_existing(&directory).await {
            Ok(store) => match store.set_damaged_databases_aside(suffix.clone()).await?.as_slice() {
                [] => {
                    return Err(Error::failed(format!("accept the loss of {name}"), "no file is missing or truncated"));
                }
                labels => format!("The database {} of {name}", labels.join(" and ")),
            },
            Err(Error::Damaged { .. }) => {
                self.replace(&directory, &suffix).await?;
                format!("The store {name}")
            }
            Err(error) => return Err(error),
        };
        Ok(format!("{lost} starts empty. Files that remained were renamed to *{suffix}."))
    }

    /// Appends `suffix` to the name of a directory, and creates an empty store in its place.
    async fn replace(&mut self, directory: &str, suffix: &str) -> Result<()> {
        let (old, new) = (self.volume.join(directory), self.volume.join(format!("{directory}{suffix}")));
        match tokio::fs::rename(old, new).await {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(Error::failed(format!("rename {directory}"), error))
            }
            _ => self.open_directory(directory).await.map(drop),
        }
    }

    /// Whether a directory has data, or cannot be read.
    async fn may_have_data(&mut self, directory: &str) -> bool {
        async { self.open_existing(directory).await?.has_data().await }.await.unwrap_or(true)
    }

    async fn require(&self, directory: &str) -> Result<()> {
        let directory = self.volume.join(directory);
        blocking(move || require_store(&directory)).await
    }

    async fn open_existing(&mut self, directory: &str) -> Result<Arc<EmbeddedStore>> {
        self.require(directory).await?;
        self.open_directory(directory).await
    }

    async fn open_directory(&mut self, directory: &str) -> Result<Arc<EmbeddedStore>> {
        if let Some(store) = self.in_use(directory) {
            return Ok(store);
        }

        let store = Arc::new(EmbeddedStore::open(self.volume.join(directory), NO_QUOTA).await?);
        self.open.retain(|_, store| store.strong_count() > 0);
        self.open.insert(directory.to_owned(), Arc::downgrade(&store));
        Ok(store)
    }

    fn in_use(&self, directory: &str) -> Option<Arc<EmbeddedStore>> {
        self.open.get(directory)?.upgrade().filter(|store| store.check().is_ok())
    }
}
