//! The store that needs no setup: key-value stores, SQLite databases and blobs of one workload.

pub mod admin;
mod client;
mod credential;
mod embedded;
mod files;
pub mod protocol;
mod server;

#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use crate::blobs::BlobStore;
use crate::config::{BlobConfig, DEFAULT_LABEL, KeyValueConfig};
use crate::key_value::KeyValueStore;
use crate::sql::SqliteConnection;
use crate::{Network, Result, RuntimeConfig};

pub use credential::{Credential, MAX_NAME};
use embedded::EmbeddedStore;
pub(crate) use files::StoreFiles;
pub use files::{ContainerFiles, FILES_VARIABLE};
pub use server::Server;

/// Quota of a workload's store in bytes, unless the workload sets another.
pub const DEFAULT_QUOTA: u64 = 1 << 30;

/// Location of a workload's default store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Location {
    /// A directory that the calling process opens itself.
    Directory(PathBuf),
    /// A [`Server`].
    Server(ServerLocation),
}

/// Address of a [`Server`], and the credential for one of its stores.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerLocation {
    /// Hostnames or IP addresses of the server, in the order in which they are tried.
    pub hosts: Vec<String>,
    /// Its port.
    pub port: u16,
    /// The credential.
    pub credential: Credential,
    /// If `credential` names one revision of a workload, the credential for the store that all its revisions share.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workload: Option<Box<Credential>>,
}

/// The default store of one workload. A label names a separate key-value store or database in it.
#[async_trait]
pub trait DefaultStore: Send + Sync {
    /// Opens a key-value store.
    async fn key_value(&self, label: &str) -> Result<Arc<dyn KeyValueStore>>;

    /// Opens a connection to an SQLite database.
    async fn sqlite(&self, label: &str) -> Result<Box<dyn SqliteConnection>>;

    /// Opens the blob store.
    async fn blobs(&self) -> Result<Arc<dyn BlobStore>>;
}

impl RuntimeConfig {
    /// Whether one of these key-value stores, databases or blob containers is in the default store.
    #[must_use]
    pub fn uses_default_store(&self, key_value: &[String], databases: &[String], containers: &[String]) -> bool {
        let is_key_value = |label: &String| {
            // Without any section, wasmCloud's interfaces keep every label in the default store.
            let is_implied = label == DEFAULT_LABEL || self.key_value_store.is_empty();
            self.key_value_store
                .get(label)
                .map_or(is_implied, |config| matches!(config, KeyValueConfig::Default { .. }))
        };
        let is_database = |label: &String| {
            self.sqlite_database.contains_key(label)
                || (label == DEFAULT_LABEL && !self.postgres_database.contains_key(label))
        };
        let has_blobs = !self.blob_store.contains_key(DEFAULT_LABEL)
            || self.blob_store.values().any(|config| *config == BlobConfig::Default {});
        key_value.iter().any(is_key_value) || databases.iter().any(is_database) || (has_blobs && !containers.is_empty())
    }
}

/// Opens the default store at a location.
pub(crate) async fn open(location: &Location, network: &Arc<dyn Network>) -> Result<Arc<dyn DefaultStore>> {
    match location {
        Location::Directory(directory) => Ok(Arc::new(EmbeddedStore::open(directory.clone(), DEFAULT_QUOTA).await?)),
        Location::Server(server) => Ok(Arc::new(client::Client::new(server.clone(), Arc::clone(network)))),
    }
}
