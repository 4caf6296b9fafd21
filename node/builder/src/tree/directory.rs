//! A tree that is a directory of the node.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use nix::sys::stat::{major, minor};
use runtime::linux::ContainerFiles;
use std_ext::CollectBTree;

use super::{Content, Entry, SECOND, Tree, is_portable, naming};
use crate::contract::{FileInfo, FileKind};

/// A directory, or the mounted layers of a stage.
#[derive(Debug)]
pub(crate) struct Directory {
    root: PathBuf,
    /// Selects the extended attributes that are read.
    has_attribute: fn(&str) -> bool,
    /// Keeps `root` valid.
    _mount: Option<ContainerFiles>,
}

impl Directory {
    pub(crate) fn new(root: &Path) -> Self {
        Self { root: root.join("."), has_attribute: is_portable, _mount: None }
    }

    /// Returns a directory whose entries also have the attributes that belong into no image.
    pub(crate) fn with_all_attributes(root: &Path) -> Self {
        Self { has_attribute: |_| true, ..Self::new(root) }
    }

    pub(crate) fn mounted(files: ContainerFiles) -> Self {
        Self { root: files.root_path(), has_attribute: is_portable, _mount: Some(files) }
    }
}

impl Tree for Directory {
    fn entry(&self, path: &Path) -> io::Result<Option<Entry>> {
        let location = self.root.join(path);
        let metadata = match std::fs::symlink_metadata(&location) {
            Ok(metadata) => metadata,
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                return Ok(None);
            }
            Err(error) => return Err(naming(path, &error)),
        };

        let info = FileInfo {
            path: path.to_owned(),
            kind: kind(&location, &metadata)?,
            mode: metadata.mode() & 0o7777,
            uid: metadata.uid(),
            gid: metadata.gid(),
            size: if metadata.is_file() { metadata.len() } else { 0 },
            modified: metadata.mtime().saturating_mul(SECOND).saturating_add(metadata.mtime_nsec()),
            xattrs: attributes(&location, self.has_attribute),
        };
        let inode = (metadata.is_file() && metadata.nlink() > 1).then(|| (metadata.dev(), metadata.ino()));
        let content = (info.size > 0 || inode.is_some()).then(|| Content { inode, ..Content::at(location, 0, None) });
        Ok(Some(Entry { info, content }))
    }

    fn names(&self, directory: &Path) -> io::Result<Vec<OsString>> {
        let entries = std::fs::read_dir(self.root.join(directory)).map_err(|error| naming(directory, &error))?;
        let mut names = entries.map(|entry| entry.map(|entry| entry.file_name())).collect::<io::Result<Vec<_>>>()?;
        names.sort_unstable();
        Ok(names)
    }
}

fn kind(location: &Path, metadata: &Metadata) -> io::Result<FileKind> {
    let [major, minor] = [major, minor].map(|part| u32::try_from(part(metadata.rdev())).unwrap_or_default());
    Ok(match metadata.file_type() {
        kind if kind.is_file() => FileKind::File,
        kind if kind.is_dir() => FileKind::Directory,
        kind if kind.is_symlink() => FileKind::Symlink(std::fs::read_link(location)?),
        kind if kind.is_fifo() => FileKind::Fifo,
        kind if kind.is_char_device() => FileKind::CharacterDevice(major, minor),
        kind if kind.is_block_device() => FileKind::BlockDevice(major, minor),
        _ => FileKind::Socket,
    })
}

/// Reads extended attributes. Not every file system has them. A name that is not UTF-8 becomes empty.
fn attributes(location: &Path, is_wanted: fn(&str) -> bool) -> BTreeMap<String, Vec<u8>> {
    let with_value = |name: OsString| {
        let text = Some(name.to_str().unwrap_or_default()).filter(|text| is_wanted(text))?;
        Some((text.to_owned(), xattr::get(location, &name).ok()??))
    };
    xattr::list(location).into_iter().flatten().filter_map(with_value).collect_btree()
}
