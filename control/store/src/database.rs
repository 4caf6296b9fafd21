//! redb databases in files of the seam.

mod file_backend;

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use redb::{BackendError, Builder, Database, StorageBackend};
use seam::Disk;

use file_backend::FileBackend;

/// A database in memory, before it is written to its file.
#[derive(Clone, Debug, Default)]
struct MemoryBackend(Arc<Mutex<Vec<u8>>>);

impl MemoryBackend {
    fn with<T>(&self, act: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        act(&mut self.0.lock())
    }
}

/// Index range of a part of the database in memory.
fn range(offset: u64, length: usize) -> io::Result<Range<usize>> {
    let start = usize::try_from(offset).map_err(io::Error::other)?;
    Ok(start..start + length)
}

impl StorageBackend for MemoryBackend {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.with(|bytes| bytes.len() as u64))
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let range = range(offset, out.len())?;
        self.with(|bytes| bytes.get(range).map(|part| out.copy_from_slice(part)))
            .ok_or(io::Error::from(io::ErrorKind::UnexpectedEof).into())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let len = range(len, 0)?.start;
        self.with(|bytes| bytes.resize(len, 0));
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let range = range(offset, data.len())?;
        self.with(|bytes| bytes.get_mut(range).map(|part| part.copy_from_slice(data)))
            .ok_or(io::Error::from(io::ErrorKind::UnexpectedEof).into())
    }
}

/// Creates a database with its first content. It is built in memory and written as one small file: a power cut during
/// redb's own first writes would leave an unreadable file, and each of those writes costs a sync.
pub(crate) fn create(disk: &Disk, path: &Path, fill: impl FnOnce(&Database) -> io::Result<()>) -> io::Result<()> {
    let memory = MemoryBackend::default();
    let database = Builder::new().create_with_backend(memory.clone()).map_err(redb_error)?;
    fill(&database)?;
    drop(database);
    disk.write_durably(path, &memory.with(std::mem::take))
}

/// Opens an existing database with a page cache of `cache` bytes. The directory lock ensures exclusive use.
pub(crate) fn open(disk: &Disk, path: &Path, cache: usize) -> io::Result<Database> {
    Builder::new().set_cache_size(cache).create_with_backend(FileBackend::new(disk.open(path)?)).map_err(redb_error)
}

/// Converts an error of redb to an I/O error.
pub(crate) fn redb_error(error: impl Into<redb::Error>) -> io::Error {
    match error.into() {
        redb::Error::Io(error) => error,
        error @ redb::Error::Corrupted(_) => io::Error::new(io::ErrorKind::InvalidData, error),
        error => io::Error::other(error),
    }
}
