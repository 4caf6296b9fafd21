//! The native stacks of guests. A store keeps only one for its next call, but an asynchronous call needs more.

use std::ops::Range;

use parking_lot::Mutex;
use wasm_host::memory_budget::page_size;
use wasmtime::{Result, StackCreator, StackMemory};

use super::mapping::Mapping;

/// Maximum number of unused stacks that a process keeps.
const SPARE_STACKS_MAX: usize = 4;

static SPARE_STACKS: Mutex<Vec<Mapping>> = Mutex::new(Vec::new());

/// Allocates the stacks of an engine. A guest cannot read its stack, so one that another has used needs no clearing.
pub(crate) struct StackAllocator;

impl StackAllocator {
    /// Releases the unused stacks.
    pub(crate) fn release_spare() {
        SPARE_STACKS.lock().clear();
    }
}

/// A stack in use. It has its mapping until it is dropped.
struct Stack {
    addresses: Range<*mut u8>,
    mapping: Option<Mapping>,
}

// SAFETY: the addresses are those of the mapping, which belongs to no thread.
unsafe impl Send for Stack {}
// SAFETY: as above.
unsafe impl Sync for Stack {}

// SAFETY: each stack has a mapping of its own, of whole pages, above a guard.
unsafe impl StackCreator for StackAllocator {
    fn new_stack(&self, size: usize, is_zeroed: bool) -> Result<Box<dyn StackMemory>> {
        let size = size.next_multiple_of(page_size());
        let spare = SPARE_STACKS.lock().pop_if(|spare| spare.size() == size && !is_zeroed);
        let mapping = spare.map_or_else(|| Mapping::new(size, size, page_size()), Ok)?;
        Ok(Box::new(Stack { addresses: mapping.base()..mapping.base().wrapping_add(size), mapping: Some(mapping) }))
    }
}

// SAFETY: as above.
unsafe impl StackMemory for Stack {
    fn top(&self) -> *mut u8 {
        self.addresses.end
    }

    fn range(&self) -> Range<usize> {
        self.addresses.start.addr()..self.addresses.end.addr()
    }

    fn guard_range(&self) -> Range<*mut u8> {
        self.addresses.start.wrapping_sub(page_size())..self.addresses.start
    }
}

impl Drop for Stack {
    fn drop(&mut self) {
        let mut spare = SPARE_STACKS.lock();
        if spare.len() < SPARE_STACKS_MAX {
            spare.extend(self.mapping.take());
        }
    }
}
