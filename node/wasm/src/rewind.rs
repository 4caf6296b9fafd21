//! Rewinding: returning an instance to its state right after instantiation, which is much cheaper than creating another.
//!
//! | State | How it is restored |
//! | --- | --- |
//! | Contents and sizes of memories | [`memories`] owns them, and finds the pages that the guest has written. |
//! | Globals, and the order of free handles | By a function that [`instrument`] has added to the component |
//! | Handles that the guest has kept | They move to the host, so that no destructor runs, as when a store is dropped. |
//! | The host's state | The caller replaces the store's data. |
//!
//! Nothing else can be restored. A component that could change anything else is not instrumented, and an instance that
//! has any other state is not rewound.

mod handles;
mod instrument;
mod memories;
mod page_map;
mod sys;

use std::fmt;
use std::ops::{Deref, DerefMut};

use wasmtime::component::{Instance, InstancePre};
use wasmtime::{Result, Store};

pub use handles::HandleSlots;
use handles::HandleTables;
pub(crate) use instrument::{EXPORT_PREFIX, is_instrumented};
pub use instrument::{InstrumentError, instrument};
use memories::Memories;
pub(crate) use memories::MemoryAllocator;
pub use memories::SpareMemories;
pub use page_map::open_page_map;
pub(crate) use sys::stacks::StackAllocator;

/// The reason why an instance cannot be rewound.
#[derive(Debug, thiserror::Error)]
pub enum RewindError {
    /// There is no snapshot, or the component lacks the functions for one.
    #[error("the instance has no snapshot")]
    NoSnapshot,
    /// The result of such a call, such as a random seed, would be the same for all requests.
    #[error("the component uses its imports or handles while it is instantiated")]
    ImpureStart,
    /// It has a GC heap or a very large memory, or the page map is not open.
    #[error("the pages that the instance writes cannot be tracked")]
    UntrackedMemory,
    /// It has too many handles, or one that cannot be removed.
    #[error("the handles of the instance cannot be restored")]
    Handles,
    /// It has tasks, streams or futures left.
    #[error("the instance has unfinished asynchronous work")]
    Tasks,
    /// A system call failed.
    #[error("cannot restore the memory of the instance")]
    Memory(#[from] std::io::Error),
    /// A function that the compiler has added failed.
    #[error("cannot restore the globals and handles of the instance")]
    Call(#[source] wasmtime::Error),
}

/// A store with one instance, in an engine of the kind [`crate::EngineKind::Worker`].
pub struct RewindableStore<T: 'static> {
    store: Store<T>,
    memories: Memories,
    snapshot: Option<Snapshot>,
}

/// The saved state, apart from the memories.
struct Snapshot {
    handles: HandleTables,
    /// Entries of the store's table of tasks, streams and futures.
    tasks: usize,
}

impl<T: Send + 'static> RewindableStore<T> {
    /// Wraps an empty store.
    pub fn new(store: Store<T>) -> Self {
        Self { store, memories: Memories::default(), snapshot: None }
    }

    /// Creates the instance. `spare` must come from an instance of the same component.
    ///
    /// # Errors
    /// Those of [`InstancePre::instantiate_async`].
    pub async fn instantiate(&mut self, linked: &InstancePre<T>, spare: Option<SpareMemories>) -> Result<Instance> {
        let (instance, memories) = Memories::collect(spare, linked.instantiate_async(&mut self.store)).await;
        self.memories = memories;
        instance
    }

    /// Records the state of the instance, before its first call. After an error it can still be used, but not rewound.
    ///
    /// # Errors
    /// [`RewindError`].
    pub async fn take_snapshot(&mut self, instance: Instance, slots: &HandleSlots) -> Result<(), RewindError> {
        if !self.memories.is_tracked() {
            return Err(RewindError::UntrackedMemory);
        }
        let handles = HandleTables::save(&mut self.store, instance, slots).await?;
        self.memories.save()?;
        self.snapshot = Some(Snapshot { handles, tasks: tasks(&mut self.store) });
        Ok(())
    }

    /// Whether [`RewindableStore::take_snapshot`] has succeeded.
    pub fn has_snapshot(&self) -> bool {
        self.snapshot.is_some()
    }

    /// Returns the instance to its snapshot, after calls that have all returned. [`RewindableStore::protect`] must follow
    /// before the next call.
    ///
    /// # Errors
    /// The store has been dropped. Its memories come with the reason, if another instance can use them.
    pub async fn rewind(mut self) -> Result<Self, (RewindError, Option<SpareMemories>)> {
        match self.restore().await {
            Ok(()) => Ok(self),
            Err(error) => Err((error, self.into_spare())),
        }
    }

    /// Only [`RewindableStore::rewind`] may call this: until it has succeeded, the store has wrong sizes of its memories.
    async fn restore(&mut self) -> Result<(), RewindError> {
        let snapshot = self.snapshot.as_mut().ok_or(RewindError::NoSnapshot)?;
        if tasks(&mut self.store) != snapshot.tasks {
            return Err(RewindError::Tasks);
        }
        self.memories.restore()?;
        snapshot.handles.restore(&mut self.store).await
    }

    /// Whether [`RewindableStore::protect`] has nothing to do.
    pub fn is_protected(&self) -> bool {
        self.memories.is_protected()
    }

    /// Makes the pages trap again by which the memories had grown. That flushes the TLB, in a virtual machine often all of
    /// it, so it is cheaper for several stores in a row.
    ///
    /// # Errors
    /// The system call failed, and the store must be dropped.
    pub fn protect(&mut self) -> Result<(), RewindError> {
        Ok(self.memories.protect()?)
    }

    /// Returns the bytes of the pages that rewinding has kept resident.
    pub fn resident_bytes(&self) -> usize {
        self.memories.resident_bytes()
    }

    /// Drops the store, and returns its memories with their initial contents.
    pub fn into_spare(self) -> Option<SpareMemories> {
        drop(self.store);
        self.memories.into_spare()
    }
}

fn tasks<T>(store: &mut Store<T>) -> usize {
    store.concurrent_resource_table().map_or(0, |table| table.len())
}

impl<T> fmt::Debug for RewindableStore<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RewindableStore").finish_non_exhaustive()
    }
}

impl<T> Deref for RewindableStore<T> {
    type Target = Store<T>;

    fn deref(&self) -> &Store<T> {
        &self.store
    }
}

impl<T> DerefMut for RewindableStore<T> {
    fn deref_mut(&mut self) -> &mut Store<T> {
        &mut self.store
    }
}
