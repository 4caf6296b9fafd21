//! Traversal of a directory tree that an untrusted program has created, and may change meanwhile.
//!
//! Each step is relative to a descriptor, so no link is followed. Neither the call stack nor the number of descriptors
//! grows with the depth of the tree.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::dir::{Dir, Type};
use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, open, openat2};
use nix::sys::stat::Mode;

/// Maximum number of ancestors that stay open. Deeper ones are reopened through `..`.
const OPEN_ANCESTORS_MAX: usize = 32;
/// Flags for opening a directory.
const READ_DIRECTORY: OFlag = OFlag::O_RDONLY.union(OFlag::O_DIRECTORY).union(OFlag::O_CLOEXEC);

/// The treatment of mount points during a walk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MountPoints {
    /// It reports an [`EntryKind::MountPoint`].
    Skip,
    /// It continues in the mounted file system.
    Enter,
}

/// The kind of an [`Entry`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// Anything but a directory.
    File,
    /// A directory whose contents have been visited.
    Directory,
    /// A mount point that was skipped.
    MountPoint,
    /// A directory that cannot be opened.
    Unreadable(Errno),
}

/// An entry of a directory.
#[derive(Debug)]
pub struct Entry<'a> {
    /// The directory that contains it.
    pub parent: BorrowedFd<'a>,
    /// Its name in that directory.
    pub name: &'a OsStr,
    /// Its kind.
    pub kind: EntryKind,
    parent_path: &'a Path,
}

impl Entry<'_> {
    /// Returns the path for messages. Opening it could follow a link.
    pub fn path(&self) -> PathBuf {
        self.parent_path.join(self.name)
    }
}

type Visitor<'a> = dyn FnMut(&Entry<'_>) -> io::Result<()> + 'a;

/// Visits everything below a directory, each subdirectory after its contents.
///
/// # Errors
/// The first error of `visit`, or of listing a directory.
pub fn walk(path: &Path, mounts: MountPoints, visit: &mut Visitor<'_>) -> io::Result<()> {
    let root = File::from(open(path, READ_DIRECTORY, Mode::empty())?);
    visit_files(&root, path, visit)?.iter().try_for_each(|name| walk_entry(root.as_fd(), path, name, mounts, visit))
}

/// Visits everything below one entry of a directory, and then the entry.
pub(super) fn walk_entry(
    parent: BorrowedFd<'_>,
    parent_path: &Path,
    name: &OsStr,
    mounts: MountPoints,
    visit: &mut Visitor<'_>,
) -> io::Result<()> {
    let mut current = File::from(parent.try_clone_to_owned()?);
    let mut path = parent_path.to_owned();
    let mut pending = vec![name.to_owned()];
    let mut ancestors = Vec::new();

    loop {
        let (name, kind) = if let Some(name) = pending.pop() {
            match open_directory(&current, &name, mounts) {
                Ok(child) => {
                    path.push(&name);
                    ancestors.push((Ancestor::new(current, ancestors.len())?, name, pending));
                    pending = visit_files(&child, &path, visit)?;
                    current = child;
                    continue;
                }
                Err(Errno::ENOENT) => continue,
                Err(Errno::ENOTDIR | Errno::ELOOP) => (name, EntryKind::File),
                Err(Errno::EXDEV) => (name, EntryKind::MountPoint),
                Err(errno) => (name, EntryKind::Unreadable(errno)),
            }
        } else {
            let Some((ancestor, name, siblings)) = ancestors.pop() else { return Ok(()) };
            current = ancestor.reopen(&current, mounts)?;
            pending = siblings;
            path.pop();
            (name, EntryKind::Directory)
        };
        visit(&Entry { parent: current.as_fd(), name: &name, kind, parent_path: &path })?;
    }
}

/// Visits the files in a directory, and returns the names of the entries that may be directories.
fn visit_files(directory: &File, path: &Path, visit: &mut Visitor<'_>) -> io::Result<Vec<OsString>> {
    let mut subdirectories = Vec::new();
    for entry in Dir::from_fd(directory.try_clone()?.into())? {
        let entry = match entry {
            // The directory has just been deleted.
            Err(Errno::ENOENT) => break,
            entry => entry?,
        };
        let name = OsStr::from_bytes(entry.file_name().to_bytes());
        match entry.file_type() {
            _ if name == "." || name == ".." => {}
            Some(Type::Directory) | None => subdirectories.push(name.to_owned()),
            Some(_) => visit(&Entry { parent: directory.as_fd(), name, kind: EntryKind::File, parent_path: path })?,
        }
    }
    Ok(subdirectories)
}

fn open_directory(parent: &File, name: &OsStr, mounts: MountPoints) -> nix::Result<File> {
    let mut resolve = ResolveFlag::RESOLVE_NO_SYMLINKS;
    resolve.set(ResolveFlag::RESOLVE_NO_XDEV, mounts == MountPoints::Skip);
    openat2(parent, name, OpenHow::new().flags(READ_DIRECTORY).resolve(resolve)).map(File::from)
}

/// A directory to which the walk will return.
enum Ancestor {
    Open(File),
    Closed { device: u64, inode: u64 },
}

impl Ancestor {
    fn new(directory: File, depth: usize) -> io::Result<Self> {
        if depth < OPEN_ANCESTORS_MAX {
            return Ok(Self::Open(directory));
        }
        let metadata = directory.metadata()?;
        Ok(Self::Closed { device: metadata.dev(), inode: metadata.ino() })
    }

    fn reopen(self, child: &File, mounts: MountPoints) -> io::Result<File> {
        let expected = match self {
            Self::Open(directory) => return Ok(directory),
            Self::Closed { device, inode } => (device, inode),
        };

        let parent = open_directory(child, OsStr::new(".."), mounts)?;
        let metadata = parent.metadata()?;
        if (metadata.dev(), metadata.ino()) != expected {
            return Err(io::Error::other("a directory was moved while it was being read: try again"));
        }
        Ok(parent)
    }
}
