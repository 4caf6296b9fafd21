//! The differences between a container's files and those of its image.
//!
//! The writable layer only says where to look. Content comes from the merged view, so the result does not depend on
//! how overlayfs is configured to record renamed directories and changed metadata.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;
use nix::sys::stat::SFlag;
use std_ext::CollectBTree;
use xattr::FileExt;

use super::ContainerFiles;
use super::archive::{ArchiveWriter, check_depth, descriptor_path, entry_names, kind, open_entry};

/// Attribute of a directory in the writable layer that replaces the image's directory of its name with another one.
const REDIRECT: &str = "trusted.overlay.redirect";

/// A file that differs from the image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// Path below the root.
    pub path: PathBuf,
    /// The difference.
    pub kind: ChangeKind,
}

/// Kind of a [`Change`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// Both have the file.
    Modified,
    /// Only the container has it.
    Added,
    /// Only the image has it.
    Deleted,
}

/// The same directory in the three views.
struct Directories {
    container: OwnedFd,
    /// Absent if the image has no such directory.
    image: Option<OwnedFd>,
    /// Absent if any entry may differ from the image.
    writable: Option<OwnedFd>,
}

impl ContainerFiles {
    /// Lists the differences from an image, parents first. `upper` is the writable layer of these files.
    ///
    /// # Errors
    /// A directory cannot be read.
    pub fn changes(&self, image: &Self, upper: &Path) -> io::Result<Vec<Change>> {
        let root = Directories {
            container: self.root.fd().try_clone()?,
            image: Some(image.root.fd().try_clone()?),
            writable: Some(File::open(upper)?.into()),
        };
        let mut changes = Vec::new();
        compare(&root, Path::new(""), &mut changes)?;
        Ok(changes)
    }

    /// Writes changes of these files as a layer of an OCI image.
    ///
    /// # Errors
    /// A file cannot be read, or `out` cannot be written.
    pub fn write_layer(&self, changes: &[Change], out: &mut dyn Write) -> io::Result<()> {
        let mut archive = ArchiveWriter::new(out);
        for Change { path, kind } in changes {
            let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { continue };
            if *kind == ChangeKind::Deleted {
                archive.append_empty(&parent.join([OsStr::new(".wh."), name].join(OsStr::new(""))))?;
            } else {
                let directory = self.root.open(&Path::new("/").join(parent), OFlag::O_PATH | OFlag::O_DIRECTORY)?;
                archive.append(&directory, name, path)?;
            }
        }
        archive.finish()
    }
}

fn compare(directories: &Directories, path: &Path, changes: &mut Vec<Change>) -> io::Result<()> {
    check_depth(path)?;
    let open = |directory: Option<&OwnedFd>, name: &OsStr| directory.map_or(Ok(None), |open| open_entry(open, name));
    let as_directory = |entry: Option<_>| entry.filter(|(_, stat)| kind(stat) == SFlag::S_IFDIR).map(|(file, _)| file);

    for name in candidates(directories)? {
        let path = path.join(&name);
        let (current, original) =
            (open_entry(&directories.container, &name)?, open(directories.image.as_ref(), &name)?);
        let kind = match (&current, &original) {
            (Some(_), Some(_)) => ChangeKind::Modified,
            (Some(_), None) => ChangeKind::Added,
            (None, Some(_)) => ChangeKind::Deleted,
            (None, None) => continue,
        };
        changes.push(Change { path: path.clone(), kind });

        if let Some(container) = as_directory(current) {
            let writable = match as_directory(open(directories.writable.as_ref(), &name)?) {
                Some(writable) if !is_replaced(&writable)? => Some(writable),
                Some(_) | None => None,
            };
            compare(&Directories { container, image: as_directory(original), writable }, &path, changes)?;
        }
    }
    Ok(())
}

/// Returns the names in a directory that may differ from the image.
fn candidates(directories: &Directories) -> io::Result<BTreeSet<OsString>> {
    if let Some(writable) = &directories.writable {
        return Ok(entry_names(writable)?.into_iter().collect_btree());
    }
    let original = directories.image.as_ref().map(entry_names).transpose()?;
    Ok(entry_names(&directories.container)?.into_iter().chain(original.into_iter().flatten()).collect_btree())
}

fn is_replaced(directory: &OwnedFd) -> io::Result<bool> {
    let directory = File::open(descriptor_path(directory))?;
    Ok([registry_client::overlay::opaque_attribute(), REDIRECT]
        .iter()
        .any(|name| directory.get_xattr(name).is_ok_and(|value| value.is_some())))
}
