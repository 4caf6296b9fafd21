//! The file of a database, which sends a large transaction to the disk in small batches.
//!
//! A sync of the log waits for everything that the disk has been given before it. If a checkpoint were written with one
//! sync, no write could be acknowledged until all of it is on the disk. Between batches, the log gets its turn.

use std::io;
use std::ops::Range;

use parking_lot::{Mutex, MutexGuard};
use redb::{BackendError, StorageBackend};
use seam::File;

/// Size of a batch, in bytes: about a millisecond of an SSD's time. Smaller transactions need only their sync.
const BATCH_BYTES: u64 = 256 << 10;

/// Maximum number of writes that are remembered. A longer transaction writes them back before it ends.
const DIRTY_MAX: usize = 1 << 16;

/// A database file.
#[derive(Debug)]
pub(super) struct FileBackend {
    file: File,
    /// The ranges that were written since the last write-back.
    dirty: Mutex<Vec<Range<u64>>>,
}

impl FileBackend {
    pub(super) fn new(file: File) -> Self {
        Self { file, dirty: Mutex::default() }
    }

    fn dirty(&self) -> MutexGuard<'_, Vec<Range<u64>>> {
        self.dirty.lock()
    }

    fn write_back(&self) -> io::Result<()> {
        let dirty = std::mem::take(&mut *self.dirty());
        full_batches(dirty).into_iter().try_for_each(|batch| self.file.write_back(batch))
    }
}

impl StorageBackend for FileBackend {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.file.len()?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.file.read_at(offset, out)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.file.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.write_back()?;
        Ok(self.file.sync()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        if self.dirty().len() >= DIRTY_MAX {
            self.write_back()?;
        }
        self.dirty().push(offset..offset + data.len() as u64);
        Ok(self.file.write_at(offset, data)?)
    }
}

/// Returns ranges of the file that contain [`BATCH_BYTES`] of these writes each, however far apart they are. The rest is
/// left to the sync.
fn full_batches(mut writes: Vec<Range<u64>>) -> Vec<Range<u64>> {
    // redb writes a page again if it has left the cache in between.
    writes.sort_unstable_by_key(|write| (write.start, write.end));
    writes.dedup();

    let mut batches = Vec::new();
    let (mut start, mut bytes) = (None, 0);
    for write in writes {
        let first = *start.get_or_insert(write.start);
        bytes += write.end - write.start;
        if bytes >= BATCH_BYTES {
            batches.push(first..write.end);
            (start, bytes) = (None, 0);
        }
    }
    batches
}

#[cfg(test)]
mod tests {
    use seam::Disk;

    use super::*;

    const PAGE: u64 = 4096;
    const BATCH_PAGES: u64 = BATCH_BYTES / PAGE;

    fn pages(numbers: impl Iterator<Item = u64>) -> Vec<Range<u64>> {
        numbers.map(|number| number * PAGE..(number + 1) * PAGE).collect()
    }

    #[test]
    fn a_small_transaction_needs_only_its_sync() {
        let twice = (1..BATCH_PAGES).chain(1..BATCH_PAGES);
        assert_eq!(full_batches(pages(twice)), []);
    }

    #[test]
    fn scattered_pages_make_as_few_batches_as_adjacent_ones() {
        for distance in [1, 1000] {
            let writes = pages((0..2 * BATCH_PAGES + 1).rev().map(|nth| nth * distance));
            let batch = |first: u64| first * distance * PAGE..((first + BATCH_PAGES - 1) * distance + 1) * PAGE;
            assert_eq!(full_batches(writes), [batch(0), batch(BATCH_PAGES)]);
        }
    }

    #[test]
    fn a_transaction_of_any_length_reaches_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("database");
        let backend = FileBackend::new(Disk::real().open(&path).unwrap());
        let content: Vec<u8> = (0..=DIRTY_MAX as u64).flat_map(u64::to_le_bytes).collect();

        for (offset, data) in (0..).step_by(size_of::<u64>()).zip(content.chunks(size_of::<u64>())) {
            backend.write(offset, data).unwrap();
        }
        assert!(backend.dirty().len() < DIRTY_MAX);
        backend.sync_data().unwrap();

        assert!(std::fs::read(path).unwrap() == content);
    }
}
