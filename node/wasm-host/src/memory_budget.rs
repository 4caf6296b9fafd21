//! The memory limit of a container, which its instances share like the processes of a Linux container.
//!
//! There are two ways to use it. A command or a plugin reserves every byte of its memories and tables, and is refused
//! what is not free. The instances of a server run under a [`MemoryAccount`] instead: they are charged for the pages that
//! they touch, and wait for what is not free. [`ledger`] has the rules.

mod account;
mod ledger;
mod limiter;
mod usage;

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

pub use account::{MemoryAccount, MemoryError};
use ledger::Ledger;
pub use ledger::{Priority, UploadPhase};
pub use limiter::{MAX_TABLE_ELEMENTS, StoreLimiter};
use usage::ResidentSet;
pub use usage::page_size;

/// Memory that a process uses without a guest and that its resident set does not show, such as pages copied from the zygote.
const PROCESS_OVERHEAD: usize = 4 << 20;

/// Bytes that a guest may pass to the host at once however low its limit is.
const MIN_COPY: usize = 2 << 20;

/// Maximum number of threads and blocked tasks of an instance. Each has a native stack.
const MAX_STACKS: u32 = 10_000;

/// Stacks that an instance may have however low its limit is.
const MIN_STACKS: u32 = 64;

/// Bytes of its native stack that a guest can use.
const STACK_BYTES: usize = 512 << 10;

/// Memory of all instances of a container.
pub struct MemoryBudget {
    pub(crate) limit: usize,
    ledger: Mutex<Ledger>,
    /// Whether accounts count page faults. Otherwise their instances reserve memory, which always succeeds.
    is_metered: bool,
    /// `None` without a limit, and if the process belongs to several containers.
    resident_set: Option<ResidentSet>,
    reclaim: OnceLock<ReclaimFn>,
    /// Current and total number of instances.
    instances: AtomicU64,
    instances_created: AtomicU64,
}

/// Drops something that uses memory, if possible; returns whether it did.
type ReclaimFn = Box<dyn Fn() -> bool + Send + Sync>;

/// Memory that is charged to a budget until this is dropped.
#[derive(Debug)]
pub struct MemoryCharge {
    budget: Arc<MemoryBudget>,
    bytes: usize,
}

/// Room for the buffers of an upload, until this is dropped.
#[derive(Debug)]
pub struct UploadCharge {
    budget: Arc<MemoryBudget>,
    phase: UploadPhase,
    bytes: usize,
}

impl fmt::Debug for MemoryBudget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryBudget").field("limit", &self.limit).finish_non_exhaustive()
    }
}

impl MemoryBudget {
    /// Creates a budget of `limit` bytes, or an unlimited one, for guests that share their process with others.
    pub fn new(limit: Option<u64>) -> Arc<Self> {
        let limit = to_bytes(limit);
        Arc::new(Self::with_ledger(limit, Ledger::for_shared_process(limit), None))
    }

    /// Creates the budget of a container that has this process to itself. All memory of the process counts, and the
    /// budget stays below the limit at which the kernel would kill it.
    pub fn for_process(limit: Option<u64>) -> Arc<Self> {
        if limit.is_none() {
            // The cgroup reports the usage, so nothing needs the page faults.
            let unlimited = Self::with_ledger(usize::MAX, Ledger::for_shared_process(usize::MAX), None);
            return Arc::new(Self { is_metered: false, ..unlimited });
        }
        let Some(resident_set) = ResidentSet::start() else { return Self::new(limit) };

        let limit = to_bytes(limit);
        let capacity = limit - PROCESS_OVERHEAD.min(limit / 8) - limit / 32;
        Arc::new(Self::with_ledger(limit, Ledger::for_own_process(capacity), Some(resident_set)))
    }

    fn with_ledger(limit: usize, ledger: Ledger, resident_set: Option<ResidentSet>) -> Self {
        Self {
            limit,
            ledger: Mutex::new(ledger),
            is_metered: true,
            resident_set,
            reclaim: OnceLock::new(),
            instances: AtomicU64::new(0),
            instances_created: AtomicU64::new(0),
        }
    }

    pub(crate) fn set_reclaim(&self, reclaim: ReclaimFn) {
        self.reclaim.get_or_init(|| reclaim);
    }

    /// Returns the bytes that instances have reserved or touched.
    pub fn used(&self) -> u64 {
        self.ledger.lock().used_by_instances() as u64
    }

    /// Returns the maximum number of bytes that a guest may pass to the host at once.
    pub(crate) fn max_copy(&self) -> usize {
        if self.resident_set.is_some() { (self.limit / 16 * 7).max(MIN_COPY) } else { usize::MAX }
    }

    /// Returns the maximum number of stacks of an instance. Only a process of its own counts the pages that they use.
    pub(crate) fn max_stacks(&self) -> u32 {
        let fitting = u32::try_from(self.limit / STACK_BYTES).ok().filter(|_| self.resident_set.is_none());
        fitting.map_or(MAX_STACKS, |fitting| fitting.clamp(MIN_STACKS, MAX_STACKS))
    }

    /// Returns the current and the total number of instances.
    pub fn instances(&self) -> (u64, u64) {
        (self.instances.load(Ordering::Relaxed), self.instances_created.load(Ordering::Relaxed))
    }

    /// Whether this many new instances could run at the same moment.
    pub fn has_room_for(&self, instances: usize) -> bool {
        self.ledger.lock().has_room_for(instances)
    }

    /// Whether an instance waits for memory.
    pub fn has_waiting(&self) -> bool {
        self.ledger.lock().has_waiting()
    }

    /// Charges memory that is in use already, even if that exceeds the limit.
    pub fn charge(self: &Arc<Self>, bytes: usize) -> MemoryCharge {
        self.ledger.lock().add_overhead(bytes);
        MemoryCharge { budget: Arc::clone(self), bytes }
    }

    /// Whether the container has a memory limit.
    pub fn is_limited(&self) -> bool {
        self.limit != usize::MAX
    }

    /// Whether any upload is charged.
    pub fn has_uploads(&self) -> bool {
        self.ledger.lock().has_uploads()
    }

    /// Makes room for the buffers of an upload; `None` if instances need it.
    pub fn charge_upload(self: &Arc<Self>, phase: UploadPhase, bytes: usize) -> Option<UploadCharge> {
        while !self.ledger.lock().add_upload(phase, bytes) {
            let has_reclaimed = self.reclaim();
            let mut ledger = self.ledger.lock();
            self.measure(&mut ledger);
            if !has_reclaimed {
                ledger.add_upload(phase, bytes).then_some(())?;
                break;
            }
        }
        Some(UploadCharge { budget: Arc::clone(self), phase, bytes })
    }

    pub(crate) fn reserve(&self, bytes: usize) -> bool {
        let try_reserve = |ledger: &mut Ledger| ledger.reserve(bytes, self.limit);
        if try_reserve(&mut self.ledger.lock()) {
            return true;
        }

        loop {
            let mut ledger = self.ledger.lock();
            self.measure(&mut ledger);
            if try_reserve(&mut ledger) {
                return true;
            }
            drop(ledger);
            if bytes > self.limit || !self.reclaim() {
                return false;
            }
        }
    }

    pub(crate) fn release(&self, bytes: usize) {
        if bytes > 0 {
            self.ledger.lock().release(bytes);
        }
    }

    /// Replaces the ledger's estimate of the resident set.
    fn measure(&self, ledger: &mut Ledger) {
        if let Some(bytes) = self.resident_set.as_ref().and_then(ResidentSet::growth) {
            ledger.set_resident(bytes);
        }
    }

    /// Frees something that is not needed. The ledger must be unlocked, because that can close an account.
    fn reclaim(&self) -> bool {
        self.reclaim.get().is_some_and(|reclaim| reclaim())
    }
}

impl Drop for MemoryCharge {
    fn drop(&mut self) {
        self.budget.ledger.lock().remove_overhead(self.bytes);
    }
}

impl Drop for UploadCharge {
    fn drop(&mut self) {
        self.budget.ledger.lock().remove_upload(self.phase, self.bytes);
    }
}

fn to_bytes(limit: Option<u64>) -> usize {
    limit.map_or(usize::MAX, |bytes| usize::try_from(bytes).unwrap_or(usize::MAX))
}
