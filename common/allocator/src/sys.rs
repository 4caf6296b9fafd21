//! The global allocator, which chooses between mimalloc and libc.
#![allow(unsafe_code, reason = "an allocator is unsafe by nature")]

mod block_cache;

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use libmimalloc_sys::{mi_free, mi_malloc, mi_malloc_aligned, mi_realloc, mi_realloc_aligned, mi_zalloc_aligned};

use crate::SERVER_ROLE;
use block_cache::rounded;
pub use block_cache::{keep_blocks, release_blocks};

/// Bytes of the command line that are read: the name of the program, which is `/proc/self/exe` for the server, and the role.
const COMMAND_LINE_MAX: usize = 64;

#[global_allocator]
static ALLOCATOR: RoleAllocator = RoleAllocator { choice: AtomicU8::new(UNKNOWN) };

const UNKNOWN: u8 = 0;
const LIBC: u8 = 1;
const MIMALLOC: u8 = 2;

/// An allocator that depends on the role of the process.
struct RoleAllocator {
    /// Fixed by the first allocation, when there is only one thread, and never changed.
    choice: AtomicU8,
}

impl RoleAllocator {
    fn is_mimalloc(&self) -> bool {
        match self.choice.load(Ordering::Relaxed) {
            UNKNOWN => {
                let choice = if is_server() { MIMALLOC } else { LIBC };
                self.choice.store(choice, Ordering::Relaxed);
                choice == MIMALLOC
            }
            choice => choice == MIMALLOC,
        }
    }
}

// The bindings have it only with a feature that needs another crate.
unsafe extern "C" {
    fn mi_collect(force: bool);
}

/// Returns free memory to the system at intervals, forever. By itself, mimalloc does so only while it is busy, and glibc
/// only at the end of a heap.
pub async fn release_free_memory(interval: Duration) {
    loop {
        tokio::time::sleep(interval).await;
        if ALLOCATOR.is_mimalloc() {
            // SAFETY: any thread may call it at any time.
            unsafe { mi_collect(false) }
        } else {
            // SAFETY: it takes the allocator's own locks, and touches only free memory.
            #[cfg(target_env = "gnu")]
            let _released = unsafe { libc::malloc_trim(0) };
        }
    }
}

/// Whether this process is the server. Allocates nothing.
fn is_server() -> bool {
    let mut line = [0_u8; COMMAND_LINE_MAX];
    // SAFETY: the path ends with a zero, and the buffer has the given length. The descriptor is closed once.
    let length = unsafe {
        let file = libc::open(c"/proc/self/cmdline".as_ptr(), libc::O_RDONLY | libc::O_CLOEXEC);
        let length = libc::read(file, line.as_mut_ptr().cast(), line.len());
        libc::close(file);
        length
    };
    let line = usize::try_from(length).ok().and_then(|length| line.get(..length)).unwrap_or_default();
    line.split(|byte| *byte == 0).nth(1) == Some(SERVER_ROLE.as_bytes())
}

/// Alignment of every block of mimalloc. Its functions for a given one take a longer way, which few types need.
const NATURAL_ALIGNMENT: usize = size_of::<usize>();

// SAFETY: both allocators keep the contract, and a process uses the same one for all its memory. Blocks that can
// get into the cache have their rounded size.
unsafe impl GlobalAlloc for RoleAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller keeps the contract.
        unsafe {
            match (self.is_mimalloc(), layout.align()) {
                (true, ..=NATURAL_ALIGNMENT) => match block_cache::take(layout.size()) {
                    Some(block) => block.as_ptr(),
                    None => mi_malloc(rounded(layout.size())).cast(),
                },
                (true, alignment) => mi_malloc_aligned(layout.size(), alignment).cast(),
                (false, _) => System.alloc(layout),
            }
        }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: as above.
        unsafe {
            match (self.is_mimalloc(), layout.align()) {
                (true, ..=NATURAL_ALIGNMENT) => block_cache::keep(pointer, layout.size()),
                (true, _) => mi_free(pointer.cast()),
                (false, _) => System.dealloc(pointer, layout),
            }
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as above.
        unsafe {
            if self.is_mimalloc() {
                mi_zalloc_aligned(rounded(layout.size()), layout.align()).cast()
            } else {
                System.alloc_zeroed(layout)
            }
        }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: as above.
        unsafe {
            match (self.is_mimalloc(), layout.align()) {
                (true, ..=NATURAL_ALIGNMENT) => mi_realloc(pointer.cast(), rounded(size)).cast(),
                (true, alignment) => mi_realloc_aligned(pointer.cast(), size, alignment).cast(),
                (false, _) => System.realloc(pointer, layout, size),
            }
        }
    }
}
