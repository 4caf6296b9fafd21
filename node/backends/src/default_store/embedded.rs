//! The default store of one workload, in a directory.
//!
//! | path | content |
//! | --- | --- |
//! | `version` | version of this layout |
//! | `store.db` | keys and values, and the names of databases, containers and objects |
//! | `sql/LABEL.db` | the guests' databases |
//! | `blobs/ID` | content of objects, under random names |

mod backup;
mod import;
mod restore;
mod usage;
mod blobs;
mod catalog;
mod external;
mod integrity;
mod key_value;
mod layout;
mod quota;
mod sqlite;
mod sys;
mod temporary;

#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;

use super::DefaultStore;
use crate::blobs::BlobStore;
use crate::key_value::KeyValueStore;
use crate::sql::SqliteConnection;
use crate::{Error, Result};

use blobs::Leftovers;
use catalog::Catalog;
pub(super) use external::{Create, ExternalDatabase};
pub use import::prepare_import;
pub(super) use layout::{DIRECTORIES, damaged, require_store};
use quota::Quota;
pub(super) use sqlite::ANY_TABLE;
pub(super) use sys::is_complete_statement;

/// The quota of a store until a client names one.
pub(super) const NO_QUOTA: u64 = u64::MAX;

/// Maximum length of a label in bytes. Three times as much still fits into a file name.
const MAX_LABEL: usize = 80;

/// The default store of one workload, in a directory.
pub(super) struct EmbeddedStore {
    directory: PathBuf,
    catalog: Arc<Catalog>,
    blobs: Arc<blobs::Blobs>,
    databases: Arc<sqlite::Databases>,
}

impl EmbeddedStore {
    /// Opens the store in a directory, or creates it. `quota` is in bytes.
    pub(super) async fn open(directory: PathBuf, quota: u64) -> Result<Self> {
        Self::open_with(directory, quota, Leftovers::Remove).await
    }

    /// Like [`Self::open`], but does not disturb the uploads of another process that has the store open.
    pub(super) async fn open_shared(directory: PathBuf, quota: u64) -> Result<Self> {
        Self::open_with(directory, quota, Leftovers::Keep).await
    }

    async fn open_with(directory: PathBuf, quota: u64, leftovers: Leftovers) -> Result<Self> {
        blocking(move || {
            let file = layout::prepare(&directory)?;
            let catalog = Arc::new(Catalog::open(&file, Quota::new(quota))?);
            let blobs = Arc::new(blobs::Blobs::open(directory.join(layout::BLOBS), Arc::clone(&catalog), leftovers)?);
            let databases = Arc::new(sqlite::Databases::open(directory.join(layout::SQL), Arc::clone(&catalog))?);
            Ok(Self { directory, catalog, blobs, databases })
        })
        .await
    }

    /// Checks that the store is still in its directory.
    pub(super) fn check(&self) -> Result<()> {
        self.catalog.check()
    }

    /// Whether the store has a key, a table or a blob.
    pub(super) async fn has_data(&self) -> Result<bool> {
        let sql = "SELECT 1 FROM entries WHERE expires IS NULL OR expires > ?1 UNION ALL SELECT 1 FROM objects";
        let has_rows =
            self.catalog.read(move |connection| connection.prepare(sql).or_failed()?.exists([now()]).or_failed());
        let databases = Arc::clone(&self.databases);
        Ok(has_rows.await? || blocking(move || databases.have_tables()).await?)
    }

    /// Forgets the damaged databases, and appends `suffix` to what remains of their files. Returns their labels.
    pub(super) async fn set_damaged_databases_aside(&self, suffix: String) -> Result<Vec<String>> {
        let databases = Arc::clone(&self.databases);
        blocking(move || databases.set_damaged_aside(&suffix)).await
    }

    /// Whether a database has been opened before.
    pub(super) async fn has_database(&self, label: &str) -> Result<bool> {
        Ok(self.catalog.read(sqlite::labels).await?.iter().any(|known| known == label))
    }

    /// Opens a connection whose statements run until they finish or it is dropped.
    pub(super) async fn sqlite_without_timeout(&self, label: &str) -> Result<Box<dyn SqliteConnection>> {
        check_length("label", label.len(), MAX_LABEL)?;
        Ok(Box::new(Arc::clone(&self.databases).connect(label.to_owned()).await?.without_timeout()))
    }

    /// Changes the quota, in bytes.
    pub(super) fn set_quota(&self, quota: u64) {
        self.catalog.quota.set_limit(quota);
    }
}

#[async_trait]
impl DefaultStore for EmbeddedStore {
    async fn key_value(&self, label: &str) -> Result<Arc<dyn KeyValueStore>> {
        check_length("label", label.len(), MAX_LABEL)?;
        Ok(Arc::new(key_value::Bucket::new(Arc::clone(&self.catalog), label)))
    }

    async fn sqlite(&self, label: &str) -> Result<Box<dyn SqliteConnection>> {
        check_length("label", label.len(), MAX_LABEL)?;
        Ok(Box::new(Arc::clone(&self.databases).connect(label.to_owned()).await?))
    }

    async fn blobs(&self) -> Result<Arc<dyn BlobStore>> {
        Ok(Arc::clone(&self.blobs) as _)
    }
}

/// Runs work that waits for the disk on another thread.
pub(super) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Error::failed("use the default store", error))?
}

pub(super) fn check_length(what: &str, length: usize, maximum: usize) -> Result<()> {
    if length > maximum {
        return Err(Error::InvalidArgument(format!("the {what} has {length} bytes, but the maximum is {maximum}")));
    }
    Ok(())
}

/// Locks a mutex whose data stays consistent when a holder panics.
pub(super) fn lock<T>(mutex: &parking_lot::Mutex<T>) -> parking_lot::MutexGuard<'_, T> {
    mutex.lock()
}

/// Returns the time in milliseconds since 1970.
pub(super) fn now() -> i64 {
    let elapsed = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX)
}

/// Converts an error of SQLite or of the operating system.
pub(super) trait OrFailed<T> {
    fn or_failed(self) -> Result<T>;
}

impl<T> OrFailed<T> for std::io::Result<T> {
    fn or_failed(self) -> Result<T> {
        self.map_err(|error| Error::failed("copy the data", error))
    }
}

impl<T> OrFailed<T> for rusqlite::Result<T> {
    fn or_failed(self) -> Result<T> {
        self.map_err(|error| Error::failed("use the default store", error))
    }
}
