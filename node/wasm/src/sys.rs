//! Unsafe system calls: loading verified native code, and releasing memory.
#![allow(unsafe_code, reason = "mapping native code is unsafe by nature; the cache proves where it came from")]

use std::fs::File;
use std::io::{Read, Seek};
use std::os::fd::AsRawFd;
use std::sync::Arc;

use tokio::io::unix::AsyncFd;
use wasmtime::component::Component;
use wasmtime::{Engine, Module, Result};

use crate::worker::link::Link;

/// Maps a compiled component. `code` comes from [`crate::Cache`].
pub(crate) fn load_component(engine: &Engine, mut code: File) -> Result<Component> {
    let path = format!("/proc/self/fd/{}", code.as_raw_fd());
    if std::fs::metadata(&path).is_ok() {
        // SAFETY: the cache hands out only files that this node's compiler wrote and whose MAC it verified, opened
        // read-only in a directory that only the node's owner can write to.
        return unsafe { Component::deserialize_file(engine, &path) };
    }
    // Without /proc there is no path to map; a private copy works, but uses memory of its size.
    let mut bytes = Vec::new();
    code.rewind()?;
    code.read_to_end(&mut bytes)?;
    // SAFETY: as above.
    unsafe { Component::deserialize(engine, bytes) }
}

/// Maps a compiled module. `code` comes from [`crate::Cache`].
pub(crate) fn load_module(engine: &Engine, code: File) -> Result<Module> {
    // SAFETY: as for components.
    unsafe { Module::deserialize_open_file(engine, code) }
}

/// Registers a link with the tokio runtime.
pub(crate) fn register_link(link: Arc<Link>) -> std::io::Result<AsyncFd<Arc<Link>>> {
    // SAFETY: the link owns its descriptor for as long as it lives, and has no other.
    Ok(unsafe { AsyncFd::register(link) }?)
}

/// Stack below the running function that is left alone, because its callees use it.
const STACK_MARGIN: usize = 8 * 1024;
/// Stack below that which is released: more than the preparation of a guest uses.
const STACK_RANGE: usize = 128 * 1024;

thread_local! {
    /// Lowest address of this thread's stack. For the main thread, glibc parses `/proc/self/maps` to find it.
    static STACK_LOWEST_ADDRESS: Option<usize> = stack_lowest_address();
}

/// Looks up the bounds of this thread's stack, so that the processes that it forks inherit them.
pub(crate) fn preload_stack_bounds() {
    STACK_LOWEST_ADDRESS.with(|_| ());
}

/// Returns unused heap and stack pages to the kernel: preparing a guest uses more memory than running it.
pub(crate) fn release_unused_memory() {
    // SAFETY: it takes the allocator's own locks and touches free memory only. The result only says whether there was
    // any.
    #[cfg(target_env = "gnu")]
    let _released = unsafe { libc::malloc_trim(0) };
    release_unused_stack();
}

fn release_unused_stack() {
    let Some(lowest) = STACK_LOWEST_ADDRESS.with(|lowest| *lowest) else { return };
    let stack_pointer = std::ptr::from_ref(&lowest).addr();
    // `madvise` rounds the length up to whole pages, so with a wrong size it would erase frames that are in use.
    let page = nix::unistd::sysconf(nix::unistd::SysconfVar::PAGE_SIZE).ok().flatten();
    let Some(page) = page.and_then(|page| usize::try_from(page).ok()) else { return };
    let end = stack_pointer.saturating_sub(STACK_MARGIN) & !(page - 1);
    let start = end.saturating_sub(STACK_RANGE).max(lowest.next_multiple_of(page));
    if start < end {
        // SAFETY: the range is part of this thread's stack, below all running functions, by more than this call uses.
        // Nothing there is read before it is written. For parts that were never mapped it returns an error and changes
        // nothing.
        let _result =
            unsafe { libc::madvise(std::ptr::without_provenance_mut(start), end - start, libc::MADV_DONTNEED) };
    }
}

/// Returns the lowest address of the running thread's stack.
fn stack_lowest_address() -> Option<usize> {
    let mut attributes = std::mem::MaybeUninit::<libc::pthread_attr_t>::uninit();
    let mut lowest = std::ptr::null_mut();
    let mut size = 0;
    // SAFETY: the attributes are read only after the first call has set them, and are destroyed once.
    unsafe {
        if libc::pthread_getattr_np(libc::pthread_self(), attributes.as_mut_ptr()) != 0 {
            return None;
        }
        let result = libc::pthread_attr_getstack(attributes.as_ptr(), &raw mut lowest, &raw mut size);
        libc::pthread_attr_destroy(attributes.as_mut_ptr());
        (result == 0).then(|| lowest.addr())
    }
}

#[cfg(test)]
mod tests {
    /// Recurses to use much of the stack.
    fn recurse(levels: u32) -> u64 {
        let filled = std::hint::black_box([u64::from(levels); 256]);
        if levels == 0 { filled[0] } else { recurse(levels - 1) + filled[255] }
    }

    #[test]
    fn released_memory_can_be_used_again() {
        let values: Vec<u64> = (0..10_000).collect();
        for _ in 0..3 {
            assert_eq!(recurse(100), 100 * 101 / 2);
            super::release_unused_memory();
        }
        assert_eq!(values.iter().sum::<u64>(), 9_999 * 10_000 / 2);
    }
}
