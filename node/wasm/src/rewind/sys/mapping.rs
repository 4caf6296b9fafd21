//! The address range of a linear memory or a stack.
//!
//! That of a memory is shared by the store that runs its guest and by the `Memories` beside that store. The
//! latter touch it only through a mutable reference to their common owner, so never while the store is in use.

use std::io;
use std::ops::Range;
use std::ptr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use nix::errno::Errno;
use wasm_host::memory_budget::page_size;
use wasmtime::{LinearMemory, MemoryCreator, MemoryImage, MemoryRequest, Result, ensure};

use crate::rewind::memories::MemoryAllocator;

/// Reserved addresses between two guards, of which the first `size` bytes are accessible.
#[derive(Debug)]
pub(in crate::rewind) struct Mapping {
    base: *mut u8,
    capacity: usize,
    guard: usize,
    size: AtomicUsize,
    /// The size in whole pages, or more between [`Mapping::shrink`] and [`Mapping::protect`].
    accessible: AtomicUsize,
    /// The initial data, of which the mapping has a copy-on-write view. All other bytes start as zeros.
    image: OnceLock<MemoryImage>,
}

// SAFETY: the mapping owns its addresses, which belong to no thread.
unsafe impl Send for Mapping {}
// SAFETY: as above; the module's documentation says why accesses to the contents do not overlap.
unsafe impl Sync for Mapping {}

impl Mapping {
    /// Reserves at least `capacity` bytes, and makes `size` of them accessible.
    pub(in crate::rewind) fn new(size: usize, capacity: usize, guard: usize) -> io::Result<Self> {
        let capacity = capacity.max(size).checked_next_multiple_of(page_size()).ok_or(Errno::ENOMEM)?;
        let length = capacity.checked_add(2 * guard).ok_or(Errno::ENOMEM)?;
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE;
        // SAFETY: the kernel chooses addresses that are not in use.
        let start = unsafe { libc::mmap(ptr::null_mut(), length, libc::PROT_NONE, flags, -1, 0) };
        if start == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }

        let base = start.cast::<u8>().wrapping_add(guard);
        let mapping = Self { base, capacity, guard, size: 0.into(), accessible: 0.into(), image: OnceLock::new() };
        mapping.resize(size)?;
        Ok(mapping)
    }

    pub(in crate::rewind) fn base(&self) -> *mut u8 {
        self.base
    }

    pub(in crate::rewind) fn size(&self) -> usize {
        self.size.load(Ordering::Relaxed)
    }

    /// Returns the addresses of the first `length` bytes.
    pub(in crate::rewind) fn addresses(&self, length: usize) -> Range<usize> {
        self.base.addr()..self.base.addr() + length
    }

    /// Changes the accessible size. Pages beyond it keep their contents.
    pub(in crate::rewind) fn resize(&self, size: usize) -> io::Result<()> {
        if size > self.capacity {
            return Err(Errno::ENOMEM.into());
        }
        let (old, new) = (self.accessible.load(Ordering::Relaxed), size.next_multiple_of(page_size()));
        if old != new {
            let protection = if new > old { libc::PROT_READ | libc::PROT_WRITE } else { libc::PROT_NONE };
            let start = self.base.wrapping_add(old.min(new)).cast();
            // SAFETY: the pages are within the capacity.
            Errno::result(unsafe { libc::mprotect(start, old.abs_diff(new), protection) })?;
        }
        self.size.store(size, Ordering::Relaxed);
        self.accessible.store(new, Ordering::Relaxed);
        Ok(())
    }

    /// Lowers the size, but leaves the pages beyond it accessible.
    pub(in crate::rewind) fn shrink(&self, size: usize) {
        self.size.fetch_min(size, Ordering::Relaxed);
    }

    /// Whether accesses beyond the size fault.
    pub(in crate::rewind) fn is_protected(&self) -> bool {
        self.accessible.load(Ordering::Relaxed) == self.size().next_multiple_of(page_size())
    }

    /// Makes accesses beyond the size fault.
    pub(in crate::rewind) fn protect(&self) -> io::Result<()> {
        self.resize(self.size())
    }

    /// Returns pages to the kernel, which gives them their initial contents.
    pub(in crate::rewind) fn release(&self, range: Range<usize>) -> io::Result<()> {
        self.advise(range, libc::MADV_DONTNEED)
    }

    /// Keeps the kernel from forming huge pages, which would make pages writable without a page fault.
    pub(in crate::rewind) fn forbid_huge_pages(&self) -> io::Result<()> {
        match self.advise(0..self.capacity, libc::MADV_NOHUGEPAGE) {
            // The kernel has none.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
            result => result,
        }
    }

    fn advise(&self, range: Range<usize>, advice: libc::c_int) -> io::Result<()> {
        assert!(range.end <= self.capacity, "the range is outside of the memory");
        if !range.is_empty() {
            // SAFETY: the pages are within the capacity, and nothing refers to their contents.
            Errno::result(unsafe { libc::madvise(self.base.wrapping_add(range.start).cast(), range.len(), advice) })?;
        }
        Ok(())
    }

    /// Returns the initial contents of the page at an offset; `None` for zeros.
    pub(in crate::rewind) fn initial_page(&self, offset: usize) -> Option<&[u8]> {
        let image = self.image.get()?;
        let start = offset.checked_sub(image.linear_memory_offset())?;
        image.data().get(start..start + page_size())
    }

    /// Calls `access` with the page at an offset, if that is accessible.
    pub(in crate::rewind) fn with_page<R>(&self, offset: usize, access: impl FnOnce(&mut [u8]) -> R) -> Option<R> {
        let is_accessible = offset < self.size() && offset.is_multiple_of(page_size());
        // SAFETY: the page is accessible, and its store is not in use.
        is_accessible.then(|| access(unsafe { std::slice::from_raw_parts_mut(self.base.add(offset), page_size()) }))
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: this is the range that `new` has mapped, and its last user is gone. That cannot fail.
        unsafe { libc::munmap(self.base.wrapping_sub(self.guard).cast(), self.capacity + 2 * self.guard) };
    }
}

/// A mapping as its store sees it.
struct GuestMemory(Arc<Mapping>);

// SAFETY: `allocate` returns a mapping with the requested reservation and guard that no other store has. It is new, or has
// been restored to the zeros and the image of the same memory of the same component.
unsafe impl MemoryCreator for MemoryAllocator {
    fn new_memory(&self, request: &MemoryRequest<'_>) -> Result<Box<dyn LinearMemory>> {
        Ok(Box::new(GuestMemory(Self::allocate(request)?)))
    }
}

// SAFETY: accesses beyond the size fault, up to the end of the guard, whenever the guest's own code runs.
// The base moves only beyond the capacity.
unsafe impl LinearMemory for GuestMemory {
    fn byte_size(&self) -> usize {
        self.0.size()
    }

    fn byte_capacity(&self) -> usize {
        self.0.capacity
    }

    fn as_ptr(&self) -> *mut u8 {
        self.0.base
    }

    fn grow_to(&mut self, size: usize) -> Result<()> {
        if size <= self.0.capacity {
            return Ok(self.0.resize(size)?);
        }

        // Only a 64-bit memory outgrows its reservation.
        let larger = Mapping::new(size, size.saturating_mul(2), self.0.guard)?;
        // SAFETY: both ranges are accessible, and belong to different mappings.
        unsafe { ptr::copy_nonoverlapping(self.0.base, larger.base, self.0.size()) };
        self.0 = Arc::new(larger);
        Ok(())
    }

    fn init_from_image(&mut self, image: &MemoryImage) -> Result<bool> {
        if let Some(mapped) = self.0.image.get() {
            ensure!(mapped == image, "a spare memory belongs to another component");
            return Ok(true);
        }
        // SAFETY: the image lies within the memory's initial size, and nothing refers to its contents yet.
        unsafe { image.map_at(self.0.base) }?;
        self.0.image.get_or_init(|| image.clone());
        Ok(true)
    }
}
