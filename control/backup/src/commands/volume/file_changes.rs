//! Compares the files of a volume with those in a backup, by their names, types, sizes and modification times.

use std::collections::BTreeMap;
use std::fmt;

use std_ext::CollectBTree;
use volume_transfer::{Entry, Kind};

/// Numbers of files that a restore would add, change and remove. Directories are not counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct FileChanges {
    added: usize,
    changed: usize,
    removed: usize,
}

impl FileChanges {
    pub(super) fn between(present: &[Entry], saved: &[Entry]) -> Self {
        let is_file = |entry: &&Entry| entry.kind != Kind::Directory;
        let mut present: BTreeMap<&[u8], &Entry> =
            present.iter().filter(is_file).map(|it| (&*it.path, it)).collect_btree();
        let mut changes = Self::default();

        for entry in saved.iter().filter(is_file) {
            match present.remove(&*entry.path) {
                None => changes.added += 1,
                Some(it) if (&it.kind, it.size, it.modified) != (&entry.kind, entry.size, entry.modified) => {
                    changes.changed += 1;
                }
                Some(_) => {}
            }
        }
        Self { removed: present.len(), ..changes }
    }

    pub(super) fn is_empty(self) -> bool {
        self == Self::default()
    }
}

impl fmt::Display for FileChanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} added, {} changed, {} removed", self.added, self.changed, self.removed)
    }
}
