//! Reads the files and volumes of a backup.

use std::io::Write;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use rustic_core::repofile::{BlobType, Node, SnapshotFile};
use rustic_core::{BlobId, LsOptions};
use volume_transfer::{CHUNK_SIZE, Item};

use crate::repository::{self, BACKUP_TAG, CLUSTER, Indexed};
use crate::{Backup, ProgressCallback, Repository, RepositoryError, Result, node};

impl Repository {
    fn snapshot(&self, backup: &Backup, name: &str) -> Result<&SnapshotFile> {
        let is_wanted =
            |it: &&SnapshotFile| repository::name(it) == name && repository::tag(it, BACKUP_TAG) == Some(&backup.id);
        let missing = || RepositoryError::NotInBackup { backup: backup.id.clone(), name: name.to_owned() };
        self.snapshots.iter().find(is_wanted).ok_or_else(missing)
    }

    /// Writes one of the files that were passed to [`BackupWriter::commit`](crate::BackupWriter::commit).
    ///
    /// # Errors
    /// If it is missing or damaged, or cannot be written.
    pub fn read_file(&mut self, backup: &Backup, name: &str, out: &mut dyn Write) -> Result<()> {
        let (index, path) = (self.indexed()?, Path::new(CLUSTER).join(name));
        let node =
            self.explain("read the backup", index.node_from_path(self.snapshot(backup, CLUSTER)?.tree, &path))?;
        self.read_content(&index, &path, &node, &mut |blob| Ok(out.write_all(&blob)?))
    }

    /// Passes the entries and content of a volume to `send`, without the final [`Item::End`].
    ///
    /// # Errors
    /// If the volume is missing or damaged, or `send` fails.
    pub fn read_volume(
        &mut self,
        backup: &Backup,
        name: &str,
        send: &mut dyn FnMut(Item) -> volume_transfer::Result<()>,
        progress: &ProgressCallback,
    ) -> Result<()> {
        let (index, snapshot) = (self.indexed()?, self.snapshot(backup, name)?);
        let total = snapshot.summary.as_ref().map_or(0, |summary| summary.total_bytes_processed);
        let root = self.explain("read the backup", index.node_from_path(snapshot.tree, Path::new(name)))?;
        let below = self.explain("read the backup", index.ls(&root, &LsOptions::default()))?;

        let mut done = 0;
        for item in [Ok((PathBuf::new(), root))].into_iter().chain(below) {
            let (path, node) = self.explain("read the backup", item)?;
            let Some(entry) = node::to_entry(&path, &node) else { continue };
            send(Item::Entry(entry))?;

            self.read_content(&index, &path, &node, &mut |blob| {
                done += blob.len() as u64;
                progress(done, total);
                Ok(blob.chunks(CHUNK_SIZE).try_for_each(|chunk| send(Item::Data(blob.slice_ref(chunk))))?)
            })?;
        }
        Ok(())
    }

    fn read_content(
        &self,
        index: &Indexed,
        path: &Path,
        node: &Node,
        out: &mut dyn FnMut(Bytes) -> Result<()>,
    ) -> Result<()> {
        let mut size = 0;
        for id in node.content.iter().flatten() {
            let blob =
                self.explain("read a file of the backup", index.get_blob_cached(&BlobId::from(**id), BlobType::Data))?;
            size += blob.len() as u64;
            out(blob)?;
        }

        let is_complete = !node.is_file() || size == node.meta.size;
        if is_complete { Ok(()) } else { Err(RepositoryError::Incomplete(format!("{path:?}"))) }
    }
}
