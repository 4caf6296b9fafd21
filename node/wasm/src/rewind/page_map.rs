//! The kernel's view of this process's pages, as `Documentation/admin-guide/mm/pagemap.rst` describes it.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::OnceLock;

use nix::sys::resource::{UsageWho, getrusage};
use wasm_host::memory_budget::page_size;

/// Bits of an entry: the page is in memory, is swapped out or being moved, or belongs to a file.
const PRESENT: u64 = 1 << 63;
const SWAPPED: u64 = 1 << 62;
const OF_FILE: u64 = 1 << 61;

/// Entries that are read at a time.
const BATCH_ENTRIES: usize = 1024;

/// The page map, and the process that has opened it.
static PAGE_MAP: OnceLock<Option<(File, u32)>> = OnceLock::new();

/// Opens the page map of this process for later use, and returns whether that is possible.
///
/// The process must not close the descriptor afterwards. Its children get `false`: they would see their parent's pages,
/// and overlook those of their own guests.
pub fn open_page_map() -> bool {
    PageMap::get().is_some()
}

/// The page map of this process.
#[derive(Clone, Copy)]
pub(super) struct PageMap(&'static File);

impl PageMap {
    pub(super) fn get() -> Option<Self> {
        let opened = PAGE_MAP.get_or_init(|| Some((File::open("/proc/self/pagemap").ok()?, std::process::id())));
        opened.as_ref().filter(|(_, owner)| *owner == std::process::id()).map(|(file, _)| Self(file))
    }

    /// Returns the offsets of the anonymous pages in a private mapping. They include every page that has been written.
    pub(super) fn anonymous_pages(self, addresses: Range<usize>) -> io::Result<Vec<usize>> {
        let (first, count) = (addresses.start / page_size(), addresses.len() / page_size());
        let mut entries = [[0; size_of::<u64>()]; BATCH_ENTRIES];
        let mut offsets = Vec::new();
        for start in (0..count).step_by(BATCH_ENTRIES) {
            let entries = &mut entries[..BATCH_ENTRIES.min(count - start)];
            self.0.read_exact_at(entries.as_flattened_mut(), ((first + start) * size_of::<u64>()) as u64)?;

            let pages = (start..).zip(entries.iter().copied().map(u64::from_ne_bytes));
            let anonymous = pages.filter(|(_, entry)| entry & (PRESENT | SWAPPED) != 0 && entry & OF_FILE == 0);
            offsets.extend(anonymous.map(|(page, _)| page * page_size()));
        }
        Ok(offsets)
    }
}

/// Returns the number of page faults of all threads so far. No page becomes anonymous while it stays the same.
pub(super) fn page_faults() -> io::Result<i64> {
    let usage = getrusage(UsageWho::RUSAGE_SELF)?;
    Ok(usage.minor_page_faults() + usage.major_page_faults())
}
