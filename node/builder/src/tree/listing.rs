//! A tree whose metadata is in memory.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::ops::Bound;
use std::path::{Component, Path, PathBuf};

use registry_client::unpack::{ACCESS_ACL, DEFAULT_ACL};
use std_ext::CollectBTree;

use super::{Entry, Tree};
use crate::contract::FileKind;

/// Maximum length of a path in bytes, as in Linux.
const PATH_LENGTH_MAX: usize = 4096;

/// Files by their paths, which sort in the order of a walk.
#[derive(Clone, Debug, Default)]
pub(crate) struct Listing(BTreeMap<PathBuf, Entry>);

impl Listing {
    pub(crate) fn get(&self, path: &Path) -> Option<&Entry> {
        self.0.get(path)
    }

    pub(crate) fn insert(&mut self, entry: Entry) {
        self.0.insert(entry.info.path.clone(), entry);
    }

    /// Removes everything below a directory.
    pub(crate) fn clear(&mut self, directory: &Path) {
        let later = self.0.range::<Path, _>((Bound::Excluded(directory), Bound::Unbounded)).map(|(path, _)| path);
        let below: Vec<PathBuf> = later.take_while(|path| path.starts_with(directory)).cloned().collect();
        for path in below {
            self.0.remove(&path);
        }
    }

    pub(crate) fn into_entries(self) -> Vec<Entry> {
        self.0.into_values().collect()
    }

    /// Returns the files of a context, which belong to root and have no ACLs, because the client's users mean nothing here.
    pub(crate) fn of_context(entries: Vec<Entry>) -> Self {
        let owned_by_root = |mut entry: Entry| {
            (entry.info.uid, entry.info.gid) = (0, 0);
            entry.info.xattrs.retain(|name, _| name != ACCESS_ACL && name != DEFAULT_ACL);
            (entry.info.path.clone(), entry)
        };
        Self(entries.into_iter().map(owned_by_root).collect_btree())
    }
}

impl Tree for Listing {
    fn entry(&self, path: &Path) -> io::Result<Option<Entry>> {
        let root = || path.as_os_str().is_empty().then(|| Entry::new(path, FileKind::Directory, 0o755));
        Ok(self.get(path).cloned().or_else(root))
    }

    fn names(&self, directory: &Path) -> io::Result<Vec<OsString>> {
        let later = self.0.range::<Path, _>((Bound::Excluded(directory), Bound::Unbounded)).map(|(path, _)| path);
        let children =
            later.take_while(|path| path.starts_with(directory)).filter(|path| path.parent() == Some(directory));
        Ok(children.filter_map(|path| path.file_name()).map(ToOwned::to_owned).collect())
    }
}

/// Normalizes a path that a client or an archive has given. A leading slash is dropped, as tar does.
pub(crate) fn checked_path(path: &Path) -> io::Result<PathBuf> {
    if path.as_os_str().len() > PATH_LENGTH_MAX {
        return Err(io::Error::other(format!("a path has more than {PATH_LENGTH_MAX} bytes")));
    }
    if path.components().any(|part| part == Component::ParentDir) {
        return Err(io::Error::other(format!("the path {} leads out of its root", path.display())));
    }
    Ok(path.components().filter(|part| matches!(part, Component::Normal(_))).collect())
}
