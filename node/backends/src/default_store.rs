//! The store that needs no setup: key-value stores, SQLite databases and blobs of one workload.

mod embedded;

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use crate::blobs::BlobStore;
use crate::key_value::KeyValueStore;
use crate::sql::SqliteConnection;
use crate::{Network, Result};

use embedded::EmbeddedStore;

/// Quota of a workload's store in bytes, unless the workload sets another.
pub const DEFAULT_QUOTA: u64 = 1 << 30;

/// Location of a workload's default store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Location {
    /// A directory that the calling process opens itself.
    Directory(PathBuf),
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

/// Opens the default store at a location.
pub(crate) async fn open(location: &Location, _network: &Arc<dyn Network>) -> Result<Arc<dyn DefaultStore>> {
    match location {
        Location::Directory(directory) => Ok(Arc::new(EmbeddedStore::open(directory.clone(), DEFAULT_QUOTA).await?)),
    }
}
