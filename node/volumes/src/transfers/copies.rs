//! The node's records of its spare copies.
//!
//! They are files on the node rather than API objects, because Docker volumes have none, and because a control plane that
//! is restored from a backup must not make the node forget or delete a copy. A record is written before its directory, and
//! deleted after it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use file_io::file_tree::remove_tree;
use runtime_contract::runfile;
use seam::blocking;
use serde::{Deserialize, Serialize};
use volume_transfer::{CopyState, SpareCopy, VolumeId};

use super::docker_copies::PendingInstall;
use super::{Result, SessionError, describe_volume, lock_volumes};
use crate::context::Context;
use crate::provisioned::VolumeRoot;

/// Maximum length of the ID of a copy.
const ID_LENGTH_MAX: usize = 32;
/// Maximum time to wait for the end of the session that has staged a copy. Its client may have just disconnected.
const HOLD_TIMEOUT: Duration = Duration::from_secs(2);

/// The record of a spare copy.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct CopyRecord {
    pub copy: SpareCopy,
    /// Present while the directory is being exchanged with that of its Docker volume.
    pub install: Option<PendingInstall>,
    /// The labels of a Docker volume, in case it is removed before an undo.
    pub labels: BTreeMap<String, String>,
}

impl CopyRecord {
    pub(super) fn new(context: &Context, id: String, volume: VolumeId, path: &Path, state: CopyState) -> Self {
        let (path, since) = (path.to_string_lossy().into_owned(), context.seam.now().as_second());
        Self { copy: SpareCopy { id, volume, path, state, since }, install: None, labels: BTreeMap::new() }
    }

    pub(super) fn path(&self) -> PathBuf {
        PathBuf::from(&self.copy.path)
    }
}

pub(super) fn new_id(context: &Context) -> String {
    format!("{:08x}", context.seam.uuid().as_fields().0)
}

/// Keeps other commands from deleting a staged copy, until the returned guard is dropped.
pub(super) async fn hold(context: &Context, id: &str) -> Box<dyn Send + Sync> {
    Box::new(context.transfers.locks.lock(&format!("copy {id}")).await)
}

/// Deletes a directory of a volume.
pub(super) fn remove_directory(path: &Path, root: &VolumeRoot) -> io::Result<()> {
    let was_in_root = path.starts_with(&root.0) && path.exists();
    let removed = remove_tree(path).and_then(|()| if was_in_root { root.forget_if_empty() } else { Ok(()) });
    removed.map_err(|cause| io::Error::new(cause.kind(), format!("remove {}: {cause}", path.display())))
}

/// The records of a node. A caller that changes one holds the lock of its volume.
#[derive(Clone, Copy)]
pub(super) struct CopyRecords<'a>(&'a Context);

impl<'a> CopyRecords<'a> {
    pub(super) fn of(context: &'a Context) -> Self {
        Self(context)
    }

    fn directory(self) -> PathBuf {
        self.0.dir.join("volume-copies")
    }

    fn file(self, id: &str) -> Result<PathBuf> {
        if !(1..=ID_LENGTH_MAX).contains(&id.len()) || !id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(SessionError::Refused(format!("{id:?} is not the ID of a copy")));
        }
        Ok(self.directory().join(format!("{id}.json")))
    }

    /// Lists all records. The directory of a damaged one is left alone.
    pub(super) async fn list(self) -> Result<Vec<CopyRecord>> {
        let directory = self.directory();
        blocking(move || {
            let entries = match fs::read_dir(directory) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
                entries => entries?,
            };

            let mut records = Vec::new();
            for entry in entries {
                let path = entry?.path();
                match path.extension().filter(|it| *it == "json").map(|_| runfile::read::<CopyRecord>(&path)) {
                    Some(Ok(record)) => records.extend(record),
                    Some(Err(error)) => tracing::warn!(%error, "cannot read the record of a spare copy of a volume"),
                    None => {}
                }
            }
            Ok(records)
        })
        .await
    }

    /// Lists the copies whose directories exist.
    pub(super) async fn list_existing(self) -> Result<Vec<SpareCopy>> {
        let records = self.list().await?;
        blocking(move || Ok(records.into_iter().filter(|it| it.path().exists()).map(|it| it.copy).collect())).await
    }

    pub(super) async fn find(self, id: &str) -> Result<Option<CopyRecord>> {
        let file = self.file(id)?;
        blocking(move || Ok(runfile::read(&file)?)).await
    }

    /// Returns a copy if it has all files of a volume.
    pub(super) async fn find_complete(self, id: &str, volume: &VolumeId) -> Result<Option<CopyRecord>> {
        let record = self.find(id).await?;
        let record = record.filter(|it| it.copy.volume == *volume && it.copy.state != CopyState::Incomplete);
        blocking(move || Ok(record.filter(|record| record.path().exists()))).await
    }

    pub(super) async fn save(self, record: &CopyRecord) -> Result<()> {
        let (directory, file, record) = (self.directory(), self.file(&record.copy.id)?, record.clone());
        let saved = blocking(move || {
            fs::create_dir_all(&directory).and_then(|()| file_io::sync_parent(&directory))?;
            Ok(runfile::write_durably(&file, &record)?)
        });
        let saved = saved.await;
        self.0.transfers.has_new_copy.notify_one();
        saved
    }

    /// Deletes only the record.
    pub(super) async fn forget(self, record: &CopyRecord) -> Result<()> {
        let file = self.file(&record.copy.id)?;
        blocking(move || Ok(fs::remove_file(&file).and_then(|()| file_io::sync_parent(&file))?)).await
    }

    /// Deletes a copy. If its disk is absent, the record stays, so that the copy is deleted when the disk returns.
    pub(super) async fn delete(self, record: &CopyRecord) -> Result<()> {
        // A deletion that is interrupted must not leave what looks like a whole copy.
        let mut doomed = record.clone();
        (doomed.copy.state, doomed.install) = (CopyState::Incomplete, None);
        // A full disk must not keep its own cleanup from running.
        if record.copy.state != CopyState::Incomplete && self.save(&doomed).await.is_err() {
            self.forget(record).await?;
        }

        let (path, root, file) = (record.path(), self.0.volume_root.clone(), self.file(&record.copy.id)?);
        blocking(move || {
            if path.starts_with(&root.0) && !path.exists() && root.is_away(&path)? {
                return Ok(());
            }
            remove_directory(&path, &root)?;
            Ok(remove_tree(file)?)
        })
        .await
    }

    /// Whether a transfer in progress may need a copy.
    pub(super) async fn is_needed(self, record: &CopyRecord) -> Result<bool> {
        let VolumeId::Persistent(name) = &record.copy.volume else { return Ok(record.install.is_some()) };
        if record.copy.state == CopyState::Incomplete {
            return Ok(false);
        }

        let transfer = self.0.cluster.volume(name).await?.and_then(|volume| volume.transfer);
        // An undo gives a replaced copy a path that cannot be derived from it.
        Ok(transfer.is_some_and(|it| record.copy.state != CopyState::Staged || it.to.path.ends_with(&record.copy.id)))
    }

    /// Deletes the staged and incomplete copies of a volume that no transfer needs, and no session holds.
    pub(super) async fn delete_staged(self, volume: &VolumeId) -> Result<()> {
        let _lock = lock_volumes(self.0, std::slice::from_ref(volume)).await?;
        for record in self.list().await? {
            let is_staged = record.copy.volume == *volume && record.copy.expiry().is_none();
            // A command announces its transfer before it ends its session, so the session is checked first.
            let is_released =
                is_staged && self.0.seam.timeout(HOLD_TIMEOUT, hold(self.0, &record.copy.id)).await.is_ok();
            if is_released && !self.is_needed(&record).await? {
                self.delete(&record).await?;
            }
        }
        Ok(())
    }

    /// Deletes a replaced copy before it expires.
    pub(super) async fn delete_replaced(self, id: &str) -> Result<()> {
        let Some(CopyRecord { copy, .. }) = self.find(id).await? else { return Ok(()) };
        let _lock = lock_volumes(self.0, std::slice::from_ref(&copy.volume)).await?;
        let Some(record) = self.find(id).await?.filter(|it| it.copy.expiry().is_some()) else { return Ok(()) };

        if self.is_needed(&record).await? {
            let volume = describe_volume(&copy.volume);
            return Err(SessionError::Refused(format!("{volume} is being moved or restored: try again afterwards")));
        }
        self.delete(&record).await
    }
}
