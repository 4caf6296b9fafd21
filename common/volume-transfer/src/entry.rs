//! The metadata of one file of a volume.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use serde::{Deserialize, Serialize};

/// A timestamp of a file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Time {
    /// Seconds since 1970.
    pub seconds: i64,
    /// Nanoseconds after that second.
    pub nanoseconds: u32,
}

/// The type of a file. Sockets are left out, because only the process that listens on one can create it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// A directory.
    #[default]
    Directory,
    /// A regular file.
    File,
    /// A symbolic link, with its target.
    Symlink(Vec<u8>),
    /// A named pipe.
    Fifo,
    /// A character device, with its number.
    CharacterDevice(u64),
    /// A block device, with its number.
    BlockDevice(u64),
}

/// A file or directory. A listing starts with the volume's root, and continues depth first in the order of names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Path relative to the volume; empty for its root.
    pub path: Vec<u8>,
    /// File type.
    pub kind: Kind,
    /// Permissions, with the setuid, setgid and sticky bits.
    pub mode: u32,
    /// Owner.
    pub uid: u32,
    /// Group.
    pub gid: u32,
    /// Length of a regular file; otherwise 0.
    pub size: u64,
    /// Time of the last change of the content (`mtime`).
    pub modified: Time,
    /// Time of the last change of any kind (`ctime`).
    pub changed: Time,
    /// Device of the file system. With `inode`, it identifies hard links.
    pub device: u64,
    /// Inode number.
    pub inode: u64,
    /// Number of hard links.
    pub links: u64,
    /// Extended attributes, which include ACLs and file capabilities.
    pub attributes: Vec<(String, Vec<u8>)>,
    /// Whether a regular file was written so recently that another write may leave its timestamps unchanged.
    pub is_volatile: bool,
}

impl Entry {
    /// The root of a volume that has never been used.
    #[must_use]
    pub fn empty_root(now: Time) -> Self {
        Self { mode: 0o777, modified: now, ..Self::default() }
    }

    /// The path relative to the volume.
    #[must_use]
    pub fn path(&self) -> &Path {
        Path::new(OsStr::from_bytes(&self.path))
    }

    /// Whether both describe the same state of the same file.
    pub(crate) fn is_same_version(&self, other: &Self) -> bool {
        let version = |entry: &Self| (entry.device, entry.inode, entry.size, entry.modified, entry.changed);
        self.kind == other.kind && version(self) == version(other)
    }
}

/// Returns the size of all files of a listing, including their holes. Sparse files can reach the maximum of the type.
#[must_use]
pub fn total_size(listing: &[Entry]) -> u64 {
    listing.iter().fold(0, |sum, entry| entry.size.saturating_add(sum))
}
