//! Disk usage of files and directories.

use std::collections::BTreeSet;
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Most files that one measurement counts: walking a tree of a million files takes about two seconds.
const FILES_MAX: usize = 1_000_000;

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
        /// The unit of `st_blocks` (stat(2)).
        const BLOCK: u64 = 512;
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

/// Measures a directory with everything below it. Files that are removed meanwhile are ignored.
///
/// # Errors
/// A directory cannot be read.
pub fn usage_of(dir: &Path) -> io::Result<SpaceUsage> {
    let mut usage = SpaceUsage::default();
    let mut seen = BTreeSet::new();
    let mut dirs = vec![dir.to_owned()];
    let mut files = 0;
    while let Some(dir) = dirs.pop() {
        let entries = match std::fs::read_dir(&dir) {
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => continue,
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            // Symbolic links are not followed.
            let metadata = match entry.metadata() {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                metadata => metadata?,
            };
            files += 1;
            if files > FILES_MAX {
                return Ok(usage);
            }
            if metadata.is_dir() {
                dirs.push(entry.path());
            } else if metadata.nlink() > 1 && !seen.insert((metadata.dev(), metadata.ino())) {
                continue;
            }
            usage = usage.and(SpaceUsage::of(&metadata));
        }
    }
    Ok(usage)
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
