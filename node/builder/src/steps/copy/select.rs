//! Finds the files that a source of `COPY`, `ADD` or a mount names.

use std::io;
use std::path::{Path, PathBuf};

use dockerfile::path::clean;
use dockerfile::pattern::{Patterns, has_wildcard, matches_name};
use registry_client::digest::Hasher;
use tokio_util::sync::CancellationToken;

use crate::archive;
use crate::contract::FileKind;
use crate::tree::{self, Entry, Tree, Verdict};

/// The files of one source.
#[derive(Clone, Debug)]
pub(crate) enum Selection {
    /// A file whose path is its name. With `unpack`, it is extracted if it is an archive.
    File { file: Entry, unpack: bool },
    /// The content of a directory.
    Directory(Vec<Entry>),
    /// The content of an archive, which replaces files of any type.
    Archive(Vec<Entry>),
}

impl Selection {
    pub(crate) fn hash(&self, hasher: &mut Hasher) -> io::Result<()> {
        let (kind, entries) = match self {
            Self::File { file, unpack } => (u8::from(*unpack), std::slice::from_ref(file)),
            Self::Directory(entries) | Self::Archive(entries) => (2, entries.as_slice()),
        };
        hasher.update(&[kind]);
        tree::hash_entries(hasher, entries)
    }

    /// Replaces an archive by its files, whose content is written to `pack`.
    pub(super) fn unpacked(self, pack: &Path, cancelled: &CancellationToken) -> io::Result<Self> {
        match self {
            Self::File { file, unpack: true }
                if file.info.kind == FileKind::File && archive::is_archive(file.open()?) =>
            {
                let named =
                    |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", file.info.path.display()));
                archive::read(file.open()?, pack, cancelled).map(Self::Archive).map_err(named)
            }
            other => Ok(other),
        }
    }
}

/// Returns a path relative to the root, which `..` cannot leave.
fn relative(path: &str) -> String {
    clean(&format!("/{path}")).split_off(1)
}

/// Selects the file or directory at a path, following links.
pub(crate) fn at(tree: &dyn Tree, path: &Path, excludes: &Patterns, unpack: bool) -> io::Result<Option<Selection>> {
    let Some(entry) = tree::follow(tree, path)? else { return Ok(None) };
    if entry.is_directory() {
        let entries = tree::walk(tree, &entry.info.path, |path| Verdict::of_excludes(excludes, path))?;
        return Ok(Some(Selection::Directory(entries)));
    }
    Ok(Some(Selection::File { file: entry.moved_to(path.file_name().unwrap_or_default()), unpack }))
}

/// Selects what a path or a wildcard names. A wildcard may match nothing; `None` means that a plain path is missing.
pub(super) fn matching(
    tree: &dyn Tree,
    pattern: &str,
    excludes: &Patterns,
    unpack: bool,
) -> io::Result<Option<Vec<Selection>>> {
    let pattern = relative(pattern);
    let mut selections = Vec::new();
    for path in expand(tree, &pattern)? {
        match at(tree, &path, excludes, unpack)? {
            Some(Selection::File { file, .. }) if excludes.excludes(&file.info.path.to_string_lossy()) => {}
            Some(selection) => selections.push(selection),
            None if has_wildcard(&pattern) => {}
            None => return Ok(None),
        }
    }
    Ok(Some(selections))
}

/// Replaces each wildcard in a path by the names that it matches.
fn expand(tree: &dyn Tree, pattern: &str) -> io::Result<Vec<PathBuf>> {
    let mut paths = vec![PathBuf::new()];
    for part in pattern.split('/') {
        if !has_wildcard(part) {
            paths.iter_mut().for_each(|path| path.push(part));
            continue;
        }

        for path in std::mem::take(&mut paths) {
            let Some(directory) = tree::follow(tree, &path)?.filter(Entry::is_directory) else { continue };
            let names = tree.names(&directory.info.path)?.into_iter();
            paths.extend(names.filter(|name| matches_name(part, &name.to_string_lossy())).map(|name| path.join(name)));
            tree::check_count(paths.len())?;
        }
    }
    Ok(paths)
}

/// Selects what a pattern names together with its parents, from the root or from a `/./` in the pattern.
pub(super) fn with_parents(tree: &dyn Tree, pattern: &str, excludes: &Patterns) -> io::Result<Option<Vec<Selection>>> {
    let (root, pattern) = pattern.split_once("/./").unwrap_or(("", pattern));
    let (root, pattern) = (relative(root), relative(pattern));
    let is_required = !has_wildcard(&root) && !has_wildcard(&pattern);
    let wanted = Patterns::new(&[if pattern.is_empty() { "*".to_owned() } else { pattern.clone() }])
        .map_err(io::Error::other)?;
    let fixed: PathBuf = pattern.split('/').take_while(|part| !has_wildcard(part)).collect();

    let filter = |path: &Path| match Verdict::of_excludes(excludes, path) {
        verdict if wanted.excludes(&path.to_string_lossy()) => verdict,
        Verdict::Keep | Verdict::Descend if path.starts_with(&fixed) || fixed.starts_with(path) => Verdict::Descend,
        _ => Verdict::Skip,
    };

    let mut selections = Vec::new();
    for root in expand(tree, &root)? {
        if is_required && tree::follow(tree, &root.join(&pattern))?.is_none() {
            return Ok(None);
        }
        if let Some(root) = tree::follow(tree, &root)?.filter(Entry::is_directory) {
            selections.push(Selection::Directory(tree::walk(tree, &root.info.path, filter)?));
        }
    }
    Ok(Some(selections))
}
