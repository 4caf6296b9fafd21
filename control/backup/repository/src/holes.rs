//! Stores the holes of sparse files without reading them.
//!
//! restic's format has no holes, but a file can list the same blob of zeros any number of times. The library hashes every
//! byte that it stores, so it gets only the start of each long hole. The rest is added to the snapshot's trees afterwards.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use rustic_core::repofile::{BlobType, ConfigFile, SnapshotFile};
use rustic_core::{DataId, TreeId};
use std_ext::CollectBTree;

use crate::cipher::hash;
use crate::packs::Pack;
use crate::repository::{self, Indexed};
use crate::{Repository, RepositoryError, Result};

/// Maximum size of the files of a volume in TiB, including their holes. A tree has 9 MB for each TiB of holes.
pub(crate) const VOLUME_TIB_MAX: usize = 16;

/// Sizes of the blobs of zeros: the largest blob that restic creates, and the one that it creates for zeros.
const LARGE_BLOB: u32 = 8 << 20;
const SMALL_BLOB: u32 = 512 << 10;
/// Number of bytes that the content-defined chunker looks at to find the end of a blob.
const CHUNKER_WINDOW: usize = 64;

/// A hole that the library has got in part.
#[derive(Debug)]
pub(crate) struct Hole {
    /// The offsets of that part, among the bytes that the library has got.
    pub(crate) stored: Range<u64>,
    /// The length of the rest.
    pub(crate) omitted: u64,
}

/// The long holes of files, by the paths in their volume, in the order of their offsets.
pub(crate) type Holes = BTreeMap<PathBuf, Vec<Hole>>;

/// Returns a number of zeros within which the library ends a blob. Omitting multiples of it shifts no later blob.
pub(crate) fn unit(config: &ConfigFile) -> u64 {
    (config.chunk_size().max(config.chunk_min_size() + CHUNKER_WINDOW) as u64).next_multiple_of(SMALL_BLOB.into())
}

impl Repository {
    /// Replaces a new snapshot with one whose files have all of their holes.
    pub(crate) fn add_holes(&mut self, shortened: SnapshotFile, holes: Holes) -> Result<SnapshotFile> {
        if holes.is_empty() {
            return Ok(shortened);
        }
        let omitted: u64 = holes.values().flatten().map(|hole| hole.omitted).sum();
        let root = Path::new(repository::name(&shortened));
        let holes = holes.into_iter().map(|(path, holes)| (root.join(path), holes)).collect_btree();

        self.forget_index();
        let (index, mut data) = (self.indexed()?, Pack::new(BlobType::Data));
        let mut zero_blob = |size: u32| {
            let zeros = vec![0; size as usize];
            let id = DataId::from(hash(&zeros));
            if index.get_index_entry(&id).is_ok() { Ok(id) } else { data.add(self, &zeros).map(|()| id) }
        };
        let (large, small) = (zero_blob(LARGE_BLOB)?, zero_blob(SMALL_BLOB)?);

        let trees = Pack::new(BlobType::Tree);
        let mut editor = TreeEditor { repository: self, index: &index, holes, large, small, trees };
        let mut snapshot = SnapshotFile { tree: editor.edit(shortened.tree, Path::new(""))?, ..shortened.clone() };
        snapshot.summary.iter_mut().for_each(|summary| summary.total_bytes_processed += omitted);
        let TreeEditor { holes, trees, .. } = editor;
        if let Some(path) = holes.keys().next() {
            return Err(incomplete(path));
        }

        self.write_packs([data, trees])?;
        let snapshot = self.write_snapshot(snapshot)?;
        self.explain("save the snapshot", self.open.delete_snapshots(&[shortened.id]))?;
        Ok(snapshot)
    }
}

fn incomplete(path: &Path) -> RepositoryError {
    RepositoryError::Incomplete(format!("{path:?}"))
}

struct TreeEditor<'a> {
    repository: &'a Repository,
    index: &'a Indexed,
    /// The holes that have yet to be added, by the paths in the snapshot.
    holes: Holes,
    /// The blobs of zeros.
    large: DataId,
    small: DataId,
    /// The new trees.
    trees: Pack,
}

impl TreeEditor<'_> {
    /// Returns the tree that replaces that of a directory.
    fn edit(&mut self, id: TreeId, directory: &Path) -> Result<TreeId> {
        let mut tree = self.repository.explain("read the new snapshot", self.index.get_tree(&id))?;
        for node in &mut tree.nodes {
            let path = directory.join(node.name());
            if let Some(holes) = self.holes.remove(&path) {
                let content = self.complete(node.content.as_deref().unwrap_or_default(), &holes);
                node.content = Some(content.ok_or_else(|| incomplete(&path))?);
            } else if let Some(subtree) = node.subtree
                && self.holes.range(path.clone()..).next().is_some_and(|(file, _)| file.starts_with(&path))
            {
                node.subtree = Some(self.edit(subtree, &path)?);
            }
        }

        let (blob, id) = tree.serialize().map_err(io::Error::other)?;
        if self.index.get_index_entry(&id).is_err() {
            self.trees.add(self.repository, &blob)?;
        }
        Ok(id)
    }

    /// Inserts each hole's omitted zeros where a blob ends in its stored part. `None` if there is no such place.
    fn complete(&self, stored: &[DataId], holes: &[Hole]) -> Option<Vec<DataId>> {
        let (mut content, mut stored, mut offset) = (Vec::new(), stored.iter(), 0);
        for hole in holes {
            while offset < hole.stored.start {
                let blob = stored.next()?;
                offset += u64::from(self.index.get_index_entry(blob).ok()?.data_length());
                content.push(*blob);
            }
            if offset > hole.stored.end {
                return None;
            }

            let (large, rest) = (hole.omitted / u64::from(LARGE_BLOB), hole.omitted % u64::from(LARGE_BLOB));
            content.extend((0..large).map(|_| self.large));
            content.extend((0..rest / u64::from(SMALL_BLOB)).map(|_| self.small));
        }
        content.extend(stored);
        Some(content)
    }
}
