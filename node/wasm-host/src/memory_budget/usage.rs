//! Memory usage as the kernel reports it.

use std::cell::Cell;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::{LazyLock, OnceLock};
use std::time::{Duration, Instant};

use nix::sys::resource::{UsageWho, getrusage};
use nix::unistd::{SysconfVar, sysconf};

const STATM: &str = "/proc/self/statm";

/// Maximum age of a reading of the page faults that stands for the current one.
const READING_AGE_MAX: Duration = Duration::from_micros(50);

thread_local! {
    /// The latest result of [`faulted_bytes`], and its time.
    static READING: Cell<Option<(usize, Instant)>> = const { Cell::new(None) };
}

static PAGE_SIZE: LazyLock<usize> = LazyLock::new(|| {
    let size = sysconf(SysconfVar::PAGE_SIZE).ok().flatten();
    size.and_then(|size| usize::try_from(size).ok()).unwrap_or(4096)
});

/// Returns the size of a page of this machine.
pub fn page_size() -> usize {
    *PAGE_SIZE
}

/// Returns the bytes of all page faults of this thread so far.
///
/// A thread cannot use a new page without a fault, so the difference of two values is an upper bound of what it has added
/// to the resident set. That needs transparent huge pages to be off.
pub(super) fn faulted_bytes() -> usize {
    let faults = getrusage(UsageWho::RUSAGE_THREAD).map(|usage| usage.minor_page_faults() + usage.major_page_faults());
    let bytes = usize::try_from(faults.unwrap_or_default()).unwrap_or_default().wrapping_mul(*PAGE_SIZE);
    READING.set(Some((bytes, Instant::now())));
    bytes
}

/// Like [`faulted_bytes`], but without a system call if a turn has just ended. The next is then charged for the few
/// faults between both.
pub(super) fn recently_faulted_bytes(now: Instant) -> usize {
    READING.get().filter(|(_, at)| now - *at < READING_AGE_MAX).map_or_else(faulted_bytes, |(bytes, _)| bytes)
}

/// The anonymous pages of this process. Pages of files, such as code and untouched initial memory, are left out, because
/// instances share them and the kernel can drop them.
#[derive(Debug)]
pub(super) struct ResidentSet {
    /// Bytes at the start, which the process shares with the zygote.
    inherited: usize,
    /// Opened again at the first use, so that an idle container has no buffer for it in the kernel.
    statm: OnceLock<Option<File>>,
}

impl ResidentSet {
    /// Starts to measure; `None` without `/proc`.
    pub(super) fn start() -> Option<Self> {
        Some(Self { inherited: anonymous_bytes(&File::open(STATM).ok()?)?, statm: OnceLock::new() })
    }

    /// Returns the bytes that have been added since the start.
    pub(super) fn growth(&self) -> Option<usize> {
        let statm = self.statm.get_or_init(|| File::open(STATM).ok()).as_ref()?;
        Some(anonymous_bytes(statm)?.saturating_sub(self.inherited))
    }
}

fn anonymous_bytes(statm: &File) -> Option<usize> {
    let mut buffer = [0; 128];
    let length = statm.read_at(&mut buffer, 0).ok()?;

    // The fields begin with the pages of the address space, those that are resident, and those of them that files back.
    let mut pages = str::from_utf8(buffer.get(..length)?).ok()?.split(' ').skip(1).map(str::parse::<usize>);
    let (resident, of_files) = (pages.next()?.ok()?, pages.next()?.ok()?);
    Some(resident.saturating_sub(of_files) * *PAGE_SIZE)
}
