//! Verifies that the repository has all data to which a snapshot refers.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use rustic_core::repofile::{BlobType, IndexPack, PackId, SnapshotFile};
use rustic_core::{FileType, TreeId};

use crate::backend::{Backend, if_present, in_parallel};
use crate::cipher::hash;
use crate::index::{IndexState, View};
use crate::packs::intact_blobs;
use crate::repository::{CLUSTER, Indexed, name};
use crate::{Repository, RepositoryError, Result};

/// The state of a snapshot, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Condition {
    Intact,
    ContentMissing,
    TreeMissing,
    TreeUnreadable,
}

/// Reads the trees of snapshots, and looks up their files' content in the index.
#[derive(Debug)]
pub(crate) struct TreeWalker {
    backend: Arc<Backend>,
    index: Arc<Indexed>,
    /// The trees of the intact snapshots so far.
    intact: HashSet<TreeId>,
    /// The packs that the snapshots so far need.
    pub used_packs: HashSet<PackId>,
}

impl TreeWalker {
    pub(crate) fn walk(&mut self, snapshot: &SnapshotFile) -> Result<Condition> {
        let (mut due, mut seen, mut condition) = (vec![snapshot.tree], HashSet::new(), Condition::Intact);
        while let Some(id) = due.pop() {
            if self.intact.contains(&id) || !seen.insert(id) {
                continue;
            }
            let Ok(entry) = self.index.get_index_entry(&id) else {
                condition = condition.max(Condition::TreeMissing);
                continue;
            };
            self.used_packs.insert(entry.pack);
            let Ok(tree) = self.index.get_tree(&id) else {
                // A storage that does not answer says nothing about the snapshot.
                self.backend.take_failure()?;
                condition = Condition::TreeUnreadable;
                continue;
            };

            due.extend(tree.nodes.iter().filter_map(|node| node.subtree));
            for blob in tree.nodes.iter().flat_map(|node| node.content.iter().flatten()) {
                match self.index.get_index_entry(blob) {
                    Ok(entry) => self.used_packs.extend([entry.pack]),
                    Err(_) => condition = condition.max(Condition::ContentMissing),
                }
            }
        }

        if condition == Condition::Intact {
            self.intact.extend(seen);
        }
        Ok(condition)
    }
}

impl Repository {
    pub(crate) fn walker(&mut self) -> Result<TreeWalker> {
        let (index, backend) = (self.indexed()?, Arc::clone(&self.backend));
        Ok(TreeWalker { backend, index, intact: HashSet::new(), used_packs: HashSet::new() })
    }

    /// Reads packs, and remembers those whose content does not match their ID. The next survey takes them into account.
    pub(crate) fn read_packs(&mut self, packs: &[&IndexPack]) -> Result<()> {
        let (backend, cipher) = (&self.backend, &self.cipher);
        let damaged = in_parallel(packs, |pack| {
            let content = if_present(backend.read(FileType::Pack, &pack.id))?.filter(|it| hash(it) != *pack.id);
            Ok(content.map(|content| (pack.id, intact_blobs(cipher, pack, &content))))
        })?;
        self.corrupt_packs.extend(damaged.into_iter().flatten());
        Ok(())
    }

    /// Reads all packs with trees. The trees below an unreadable one are unknown, and may be damaged as well.
    pub(crate) fn read_tree_packs(&mut self) -> Result<()> {
        let state = self.survey()?;
        let mut packs = state.packs();
        packs.retain(|pack| pack.blob_type() == BlobType::Tree);
        self.read_packs(&packs)
    }

    /// Whether a backup can build on a snapshot. The library takes unchanged trees from it without looking for them.
    pub(crate) fn is_usable_parent(&mut self, parent: &SnapshotFile) -> Result<bool> {
        let condition = self.walker()?.walk(parent)?;
        if condition == Condition::TreeUnreadable {
            self.read_tree_packs()?;
            self.set_view(View::Writing);
        }
        Ok(condition <= Condition::ContentMissing)
    }

    /// Checks that the storage has the snapshots of a backup's volumes, and all data of these and of its last snapshot.
    pub(crate) fn verify_backup(
        &mut self,
        id: &str,
        volumes: &BTreeMap<String, TreeId>,
        last: &SnapshotFile,
    ) -> Result<IndexState> {
        // Retention must not take the remains of a failed attempt for a copy of its volume.
        self.reload()?;
        let is_left_over = |it: &&SnapshotFile| name(it) != CLUSTER && volumes.get(name(it)) != Some(&it.tree);
        self.delete_snapshots(self.snapshots_of(id).filter(is_left_over))?;

        let state = self.survey()?;
        let mut walker = self.walker()?;
        let damaged: Vec<PackId> =
            state.packs().into_iter().filter(|it| state.fault(it).is_some()).map(|it| it.id).collect();

        let find = |volume: &str| self.snapshots_of(id).find(|it| name(it) == volume && !is_left_over(it));
        let snapshots = volumes.keys().map(|volume| (volume.as_str(), find(volume)));
        for (volume, snapshot) in snapshots.chain([(CLUSTER, Some(last))]) {
            let condition = snapshot.map(|snapshot| walker.walk(snapshot)).transpose()?;
            if condition != Some(Condition::Intact) || damaged.iter().any(|pack| walker.used_packs.contains(pack)) {
                return Err(RepositoryError::Incomplete(volume.to_owned()));
            }
        }

        // An index entry takes precedence over a mark for deletion, and adding one needs no exclusive lock.
        self.add_to_index(state.not_indexed(&walker.used_packs).into_iter().cloned())?;
        Ok(state)
    }
}
