//! An open repository, and the backups in it.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use jiff::Timestamp;
use rustic_core::repofile::{IndexBlob, MasterKey, PackId, SnapshotFile};
use rustic_core::{
    Credentials, FileType, Id, IndexedFullStatus, OpenStatus, ReadBackend, RepositoryBackends, RepositoryOptions,
    RusticResult,
};
use std_ext::CollectBTree;

use crate::backend::{self, Backend, IndexOverlay};
use crate::cipher::Cipher;
use crate::error::failed;
use crate::index::{IndexState, View};
use crate::lock::{Lock, Mode, Timing};
use crate::{RepositoryError, Result, Storage, keys};

/// Tag of a snapshot that belongs to a backup. The backup's ID follows.
pub(crate) const BACKUP_TAG: &str = "bireme-backup=";
/// Tag of a snapshot that was taken while the volume was in use. It is deleted when the final one exists.
pub(crate) const PARTIAL_TAG: &str = "bireme-partial";
/// Tags of the last snapshot of a backup, followed by the cluster's ID, and by the number of missed volumes.
pub(crate) const CLUSTER_TAG: &str = "bireme-cluster=";
pub(crate) const MISSED_TAG: &str = "bireme-missed=";
/// Tag of the last snapshot of a backup, followed by the number of its other snapshots. Release 0.2.0 did not write it.
pub(crate) const VOLUMES_TAG: &str = "bireme-volumes=";
/// Tag of the last snapshot of an expired backup that has kept only some volumes. The others count as missed.
pub(crate) const REDUCED_TAG: &str = "bireme-reduced";
/// Tag of a volume's snapshot. An ID follows that tells the volume from earlier ones of the same name.
pub(crate) const UID_TAG: &str = "bireme-uid=";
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
    /// Number of volumes that it should contain, but does not: they were missed, or their snapshots were lost or expired.
    pub missed: usize,
    /// Names and sizes of its volumes that have files.
    pub volumes: Vec<(String, u64)>,
}

/// The purpose for which a repository is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// If no lock can be written, the repository is still readable.
    Read,
    /// The repository must exist, and be writable.
    Write,
    /// The repository is created if the storage has none.
    Create,
}

/// An open repository. It holds a shared lock until it is dropped.
#[derive(Debug)]
pub struct Repository {
    pub(crate) backend: Arc<Backend>,
    pub(crate) cipher: Cipher,
    pub(crate) lock: Lock,
    pub(crate) open: rustic_core::Repository<OpenStatus>,
    pub(crate) snapshots: Vec<SnapshotFile>,
    pub(crate) unreadable_snapshots: Vec<Id>,
    /// The packs whose content was found to be damaged, each with its intact blobs.
    pub(crate) corrupt_packs: HashMap<PackId, Vec<IndexBlob>>,
    lock_warning: Option<String>,
    index_warning: Option<String>,
    /// The index files at the time of the last survey. Only pruning and repairs remove one.
    index_files: Vec<Id>,
    view: View,
    /// The result of the last survey.
    overlay: Option<IndexOverlay>,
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

/// Returns the number that follows a prefix among the tags of a snapshot.
pub(crate) fn count(snapshot: &SnapshotFile, prefix: &str) -> Option<usize> {
    tag(snapshot, prefix)?.parse().ok()
}

impl Repository {
    /// Opens an existing repository with [`Access::Read`].
    ///
    /// # Errors
    /// If there is none, the passphrase is wrong, it stays locked, or the storage fails.
    pub fn open(storage: Box<dyn Storage>, passphrase: &str) -> Result<Self> {
        Self::open_with(storage, passphrase, Access::Read, &|_| ())
    }

    /// Opens a repository, and creates it if the storage has none.
    ///
    /// # Errors
    /// If the passphrase is wrong, the repository is damaged or stays locked, or the storage fails.
    pub fn open_or_create(storage: Box<dyn Storage>, passphrase: &str) -> Result<Self> {
        Self::open_with(storage, passphrase, Access::Create, &|_| ())
    }

    /// Opens a repository. If it has to wait for a lock, `on_wait` gets a message that names the holder.
    ///
    /// The process ignores SIGHUP from then on, because restic sends it to test whether the holder of a lock is alive.
    ///
    /// # Errors
    /// If the passphrase is wrong, the repository is missing, damaged or stays locked, or the storage fails.
    pub fn open_with(
        storage: Box<dyn Storage>,
        passphrase: &str,
        access: Access,
        on_wait: &dyn Fn(&str),
    ) -> Result<Self> {
        let backend = Arc::new(Backend::new(storage.into()));
        let key = keys::master_key(&backend, passphrase, access == Access::Create, &Timing::DEFAULT)?;
        Self::load(backend, key, access, Timing::DEFAULT, on_wait)
    }

    pub(crate) fn load(
        backend: Arc<Backend>,
        key: MasterKey,
        access: Access,
        timing: Timing,
        on_wait: &dyn Fn(&str),
    ) -> Result<Self> {
        let cipher = Cipher::new(&key);
        let open = unopened(&backend).and_then(|it| it.open(&Credentials::Masterkey(key)));
        let open = explain(&backend, "open the repository", open)?;

        let lock = Lock::new(&backend, cipher.clone(), timing)?;
        let lock_warning = match lock.acquire(Mode::Shared, on_wait) {
            Err(RepositoryError::Io(cause)) if access == Access::Read => {
                Some(format!("reading the repository without a lock, so nothing may prune it meanwhile: {cause}"))
            }
            acquired => acquired.map(|()| None)?,
        };

        let mut repository = Self {
            backend,
            cipher,
            lock,
            open,
            snapshots: Vec::new(),
            unreadable_snapshots: Vec::new(),
            corrupt_packs: HashMap::new(),
            lock_warning,
            index_warning: None,
            index_files: Vec::new(),
            view: View::Reading,
            overlay: None,
            index: None,
        };
        repository.reload()?;
        Ok(repository)
    }

    /// Reads the present snapshots. They come before the index, which then covers all of them.
    pub(crate) fn reload(&mut self) -> Result<()> {
        let (mut snapshots, mut unreadable) = (Vec::new(), Vec::new());
        for id in self.backend.fetch_all(FileType::Snapshot)? {
            match self.open.get_file::<SnapshotFile>(&id.into()) {
                Ok(snapshot) => snapshots.push(SnapshotFile { id: id.into(), ..snapshot }),
                Err(_) => unreadable.push(id),
            }
        }

        (self.snapshots, self.unreadable_snapshots) = (snapshots, unreadable);
        self.set_view(View::Reading);
        Ok(())
    }

    /// Describes the problems that did not stop the work so far. Damage to the index shows only after data has been read.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let snapshots = self.unreadable_snapshots.iter().map(|id| {
            format!(
                "{} of the repository is unreadable, so a backup or a volume may be missing, and no space is freed: \
                 restore or delete that file, or run `bireme volume check --repair`",
                backend::name(FileType::Snapshot, id)
            )
        });
        let others = self.lock_warning.iter().chain(&self.index_warning).cloned();
        snapshots.chain(others).chain(self.lock.warnings()).collect()
    }

    /// Describes the location for messages.
    #[must_use]
    pub fn location(&self) -> String {
        self.backend.location()
    }

    /// Returns the random ID that the repository got at its creation.
    #[must_use]
    pub fn id(&self) -> String {
        self.open.config().id.to_hex().as_str().to_owned()
    }

    /// Returns the UID of each volume that has one, by the ID of its backup and its name.
    pub(crate) fn uids(&self) -> HashMap<(&str, &str), &str> {
        self.snapshots.iter().filter_map(|it| Some(((tag(it, BACKUP_TAG)?, name(it)), tag(it, UID_TAG)?))).collect()
    }

    /// Lists the backups, the newest first.
    #[must_use]
    pub fn backups(&self) -> Vec<Backup> {
        let backup = |last: &SnapshotFile| {
            let id = tag(last, BACKUP_TAG)?;
            let size = |snapshot: &SnapshotFile| snapshot.summary.as_ref().map_or(0, |sum| sum.total_bytes_processed);
            let volumes = self.snapshots_of(id).filter(|it| name(it) != CLUSTER);
            let volumes: BTreeMap<String, u64> = volumes.map(|it| (name(it).to_owned(), size(it))).collect_btree();
            let total = count(last, MISSED_TAG)?.saturating_add(count(last, VOLUMES_TAG).unwrap_or(volumes.len()));
            Some(Backup {
                id: id.to_owned(),
                time: last.time.timestamp(),
                cluster: tag(last, CLUSTER_TAG)?.to_owned(),
                missed: total.saturating_sub(volumes.len()),
                volumes: volumes.into_iter().collect(),
            })
        };

        let mut backups: Vec<Backup> =
            self.snapshots.iter().filter(|it| name(it) == CLUSTER).filter_map(backup).collect();
        backups.sort_by(|a, b| (b.time, &b.id).cmp(&(a.time, &a.id)));
        // An interrupted reduction leaves two last snapshots.
        backups.dedup_by(|a, b| a.id == b.id);
        backups
    }

    /// Returns the ID and the start of the newest backup that has snapshots of volumes, but lacks its last snapshot.
    #[must_use]
    pub fn newest_unfinished(&self) -> Option<(&str, Timestamp)> {
        let finished: HashSet<&str> =
            self.snapshots.iter().filter(|it| name(it) == CLUSTER).filter_map(|it| tag(it, BACKUP_TAG)).collect();
        let all = self.snapshots.iter().filter_map(|it| Some((tag(it, BACKUP_TAG)?, it.time.timestamp())));
        all.filter(|(id, _)| !finished.contains(id)).max_by_key(|(_, time)| *time)
    }

    /// Whether a backup has expired, and remains only with the volumes that no later backup has.
    #[must_use]
    pub fn is_reduced(&self, backup: &Backup) -> bool {
        self.snapshots_of(&backup.id).any(|snapshot| snapshot.tags.contains(REDUCED_TAG))
    }

    /// Returns the snapshots of the backup with an ID.
    pub(crate) fn snapshots_of<'a>(&'a self, id: &'a str) -> impl Iterator<Item = &'a SnapshotFile> {
        self.snapshots.iter().filter(move |snapshot| tag(snapshot, BACKUP_TAG) == Some(id))
    }

    /// Converts the result of a call to the library.
    pub(crate) fn explain<T>(&self, attempt: &'static str, result: RusticResult<T>) -> Result<T> {
        explain(&self.backend, attempt, result)
    }

    /// Compares the index with the packs. The result decides which blobs [`Self::indexed`] offers.
    pub(crate) fn survey(&mut self) -> Result<IndexState> {
        let state = IndexState::read(self)?;
        self.overlay = Some(state.overlay(self.view, &self.cipher)?);
        self.index_files = state.files.iter().map(|(id, _)| *id).collect();
        self.forget_index();

        let damage = state.damage();
        if let Some((file, fault)) = damage.first() {
            let others =
                if damage.len() > 1 { format!(", and {} more are damaged", damage.len() - 1) } else { String::new() };
            self.index_warning = Some(format!(
                "the repository's file {file} {fault}{others}: `bireme volume check` names the backups that this affects"
            ));
        }
        Ok(state)
    }

    /// Returns the repository with its index.
    pub(crate) fn indexed(&mut self) -> Result<Arc<Indexed>> {
        if self.overlay.is_none() {
            self.survey()?;
        }
        let index = match self.index.take() {
            Some(index) => index,
            None => {
                // Indexing consumes a repository.
                let load = || unopened(&self.backend)?.open(&Credentials::Masterkey(self.open.key()))?.to_indexed();
                let loaded = self.backend.with_overlay(self.overlay.clone().unwrap_or_default(), load);
                Arc::new(self.explain("read the index", loaded)?)
            }
        };
        Ok(Arc::clone(self.index.insert(index)))
    }

    /// Makes the next use of the index load it again.
    pub(crate) fn forget_index(&mut self) {
        self.index = None;
    }

    /// Makes the next use of the index start with a survey for this purpose.
    pub(crate) fn set_view(&mut self, view: View) {
        (self.view, self.overlay, self.index) = (view, None, None);
    }

    /// Whether an index file has been removed since the last survey.
    pub(crate) fn was_pruned(&self) -> Result<bool> {
        let present: HashSet<Id> = self.backend.ids(FileType::Index)?.into_iter().collect();
        Ok(!self.index_files.iter().all(|file| present.contains(file)))
    }
}

pub(crate) fn unopened(backend: &Arc<Backend>) -> RusticResult<rustic_core::Repository<()>> {
    let backends = RepositoryBackends::new(Arc::clone(backend) as _, None);
    rustic_core::Repository::new(&RepositoryOptions::default().no_cache(true), &backends)
}

/// A failure of the storage is an error even if the library has continued after it, and has the better message.
fn explain<T>(backend: &Backend, attempt: &'static str, result: RusticResult<T>) -> Result<T> {
    backend.take_failure()?;
    result.map_err(failed(attempt))
}
