//! Reads the files and volumes of a backup.

use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use rustic_core::repofile::{BlobType, Node, SnapshotFile};
use rustic_core::{BlobId, DataId, LsOptions};
use volume_transfer::{CHUNK_SIZE, Item};

use crate::repository::{self, BACKUP_TAG, CLUSTER, Indexed};
use crate::{Backup, ProgressCallback, Repository, RepositoryError, Result, node};

/// Maximum number of blobs of zeros that are remembered. They differ only in their length.
const ZERO_BLOBS_MAX: usize = 4096;
static ZEROS: [u8; 4096] = [0; 4096];

/// The lengths of blobs that have only zeros. A hole repeats such a blob, which is then read only once.
type ZeroBlobs = HashMap<DataId, u64>;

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
        self.read_content(&index, &path, &node, &mut ZeroBlobs::new(), &mut |item, length| match item {
            Item::Data(data) => Ok(out.write_all(&data)?),
            _ => Ok(io::copy(&mut io::repeat(0).take(length), out).map(drop)?),
        })
    }

    /// Passes the entries and content of a volume to `send`, without the final [`Item::End`]. Blobs of zeros become holes.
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

        let (mut done, mut zero_blobs) = (0, ZeroBlobs::new());
        for item in [Ok((PathBuf::new(), root))].into_iter().chain(below) {
            let (path, node) = self.explain("read the backup", item)?;
            let Some(entry) = node::to_entry(&path, &node) else { continue };
            send(Item::Entry(entry))?;

            self.read_content(&index, &path, &node, &mut zero_blobs, &mut |item, length| {
                done += length;
                progress(done, total);
                Ok(send(item)?)
            })?;
        }
        Ok(())
    }

    /// Lists the entries of a volume, without reading their content.
    ///
    /// # Errors
    /// If the volume is missing or damaged.
    pub fn list_volume(&mut self, backup: &Backup, name: &str) -> Result<Vec<volume_transfer::Entry>> {
        let (index, snapshot) = (self.indexed()?, self.snapshot(backup, name)?);
        let root = index.node_from_path(snapshot.tree, Path::new(name));
        let nodes =
            root.and_then(|root| index.ls(&root, &LsOptions::default())?.collect::<std::result::Result<Vec<_>, _>>());
        Ok(self
            .explain("read the backup", nodes)?
            .iter()
            .filter_map(|(path, node)| node::to_entry(path, node))
            .collect())
    }

    /// Passes the data and holes of a file to `out`, each with its length.
    fn read_content(
        &self,
        index: &Indexed,
        path: &Path,
        node: &Node,
        zero_blobs: &mut ZeroBlobs,
        out: &mut dyn FnMut(Item, u64) -> Result<()>,
    ) -> Result<()> {
        let (mut size, mut hole) = (0, 0);
        for id in node.content.iter().flatten() {
            if let Some(length) = zero_blobs.get(id) {
                (size, hole) = (size + length, hole + length);
                continue;
            }
            if hole > 0 {
                out(Item::Hole(hole), hole)?;
                hole = 0;
            }

            let blob =
                self.explain("read a file of the backup", index.get_blob_cached(&BlobId::from(**id), BlobType::Data))?;
            let length = blob.len() as u64;
            size += length;
            if blob.chunks(ZEROS.len()).all(|part| *part == ZEROS[..part.len()]) {
                hole = length;
                zero_blobs.extend((zero_blobs.len() < ZERO_BLOBS_MAX).then_some((*id, length)));
            } else {
                blob.chunks(CHUNK_SIZE)
                    .try_for_each(|part| out(Item::Data(blob.slice_ref(part)), part.len() as u64))?;
            }
        }
        if hole > 0 {
            out(Item::Hole(hole), hole)?;
        }

        let is_complete = !node.is_file() || size == node.meta.size;
        if is_complete { Ok(()) } else { Err(RepositoryError::Incomplete(format!("{path:?}"))) }
    }
}
