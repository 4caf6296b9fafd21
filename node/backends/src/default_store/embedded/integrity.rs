//! Detects lost SQLite files.
//!
//! SQLite keeps writing to a file that was deleted, takes a truncated file for a new database, and takes a missing
//! write-ahead log for one without transactions.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, StatxFlags, makedev, statx};

use super::layout::damaged;
use crate::Result;

/// Size of the smallest SQLite database in bytes.
const MIN_DATABASE: u64 = 512;

/// Suffix of a database's write-ahead log.
pub(super) const LOG: &str = "-wal";

/// Suffix of the index of a write-ahead log.
pub(super) const LOG_INDEX: &str = "-shm";

// Sizes and offsets in bytes, from https://sqlite.org/walformat.html.
const LOG_HEADER: usize = 32;
const LOG_SALT: std::ops::Range<usize> = 16..24;
const FRAME_HEADER: u64 = 24;
const INDEX_HEADER: usize = 100;
const INDEX_PAGE_SIZE: usize = 14;
const INDEX_FRAMES: usize = 16;
const INDEX_SALT: std::ops::Range<usize> = 32..40;
const INDEX_CHECKPOINTED_FRAMES: usize = 96;

/// Device and inode of a file.
pub(super) type FileId = (u64, u64);

/// The identity of the files of an open database.
#[derive(Clone)]
pub(super) struct OpenFiles {
    pub(super) path: PathBuf,
    database: FileId,
    log: Option<FileId>,
}

impl OpenFiles {
    /// Records the files of a database from which an open connection has read.
    pub(super) fn of(path: &Path) -> io::Result<Self> {
        Ok(Self { path: path.to_owned(), database: database_id(path)?, log: log_id(path) })
    }

    /// Checks that the files are still in place.
    pub(super) fn check(&self) -> io::Result<()> {
        if database_id(&self.path)? != self.database || (self.log.is_some() && log_id(&self.path) != self.log) {
            return Err(io::Error::other("the file or its write-ahead log was removed while it was open"));
        }
        Ok(())
    }
}

/// Returns the identity of a database, which must exist and have content.
pub(super) fn database_id(path: &Path) -> io::Result<FileId> {
    let (id, size) = id_and_size(path)?;
    if size < MIN_DATABASE || !size.is_multiple_of(MIN_DATABASE) {
        return Err(io::Error::other("the file is truncated, or not a database"));
    }
    Ok(id)
}

fn log_id(database: &Path) -> Option<FileId> {
    id_and_size(&with_suffix(database, LOG)).ok().map(|(id, _)| id)
}

fn id_and_size(path: &Path) -> io::Result<(FileId, u64)> {
    // Since Linux 6.13, a write after a query of the file's times gets a new time, and its sync must also write the inode.
    let status = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::INO | StatxFlags::SIZE)?;
    Ok(((makedev(status.stx_dev_major, status.stx_dev_minor), status.stx_ino), status.stx_size))
}

pub(super) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut path = path.as_os_str().to_owned();
    path.push(suffix);
    path.into()
}

/// Checks that the write-ahead log has all transactions that its index lists. It must precede the first connection,
/// which resets the index.
pub(super) fn check_log(database: &Path) -> Result<()> {
    let (log, index_file) = (with_suffix(database, LOG), with_suffix(database, LOG_INDEX));
    let Some(index) = read_header::<INDEX_HEADER>(&index_file) else { return Ok(()) };
    let number = |at: usize| u64::from(u32::from_ne_bytes([index[at], index[at + 1], index[at + 2], index[at + 3]]));
    let page_size = u64::from(u16::from_ne_bytes([index[INDEX_PAGE_SIZE], index[INDEX_PAGE_SIZE + 1]]));

    let expected_size = LOG_HEADER as u64 + number(INDEX_FRAMES) * (FRAME_HEADER + page_size);
    let is_complete = fs::metadata(&log).is_ok_and(|metadata| metadata.len() >= expected_size);
    if is_complete || number(INDEX_FRAMES) <= number(INDEX_CHECKPOINTED_FRAMES) {
        return Ok(());
    }

    // After a power failure the index can describe an earlier log. Another connection can also have just closed the log.
    let is_stale = read_header::<LOG_HEADER>(&log).is_some_and(|header| header[LOG_SALT] != index[INDEX_SALT]);
    if is_stale || read_header(&index_file) != Some(index) {
        return Ok(());
    }
    Err(damaged(&log, "the write-ahead log is missing or truncated"))
}

fn read_header<const N: usize>(path: &Path) -> Option<[u8; N]> {
    let mut header = [0; N];
    File::open(path).ok()?.read_exact(&mut header).ok().map(|()| header)
}
