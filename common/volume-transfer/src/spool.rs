//! An unnamed file with copies of the files that changed last. The kernel deletes it, however the node exits.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs;
use rustix::io::Errno;

use crate::error::failed;
use crate::{Result, TransferError};

/// Number of bytes that are copied between two checks for cancellation and for free space.
const STEP: u64 = 16 << 20;
/// Space in bytes that stays free, so that the copy does not make the volume's own writes fail.
const RESERVE: u64 = 64 << 20;

/// Copies of files, one after another.
#[derive(Debug)]
pub(crate) struct Spool {
    file: File,
    length: u64,
}

impl Spool {
    /// Creates an empty spool on the file system of a directory.
    pub(crate) fn new(directory: &Path) -> Result<Self> {
        let file = tempfile::tempfile_in(directory).map_err(failed("create a temporary file in", directory))?;
        Ok(Self { file, length: 0 })
    }

    /// Appends the first `size` bytes of a file, and returns their offset.
    ///
    /// The copy starts at a block boundary, because `copy_file_range` then shares the blocks on file systems with
    /// reflinks, such as XFS and Btrfs. Holes stay holes.
    pub(crate) fn append(&mut self, source: &File, size: u64, path: &Path, is_cancelled: &AtomicBool) -> Result<u64> {
        let failed = failed("copy", path);
        let offset = self.length.next_multiple_of(self.file.metadata().map_err(&failed)?.blksize().max(1));

        let mut position = 0;
        while let Some((start, end)) = next_data(source, position, size).map_err(&failed)? {
            if is_cancelled.load(Ordering::Relaxed) {
                return Err(TransferError::Cancelled);
            }
            if self.free_space().map_err(&failed)? < RESERVE {
                return Err(TransferError::NoRoom);
            }
            position = end.min(start + STEP);
            copy_range(source, start, position - start, &self.file, offset + start).map_err(&failed)?;
        }

        self.length = offset + size;
        self.file.set_len(self.length).map_err(&failed)?;
        Ok(offset)
    }

    fn free_space(&self) -> io::Result<u64> {
        let disk = fs::fstatvfs(&self.file)?;
        Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    pub(crate) fn file(&self) -> &File {
        &self.file
    }
}

/// Returns the start and end of the next part between `position` and `size` that is not a hole.
pub(crate) fn next_data(file: &File, position: u64, size: u64) -> io::Result<Option<(u64, u64)>> {
    let range = fs::seek(file, fs::SeekFrom::Data(position))
        .and_then(|start| Ok((start, fs::seek(file, fs::SeekFrom::Hole(start))?.min(size))));
    match range {
        Err(Errno::NXIO) => Ok(None),
        range => Ok(Some(range?).filter(|(start, end)| start < end)),
    }
}

fn copy_range(mut source: &File, start: u64, length: u64, mut target: &File, offset: u64) -> io::Result<()> {
    source.seek(SeekFrom::Start(start))?;
    target.seek(SeekFrom::Start(offset))?;
    io::copy(&mut source.take(length), &mut target).map(drop)
}
