//! The linear memories of an instance, and the restoration of their pages.
//!
//! A page that the guest has written is anonymous, and stays so: it is overwritten in place, so that the next request
//! causes no page fault. The page map is read again only after a fault, because no page becomes anonymous without one.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::pin::pin;
use std::sync::{Arc, LazyLock};

use wasm_host::memory_budget::page_size;
use wasmtime::{MemoryKind, MemoryRequest};

use super::page_map::{PageMap, page_faults};
use super::sys::mapping::Mapping;

/// Maximum number of bytes of a memory that stay resident, apart from those that its instantiation has written.
const RESIDENT_MAX: usize = 4 << 20;

/// Maximum number of bytes of a memory in which written pages are looked for. Any others are always released.
const TRACKED_MAX: usize = 128 << 20;

/// Consecutive restorations that find a page unchanged, after which it is released.
const UNCHANGED_MAX: u8 = 64;

static ZERO_PAGE: LazyLock<Box<[u8]>> = LazyLock::new(|| vec![0; page_size()].into());

tokio::task_local! {
    /// The instantiation that is being polled.
    static INSTANTIATION: RefCell<Instantiation>;
}

struct Instantiation {
    spare: VecDeque<Memory>,
    created: Memories,
}

/// Allocates the memories of an engine.
pub(crate) struct MemoryAllocator;

impl MemoryAllocator {
    /// Returns a mapping, and adds it to the memories that are being collected, if any.
    pub(super) fn allocate(request: &MemoryRequest<'_>) -> io::Result<Arc<Mapping>> {
        let (size, capacity) = (request.minimum(), request.reserved_size_in_bytes());
        let new_mapping = || Mapping::new(size, capacity, request.guard_size_in_bytes()).map(Arc::new);
        // A GC heap has further state in its store, and a 64-bit memory can move.
        let can_track = request.kind() == MemoryKind::LinearMemory && !request.ty().is_64() && size <= TRACKED_MAX;

        let collected = INSTANTIATION.try_with(|instantiation| {
            let Instantiation { spare, created } = &mut *instantiation.borrow_mut();
            if !can_track {
                created.has_untracked = true;
                return new_mapping();
            }
            let memory = match spare.pop_front() {
                Some(memory) if memory.minimum == size => memory,
                Some(_) => return Err(io::Error::other("a spare memory belongs to another component")),
                None => Memory::new(new_mapping()?),
            };
            let mapping = Arc::clone(&memory.mapping);
            created.all.push(memory);
            Ok(mapping)
        });
        collected.unwrap_or_else(|_| new_mapping())
    }
}

/// The memories of one instance, in the order of their creation.
#[derive(Default)]
pub(super) struct Memories {
    all: Vec<Memory>,
    /// Whether the instance has others.
    has_untracked: bool,
    /// The page map, and the page faults of the process before it was last read.
    scan: Option<(PageMap, i64)>,
}

/// Memories with their initial contents, for the next instance of the same component.
#[derive(Debug)]
pub struct SpareMemories(Vec<Memory>);

impl Memories {
    /// Runs an instantiation, and returns the memories that it has created.
    pub(super) async fn collect<F: Future>(spare: Option<SpareMemories>, instantiation: F) -> (F::Output, Self) {
        let spare = spare.map(|spare| spare.0.into()).unwrap_or_default();
        let state = RefCell::new(Instantiation { spare, created: Self::default() });
        let mut scope = pin!(INSTANTIATION.scope(state, instantiation));
        let output = scope.as_mut().await;
        let untracked = || Self { has_untracked: true, ..Self::default() };
        (output, scope.take_value().map_or_else(untracked, |state| state.into_inner().created))
    }

    /// Whether every change to the instance's memory can be found.
    pub(super) fn is_tracked(&self) -> bool {
        !self.has_untracked && self.all.iter().all(|it| it.mapping.size() <= TRACKED_MAX) && PageMap::get().is_some()
    }

    /// Makes the current contents and sizes those that are restored.
    pub(super) fn save(&mut self) -> io::Result<()> {
        self.scan()?;
        self.all.iter_mut().for_each(Memory::save);
        Ok(())
    }

    /// Restores the contents and sizes.
    pub(super) fn restore(&mut self) -> io::Result<()> {
        self.scan()?;
        self.all.iter_mut().try_for_each(Memory::restore)
    }

    pub(super) fn is_protected(&self) -> bool {
        self.all.iter().all(|memory| memory.mapping.is_protected())
    }

    /// Makes the pages inaccessible that restoring has removed.
    pub(super) fn protect(&self) -> io::Result<()> {
        self.all.iter().try_for_each(|memory| memory.mapping.protect())
    }

    /// Brings the lists of anonymous pages up to date.
    fn scan(&mut self) -> io::Result<()> {
        let faults = page_faults()?;
        let page_map = match self.scan {
            Some((_, before)) if before == faults => return Ok(()),
            Some((page_map, _)) => page_map,
            None => PageMap::get().ok_or(io::ErrorKind::Unsupported)?,
        };
        self.all.iter_mut().try_for_each(|memory| memory.scan(page_map))?;
        self.scan = Some((page_map, faults));
        Ok(())
    }

    pub(super) fn resident_bytes(&self) -> usize {
        self.all.iter().map(|memory| memory.pages.len() * page_size()).sum()
    }

    /// Restores the memories of a store that has been dropped to their state before its instantiation.
    pub(super) fn into_spare(mut self) -> Option<SpareMemories> {
        for memory in &mut self.all {
            Arc::get_mut(&mut memory.mapping)?;
            memory.saved_size = memory.minimum;
            memory.saved_pages.clear();
        }
        self.restore().and_then(|()| self.protect()).ok()?;
        Some(SpareMemories(self.all))
    }
}

/// One linear memory.
#[derive(Debug)]
struct Memory {
    mapping: Arc<Mapping>,
    /// Size before the instantiation.
    minimum: usize,
    saved_size: usize,
    /// The pages that the instantiation has changed, by their offsets.
    saved_pages: BTreeMap<usize, Box<[u8]>>,
    /// The anonymous pages in ascending order. Those beyond the current size have only zeros.
    pages: Vec<Page>,
    /// Bytes that have been scanned at most.
    scanned: usize,
}

#[derive(Clone, Copy, Debug)]
struct Page {
    offset: usize,
    /// Number of consecutive restorations that have found it unchanged.
    unchanged: u8,
}

impl Memory {
    fn new(mapping: Arc<Mapping>) -> Self {
        let minimum = mapping.size();
        Self { mapping, minimum, saved_size: minimum, saved_pages: BTreeMap::new(), pages: Vec::new(), scanned: 0 }
    }

    fn scan(&mut self, page_map: PageMap) -> io::Result<()> {
        if self.scanned == 0 {
            self.mapping.forbid_huge_pages()?;
        }
        self.scanned = self.scanned.max(self.mapping.size().min(TRACKED_MAX).next_multiple_of(page_size()));

        let offsets = page_map.anonymous_pages(self.mapping.addresses(self.scanned))?;
        let known = |offset| self.pages.binary_search_by_key(&offset, |page| page.offset).map(|at| self.pages[at]);
        self.pages = offsets.into_iter().map(|offset| known(offset).unwrap_or(Page { offset, unchanged: 0 })).collect();
        Ok(())
    }

    fn save(&mut self) {
        self.saved_size = self.mapping.size();
        for &Page { offset, .. } in &self.pages {
            let initial = self.mapping.initial_page(offset).unwrap_or(&ZERO_PAGE);
            let changed = self.mapping.with_page(offset, |bytes| (bytes != initial).then(|| Box::from(&*bytes)));
            self.saved_pages.extend(changed.flatten().map(|bytes| (offset, bytes)));
        }
    }

    fn restore(&mut self) -> io::Result<()> {
        let Self { mapping, saved_pages, pages, .. } = self;
        let mut room = RESIDENT_MAX / page_size();
        let mut released: Vec<Range<usize>> = Vec::new();
        let mut follows_released = false;
        pages.retain_mut(|page| {
            // Releasing a saved page would give it other contents.
            let saved = saved_pages.get(&page.offset).map(|bytes| &**bytes);
            let is_kept = saved.is_some() || (room > 0 && page.unchanged < UNCHANGED_MAX);
            if is_kept {
                room -= usize::from(saved.is_none());
                let contents = saved.or_else(|| mapping.initial_page(page.offset)).unwrap_or(&ZERO_PAGE);
                let overwrite = |bytes: &mut [u8]| (bytes != contents).then(|| bytes.copy_from_slice(contents));
                let has_changed = mapping.with_page(page.offset, overwrite).flatten().is_some();
                page.unchanged = if has_changed { 0 } else { page.unchanged.saturating_add(1) };
            } else if let Some(range) = released.last_mut().filter(|_| follows_released) {
                range.end = page.offset + page_size();
            } else {
                released.push(page.offset..page.offset + page_size());
            }
            follows_released = !is_kept;
            is_kept
        });

        released.into_iter().try_for_each(|range| mapping.release(range))?;
        mapping.release(TRACKED_MAX.min(mapping.size())..mapping.size())?;
        mapping.shrink(self.saved_size);
        Ok(())
    }
}
