//! Disk usage of files and directories.

use std::collections::BTreeSet;
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use file_io::file_tree::{EntryKind, MountPoints, walk};
use nix::errno::Errno;
use nix::fcntl::AtFlags;
use nix::sys::stat::fstatat;

/// Most files that one measurement counts: walking a tree of a million files takes about two seconds.
const FILES_MAX: usize = 1_000_000;
/// The unit of `st_blocks` (stat(2)).
const BLOCK: u64 = 512;

/// Bytes and inodes that files use on a file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpaceUsage {
    /// Bytes of their blocks.
    pub bytes: u64,
    /// Number of files and directories.
    pub inodes: u64,
}

impl SpaceUsage {
    /// Returns the usage of one file.
    pub(crate) fn of(file: &Metadata) -> Self {
        Self { bytes: file.blocks().saturating_mul(BLOCK), inodes: 1 }
    }

    /// Returns the sum.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self { bytes: self.bytes.saturating_add(other.bytes), inodes: self.inodes.saturating_add(other.inodes) }
    }
}

impl std::iter::Sum for SpaceUsage {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), Self::and)
    }
}

/// Measures a directory with everything below it. Mounted file systems and files that are removed meanwhile are ignored.
///
/// # Errors
/// A directory cannot be read.
pub fn usage_of(dir: &Path) -> io::Result<SpaceUsage> {
    let mut usage = SpaceUsage::default();
    let mut seen = BTreeSet::new();
    let mut files = 0;
    let walked = walk(dir, MountPoints::Skip, &mut |entry| {
        files += 1;
        let status = match entry.kind {
            _ if files > FILES_MAX => Err(Errno::ECANCELED),
            EntryKind::File | EntryKind::Directory => fstatat(entry.parent, entry.name, AtFlags::AT_SYMLINK_NOFOLLOW),
            EntryKind::MountPoint => return Ok(()),
            EntryKind::Unreadable(errno) => Err(errno),
        };
        let status = match status {
            Err(Errno::ENOENT) => return Ok(()),
            status => status?,
        };

        if entry.kind == EntryKind::Directory || status.st_nlink <= 1 || seen.insert((status.st_dev, status.st_ino)) {
            usage = usage.and(SpaceUsage { bytes: status.st_blocks.unsigned_abs().saturating_mul(BLOCK), inodes: 1 });
        }
        Ok(())
    });

    match walked {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(usage),
        Err(error) if files <= FILES_MAX => Err(error),
        Ok(()) | Err(_) => Ok(usage),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_with_two_names_is_counted_once() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("a"), vec![1; 8192]).unwrap();
        std::fs::hard_link(dir.path().join("a"), dir.path().join("b")).unwrap();
        std::os::unix::fs::symlink("/usr", dir.path().join("c")).unwrap();
        let usage = usage_of(dir.path()).unwrap();
        assert!((8192..16384).contains(&usage.bytes), "{usage:?}");
        assert_eq!(usage.inodes, 2, "one file with two names, and one link");
        assert_eq!(usage_of(&dir.path().join("nothing")).unwrap(), SpaceUsage::default());
    }
}
