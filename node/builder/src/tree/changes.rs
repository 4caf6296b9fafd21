//! Files that are added to a tree, which become a layer.

use std::collections::HashSet;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use super::{Entry, Listing, Tree, follow, resolve};
use crate::contract::FileKind;

/// A tree with additions. They include the parents of each file, so that their layer does not depend on the tree.
pub(crate) struct Changes<'a> {
    base: &'a dyn Tree,
    added: Listing,
    /// Directories that are new or have replaced another type of file, so that the base has nothing below them.
    fresh: HashSet<OsString>,
    /// Owner of the directories that are created because they are missing.
    owner: (u32, u32),
}

impl<'a> Changes<'a> {
    pub(crate) fn new(base: &'a dyn Tree, owner: (u32, u32)) -> Self {
        Self { base, added: Listing::default(), fresh: HashSet::new(), owner }
    }

    pub(crate) fn into_entries(self) -> Vec<Entry> {
        self.added.into_entries()
    }

    /// Creates a directory like `mkdir -p`, and returns its path without links.
    pub(crate) fn make_directories(&mut self, path: &Path) -> io::Result<PathBuf> {
        // This is the common case, since most files follow their directory.
        if self.added.get(path).is_some_and(Entry::is_directory) {
            return Ok(path.to_owned());
        }

        let mut current = PathBuf::new();
        for name in &resolve(self, path)? {
            current.push(name);
            let mut created = Entry::new(&current, FileKind::Directory, 0o755);
            (created.info.uid, created.info.gid) = self.owner;

            let directory = self.entry(&current)?.unwrap_or(created);
            if !directory.is_directory() {
                return Err(io::Error::other(format!("/{} is not a directory", current.display())));
            }
            self.added.insert(directory);
        }
        Ok(current)
    }

    /// Adds a file. Directories are merged, also through a link, and any other file replaces what is there.
    pub(crate) fn add(&mut self, entry: Entry) -> io::Result<()> {
        let (Some(parent), Some(name)) = (entry.info.path.parent(), entry.info.path.file_name()) else { return Ok(()) };
        let path = self.make_directories(parent)?.join(name);

        match (entry.is_directory(), self.entry(&path)?.map(|existing| existing.info.kind)) {
            (true, None) => {
                self.fresh.insert(path.clone().into());
                self.added.insert(entry.moved_to(path));
            }
            (true, Some(FileKind::Directory)) => self.added.insert(entry.moved_to(path)),
            (true, Some(_)) => drop(self.make_directories(&path)?),
            (false, Some(FileKind::Directory)) => {
                return Err(io::Error::other(format!("a file cannot replace the directory /{}", path.display())));
            }
            (false, _) => self.added.insert(entry.moved_to(path)),
        }
        Ok(())
    }

    /// Adds a file of an archive. Unlike with [`Changes::add`], a directory and another type of file replace each other.
    pub(crate) fn replace(&mut self, entry: Entry) -> io::Result<()> {
        let (Some(parent), Some(name)) = (entry.info.path.parent(), entry.info.path.file_name()) else { return Ok(()) };
        let path = self.make_directories(parent)?.join(name);
        let Some(existing) = self.entry(&path)? else { return self.add(entry) };

        if !entry.is_directory() {
            self.added.clear(&path);
        } else if existing.is_directory() || follow(self, &path).ok().flatten().is_some_and(|it| it.is_directory()) {
            return self.add(entry);
        } else if !self.is_hidden(&path) && self.base.entry(&path)?.is_some_and(|it| it.is_directory()) {
            // The layer would not say that the directory's old files are gone.
            return Err(io::Error::other(format!(
                "/{} is replaced twice: use an ADD for each archive",
                path.display()
            )));
        } else {
            self.fresh.insert(path.clone().into());
        }
        self.added.insert(entry.moved_to(path));
        Ok(())
    }

    /// Whether a parent of a path has been replaced. If that was a link of the base, it must not be followed any more.
    fn is_hidden(&self, path: &Path) -> bool {
        let is_replaced = |parent: &Path| {
            self.fresh.contains(parent.as_os_str()) || self.added.get(parent).is_some_and(|it| !it.is_directory())
        };
        path.ancestors().skip(1).any(is_replaced)
    }
}

impl Tree for Changes<'_> {
    fn entry(&self, path: &Path) -> io::Result<Option<Entry>> {
        if let Some(entry) = self.added.get(path) {
            return Ok(Some(entry.clone()));
        }
        if self.is_hidden(path) { Ok(None) } else { self.base.entry(path) }
    }

    fn names(&self, _directory: &Path) -> io::Result<Vec<OsString>> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
