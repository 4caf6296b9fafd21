//! An open repository, and the backups in it.

use std::collections::HashSet;
use std::sync::Arc;

use jiff::Timestamp;
use rustic_core::repofile::{Chunker, SnapshotFile};
use rustic_core::{
    ConfigOptions, Credentials, FileType, Id, IndexedFullStatus, KeyOptions, OpenStatus, ReadBackend,
    RepositoryBackends, RepositoryOptions, RusticResult, WriteBackend,
};

use crate::backend::Backend;
use crate::error::failed;
use crate::{RepositoryError, Result, Storage};

/// Tag of a snapshot that belongs to a backup. The backup's ID follows.
pub(crate) const BACKUP_TAG: &str = "bireme-backup=";
/// Tag of a snapshot that was taken while the volume was in use. It is deleted when the final one exists.
pub(crate) const PARTIAL_TAG: &str = "bireme-partial";
/// Tags of the last snapshot of a backup, followed by the cluster's ID, and by the number of missed volumes.
pub(crate) const CLUSTER_TAG: &str = "bireme-cluster=";
pub(crate) const MISSED_TAG: &str = "bireme-missed=";
/// Name of the last snapshot of a backup.
pub(crate) const CLUSTER: &str = "cluster";

pub(crate) type Indexed = rustic_core::Repository<IndexedFullStatus>;

/// A backup in a repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    /// Its random ID.
    pub id: String,
    /// The time of its start.
    pub time: Timestamp,
    /// ID of the cluster.
    pub cluster: String,
    /// Number of volumes that it should contain, but does not.
    pub missed: usize,
    /// Names and sizes of its volumes that have files.
    pub volumes: Vec<(String, u64)>,
}

/// An open repository.
#[derive(Debug)]
pub struct Repository {
    pub(crate) backend: Arc<Backend>,
    pub(crate) open: rustic_core::Repository<OpenStatus>,
    pub(crate) snapshots: Vec<SnapshotFile>,
    /// The index files at the time of the last reload. Only pruning removes one.
    index_files: Vec<Id>,
    /// The loaded index, until something is added to the repository.
    index: Option<Arc<Indexed>>,
}

/// Returns the value that follows a prefix among the tags of a snapshot.
pub(crate) fn tag<'a>(snapshot: &'a SnapshotFile, prefix: &str) -> Option<&'a str> {
    snapshot.tags.iter().find_map(|tag| tag.strip_prefix(prefix))
}

/// Returns the name of the volume in a snapshot, which is its path without the leading slash.
pub(crate) fn name(snapshot: &SnapshotFile) -> &str {
    snapshot.paths.iter().next().map_or("", |path| path.trim_start_matches('/'))
}

impl Repository {
    /// Opens an existing repository.
    ///
    /// # Errors
    /// If there is none, the passphrase is wrong, or the storage fails.
    pub fn open(storage: Box<dyn Storage>, passphrase: &str) -> Result<Self> {
        Self::load(storage, passphrase, false)
    }

    /// Opens a repository, and creates it if the storage has none.
    ///
    /// # Errors
    /// If the passphrase is wrong, the repository is damaged, or the storage fails.
    pub fn open_or_create(storage: Box<dyn Storage>, passphrase: &str) -> Result<Self> {
        Self::load(storage, passphrase, true)
    }

    fn load(storage: Box<dyn Storage>, passphrase: &str, may_create: bool) -> Result<Self> {
        let (location, backend) = (storage.location(), Arc::new(Backend::new(storage)));
        let list = |kind| explain(&backend, "list the repository", backend.list(kind));
        let closed = unopened(&backend).map_err(failed("open the repository"))?;
        let credentials = Credentials::password(passphrase);

        let open = if !list(FileType::Config)?.is_empty() {
            match closed.open(&credentials) {
                Err(error) if error.is_incorrect_password() => return Err(RepositoryError::WrongPassphrase(location)),
                open => explain(&backend, "open the repository", open)?,
            }
        } else if !list(FileType::Snapshot)?.is_empty() || !list(FileType::Pack)?.is_empty() {
            return Err(RepositoryError::ConfigMissing(location));
        } else if may_create {
            // The key of an interrupted attempt would match the passphrase, but not the new configuration.
            let removed = list(FileType::Key)?.iter().try_for_each(|key| backend.remove(FileType::Key, key, false));
            let created = removed.and_then(|()| closed.init(&credentials, &KeyOptions::default(), &new_config()));
            let created = explain(&backend, "create the repository", created)?;
            if list(FileType::Key)?.len() != 1 {
                return Err(RepositoryError::CreatedTwice(location));
            }
            created
        } else {
            return Err(RepositoryError::Missing(location));
        };

        let mut repository = Self { backend, open, snapshots: Vec::new(), index_files: Vec::new(), index: None };
        repository.reload()?;
        Ok(repository)
    }

    /// Reads the present snapshots. They come before the index, which then covers all of them.
    pub(crate) fn reload(&mut self) -> Result<()> {
        let known = std::mem::take(&mut self.snapshots);
        self.snapshots = self.check("read the snapshots", self.open.update_all_snapshots(known))?;
        self.index_files = self.check("list the index", self.backend.list(FileType::Index))?;
        self.forget_index();
        Ok(())
    }

    /// Describes the location for messages.
    #[must_use]
    pub fn location(&self) -> String {
        self.backend.location()
    }

    /// Lists the backups, the newest first.
    #[must_use]
    pub fn backups(&self) -> Vec<Backup> {
        let backup = |last: &SnapshotFile| {
            let id = tag(last, BACKUP_TAG)?;
            let size = |snapshot: &SnapshotFile| snapshot.summary.as_ref().map_or(0, |sum| sum.total_bytes_processed);
            let volumes = self.snapshots.iter().filter(|it| tag(it, BACKUP_TAG) == Some(id) && name(it) != CLUSTER);
            Some(Backup {
                id: id.to_owned(),
                time: last.time.timestamp(),
                cluster: tag(last, CLUSTER_TAG)?.to_owned(),
                missed: tag(last, MISSED_TAG)?.parse().ok()?,
                volumes: volumes.map(|snapshot| (name(snapshot).to_owned(), size(snapshot))).collect(),
            })
        };

        let mut backups: Vec<Backup> =
            self.snapshots.iter().filter(|it| name(it) == CLUSTER).filter_map(backup).collect();
        backups.sort_by_key(|backup| std::cmp::Reverse(backup.time));
        backups
    }

    /// Converts the result of a call to the library.
    pub(crate) fn check<T>(&self, attempt: &'static str, result: RusticResult<T>) -> Result<T> {
        explain(&self.backend, attempt, result)
    }

    /// Returns the repository with its index.
    pub(crate) fn indexed(&mut self) -> Result<Arc<Indexed>> {
        let index = match self.index.take() {
            Some(index) => index,
            None => {
                // Indexing consumes a repository. With the key itself, opening another one costs no key derivation.
                let open = unopened(&self.backend).and_then(|it| it.open(&Credentials::Masterkey(self.open.key())));
                Arc::new(self.check("read the index", open.and_then(rustic_core::Repository::to_indexed))?)
            }
        };
        Ok(Arc::clone(self.index.insert(index)))
    }

    /// Makes the next use of the index load it again.
    pub(crate) fn forget_index(&mut self) {
        self.index = None;
    }

    /// Whether another process has pruned the repository since the last reload.
    pub(crate) fn was_pruned(&self) -> Result<bool> {
        let present: HashSet<Id> =
            self.check("list the index", self.backend.list(FileType::Index))?.into_iter().collect();
        Ok(!self.index_files.iter().all(|file| present.contains(file)))
    }
}

/// Files are split at fixed offsets, which suits databases and logs. The library's content-defined chunker computes its
/// tables again for each file, which would take a fifth of the time of a first backup.
fn new_config() -> ConfigOptions {
    ConfigOptions::default().set_chunker(Chunker::FixedSize)
}

fn unopened(backend: &Arc<Backend>) -> RusticResult<rustic_core::Repository<()>> {
    let backends = RepositoryBackends::new(Arc::clone(backend) as _, None);
    rustic_core::Repository::new(&RepositoryOptions::default().no_cache(true), &backends)
}

/// A failure of the storage is an error even if the library has continued after it, and has the better message.
fn explain<T>(backend: &Backend, attempt: &'static str, result: RusticResult<T>) -> Result<T> {
    backend.take_failure()?;
    result.map_err(failed(attempt))
}
