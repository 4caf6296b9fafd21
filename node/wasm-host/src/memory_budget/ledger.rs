//! The rules by which the instances of a server share a memory limit. This module has no side effects but waking tasks.
//!
//! An instance is charged for the pages that it has touched. Nothing can stop it from touching more of its memory, so it
//! gets a *turn* on the CPU only while all of the rest would fit too. That rest is its *exposure*. Only running instances
//! hold it, so one instance's worth for each thread is enough for a thousand that wait.
//!
//! The instance that ran last can always finish, unless it grows. Instances that grow can block each other; the largest
//! then gets a head start, and if that is not enough, one of them is evicted.

mod eviction;
mod uploads;

use std::collections::BTreeMap;
use std::task::Waker;
use std::time::{Duration, Instant};

pub use uploads::UploadPhase;

/// Kernel memory of an instance: page tables and mappings.
const INSTANCE_OVERHEAD: usize = 16 << 10;

/// Maximum charge of an instance beyond its memories and tables, for its stack and the host's buffers. The bound matters
/// because page faults overestimate a heap that is freed and used again.
const HOST_MEMORY_MAX: usize = 2 << 20;

/// The same if the resident set is measured, which includes those buffers.
const MEASURED_HOST_MEMORY_MAX: usize = 256 << 10;

/// Memory of a request that waits for its instance, together with its connection.
const WAITING_REQUEST_BYTES: usize = 32 << 10;

/// Time after its last growth for which the largest instance keeps its head start.
const HEAD_START_TIME: Duration = Duration::from_secs(1);

/// Multiple of its memory that other growing instances leave free for the largest.
const HEAD_START_FACTOR: usize = 8;

/// Wait after which a probe runs without its full exposure. Probes touch little, and failing one restarts the container.
const PROBE_PATIENCE: Duration = Duration::from_millis(100);

/// Maximum age of the measured resident set at the start of a turn.
const MEASUREMENT_INTERVAL: Duration = Duration::from_millis(5);

/// The place of an instance among those that wait for memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// A probe or hook, which goes first.
    Probe,
    /// A request of a running instance, which holds its memory until this one has ended.
    Nested,
    /// Any other request or message. It starts only while the running ones keep some room.
    Normal,
}

/// Bytes that an instance adds to its memories and tables.
#[derive(Clone, Copy, Debug)]
pub(super) enum Growth {
    /// A new linear memory, most of which is usually never touched.
    Initial(usize),
    /// Anything else, which is usually touched soon.
    Later(usize),
}

impl Growth {
    pub(super) fn bytes(self) -> usize {
        match self {
            Self::Initial(bytes) | Self::Later(bytes) => bytes,
        }
    }
}

/// Identifier of an account. Older accounts have lower ones.
pub(super) type AccountId = u64;

/// The reason why an instance cannot go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemoryError {
    /// It does not fit into the limit by itself.
    #[error("the instance exceeded the memory limit and was stopped; raise resources.limits.memory")]
    Exceeded,
    /// It might have fitted at another time.
    #[error(
        "the container's memory is in use by other requests, so this one was stopped; raise resources.limits.memory or add replicas"
    )]
    Evicted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// It has not had a turn.
    New,
    Running,
    /// It is kept for reuse.
    Idle,
}

/// The memory of one instance.
#[derive(Clone, Copy, Debug)]
struct Entry {
    priority: Priority,
    phase: Phase,
    /// Bytes of its memories and tables, and the part of them that was there from the start.
    size: usize,
    initial: usize,
    touched: usize,
    /// Bytes that it has grown by and not touched yet.
    untouched_growth: usize,
    /// Growth that it waits for.
    wanted: Option<Growth>,
    /// Whether that growth was granted, until the instance has seen it.
    answer: Option<bool>,
    /// Bytes that its current turn holds.
    turn: usize,
    waiting_since: Option<Instant>,
    finished_at: Option<Instant>,
    /// Whether its client has the head of a response, which an eviction would cut.
    has_responded: bool,
}

impl Entry {
    fn grown(mut self, growth: Growth) -> Self {
        self.size = self.size.saturating_add(growth.bytes());
        match growth {
            Growth::Initial(bytes) => self.initial = self.initial.saturating_add(bytes),
            Growth::Later(bytes) => self.untouched_growth = self.untouched_growth.saturating_add(bytes),
        }
        self.wanted = None;
        self
    }

    /// Returns the entry as it will be in its next turn.
    fn with_wanted(self) -> Self {
        self.wanted.map_or(self, |growth| self.grown(growth))
    }

    /// Returns its place in the queue: probes, then instances that hold memory, then new ones.
    fn rank(&self) -> u8 {
        match (self.priority, self.phase) {
            (Priority::Probe, _) => 0,
            (Priority::Normal, Phase::New) => 2,
            _ => 1,
        }
    }

    fn charge(&self) -> usize {
        self.touched + INSTANCE_OVERHEAD
    }
}

/// The largest of the instances that are growing.
#[derive(Clone, Copy, Debug)]
struct HeadStart {
    id: AccountId,
    size: usize,
    until: Instant,
}

/// The memory of all instances of a container.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    capacity: usize,
    /// Upper bound of the process's resident set, if the container has the process to itself.
    resident: Option<usize>,
    next_measurement: Option<Instant>,
    entries: BTreeMap<AccountId, Entry>,
    next_id: AccountId,
    waiting: BTreeMap<(u8, AccountId), Waker>,
    /// Bytes that instances have touched, that turns hold, and that blocked instances are charged.
    touched: usize,
    turns: usize,
    blocked: usize,
    /// Numbers of running instances, and of those among them that are blocked.
    running: usize,
    running_blocked: usize,
    /// Bytes that are reserved without an account.
    reserved: usize,
    /// Bytes of the kernel's memory.
    overhead: usize,
    /// Bytes for the buffers of uploads, by their phase. They are part of the overhead.
    uploads: [usize; 2],
    /// Largest initial memory of an instance so far.
    largest_initial: usize,
    head_start: Option<HeadStart>,
    last_progress: Option<Instant>,
}

impl Ledger {
    pub(super) fn for_shared_process(capacity: usize) -> Self {
        Self { capacity, ..Self::default() }
    }

    pub(super) fn for_own_process(capacity: usize) -> Self {
        Self { capacity, resident: Some(0), ..Self::default() }
    }

    pub(super) fn set_resident(&mut self, bytes: usize) {
        self.resident = Some(bytes);
    }

    /// Whether the resident set should be measured now. It also grows outside of turns, for example by buffers of connections.
    pub(super) fn is_measurement_due(&mut self, now: Instant) -> bool {
        let is_due = self.resident.is_some() && self.next_measurement.is_none_or(|at| now >= at);
        if is_due {
            self.next_measurement = Some(now + MEASUREMENT_INTERVAL);
        }
        is_due
    }

    pub(super) fn used_by_instances(&self) -> usize {
        self.touched + self.reserved
    }

    fn used(&self) -> usize {
        self.overhead + self.resident.map_or(self.used_by_instances(), |resident| resident.max(self.reserved))
    }

    fn free(&self) -> usize {
        self.capacity.saturating_sub(self.used().saturating_add(self.turns))
    }

    pub(super) fn has_room_for(&self, instances: usize) -> bool {
        let needed = self.initial_exposure().saturating_mul(instances);
        self.blocked == 0 && needed <= self.capacity.saturating_sub(self.used())
    }

    pub(super) fn add_overhead(&mut self, bytes: usize) {
        self.overhead += bytes;
    }

    pub(super) fn remove_overhead(&mut self, bytes: usize) {
        self.overhead -= bytes;
    }

    /// Reserves bytes that belong to no account, if all usage then stays within `limit`.
    pub(super) fn reserve(&mut self, bytes: usize, limit: usize) -> bool {
        let used = if self.entries.is_empty() { self.reserved } else { self.used() };
        let fits = used.checked_add(bytes).is_some_and(|total| total <= limit);
        self.reserved += if fits { bytes } else { 0 };
        fits
    }

    pub(super) fn release(&mut self, bytes: usize) {
        self.reserved -= bytes;
    }

    pub(super) fn open(&mut self, priority: Priority) -> AccountId {
        self.next_id += 1;
        let entry = Entry {
            priority,
            phase: Phase::New,
            size: 0,
            initial: 0,
            touched: 0,
            untouched_growth: 0,
            wanted: None,
            answer: None,
            turn: 0,
            waiting_since: None,
            finished_at: None,
            has_responded: false,
        };
        self.entries.insert(self.next_id, entry);
        self.next_id
    }

    pub(super) fn close(&mut self, id: AccountId) {
        if let Some(entry) = self.entries.remove(&id) {
            self.unlist(id, &entry);
            self.touched -= entry.touched;
            self.turns -= entry.turn;
            self.running -= usize::from(entry.phase == Phase::Running);
            self.overhead -= if entry.phase == Phase::New { 0 } else { INSTANCE_OVERHEAD };
        }
    }

    /// Records that an instance has finished its work.
    pub(super) fn finish(&mut self, id: AccountId, now: Instant) {
        let Some(entry) = self.entries.get_mut(&id).filter(|entry| entry.phase == Phase::Running) else { return };
        entry.phase = Phase::Idle;
        entry.finished_at = Some(now);
        self.running -= 1;
        if entry.priority != Priority::Probe {
            self.last_progress = Some(now);
        }
    }

    /// Records that an idle instance has shrunk to `size`, and has released all but `resident` bytes of its memories.
    pub(super) fn rewind(&mut self, id: AccountId, size: usize, resident: usize) {
        let host_max = self.host_memory_max();
        let Some(entry) = self.entries.get_mut(&id).filter(|entry| entry.phase == Phase::Idle) else { return };
        let touched = entry.touched.min(resident + host_max);
        self.touched -= entry.touched - touched;
        *entry = Entry { size, touched, untouched_growth: 0, ..*entry };
    }

    fn host_memory_max(&self) -> usize {
        if self.resident.is_some() { MEASURED_HOST_MEMORY_MAX } else { HOST_MEMORY_MAX }
    }

    /// Gives an idle instance the priority of its next request.
    pub(super) fn set_priority(&mut self, id: AccountId, priority: Priority) {
        if let Some(entry) = self.entries.get_mut(&id).filter(|entry| entry.waiting_since.is_none()) {
            (entry.priority, entry.has_responded) = (priority, false);
        }
    }

    pub(super) fn mark_responded(&mut self, id: AccountId) {
        self.entries.entry(id).and_modify(|entry| entry.has_responded = true);
    }

    /// Whether an instance waits for memory.
    pub(super) fn is_waiting(&self, id: AccountId) -> bool {
        self.entries.get(&id).is_some_and(|entry| entry.waiting_since.is_some())
    }

    /// Whether an instance has to wait for others, however much memory is free.
    pub(super) fn is_queued(&self, id: AccountId) -> bool {
        self.entries.get(&id).is_some_and(|entry| self.is_behind_others(id, entry))
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Begins a turn, with the growth that the instance waits for, if both fit.
    pub(super) fn try_turn(&mut self, id: AccountId, now: Instant) -> bool {
        self.claim_head_start(id, now);
        let Some(entry) = self.entries.get(&id) else { return true };
        let fits = self.may_go(id, entry, now);
        if fits {
            self.begin_turn(id, now);
        }
        fits
    }

    /// Decides about an instance whose turn does not fit, although nothing can be reclaimed. Returns whether its turn has
    /// begun anyway; otherwise it waits until `waker` is woken, or some time has passed.
    pub(super) fn wait(&mut self, id: AccountId, waker: &Waker, now: Instant) -> Result<bool, MemoryError> {
        let Some(entry) = self.entries.get(&id).copied() else { return Ok(true) };
        if self.is_alone(&entry) && !self.is_behind_others(id, &entry) {
            return self.run_alone(id, &entry, now).map(|()| true);
        }
        if self.nearly_fits(id, &entry, now) {
            self.begin_turn(id, now);
            return Ok(true);
        }
        if self.victim(id, now) == Some(id) {
            let needs_everything = entry.charge() > self.capacity - self.capacity / 8;
            return Err(if needs_everything { MemoryError::Exceeded } else { MemoryError::Evicted });
        }

        if entry.waiting_since.is_none() {
            if entry.rank() == 2 && self.is_queue_too_large() {
                return Err(MemoryError::Evicted);
            }
            self.running_blocked += usize::from(entry.phase == Phase::Running);
            self.blocked += if entry.phase == Phase::New { 0 } else { entry.charge() };
            self.entries.insert(id, Entry { waiting_since: Some(now), ..entry });
        }
        self.waiting.insert((entry.rank(), id), waker.clone());
        Ok(false)
    }

    /// Whether waiting requests are about to take the memory that running instances need.
    fn is_queue_too_large(&self) -> bool {
        let share = self.capacity / 16;
        self.waiting.len() * WAITING_REQUEST_BYTES > share && self.free() < self.initial_exposure() + share
    }

    /// Whether an instance has nothing to wait for: all other running ones are blocked too, and hold little memory.
    fn is_alone(&self, entry: &Entry) -> bool {
        if entry.phase != Phase::Running {
            return self.running == 0;
        }
        let of_others = self.blocked - if entry.waiting_since.is_some() { entry.charge() } else { 0 };
        self.are_others_blocked(entry) && of_others <= self.capacity / 16
    }

    /// Whether all running instances but this running one are blocked.
    fn are_others_blocked(&self, entry: &Entry) -> bool {
        self.running == self.running_blocked + usize::from(entry.waiting_since.is_none())
    }

    /// Whether an instance is the last that could run, and lacks only a little of its exposure. That happens when the
    /// host's memory has grown, or its allocator wants a few more pages, and is no reason to abort a response.
    fn nearly_fits(&self, id: AccountId, entry: &Entry, now: Instant) -> bool {
        let margin = self.capacity / 32;
        let available = self.capacity.saturating_add(margin).saturating_sub(self.used());
        let is_last = entry.phase == Phase::Running && self.are_others_blocked(entry);
        let grows_little = match entry.wanted {
            Some(Growth::Later(bytes)) => (entry.size - entry.initial).saturating_add(bytes) <= margin,
            wanted => wanted.is_none(),
        };
        is_last && grows_little && self.need(id, entry, now) <= available
    }

    /// Begins the turn of an instance that is alone. Only its growth has to fit.
    fn run_alone(&mut self, id: AccountId, entry: &Entry, now: Instant) -> Result<(), MemoryError> {
        let is_growing = matches!(entry.wanted, Some(Growth::Later(_)));
        if is_growing && entry.with_wanted().untouched_growth > self.free() {
            if self.running > 1 || self.used().saturating_sub(entry.charge()) > self.capacity / 8 {
                return Err(MemoryError::Evicted);
            }
            self.entries.insert(id, Entry { wanted: None, answer: Some(false), ..*entry });
        }
        self.begin_turn(id, now);
        Ok(())
    }

    fn begin_turn(&mut self, id: AccountId, now: Instant) {
        let Some(before) = self.entries.get(&id).copied() else { return };
        self.unlist(id, &before);
        self.running += usize::from(before.phase != Phase::Running);
        self.overhead += if before.phase == Phase::New { INSTANCE_OVERHEAD } else { 0 };

        let answer = before.wanted.map_or(before.answer, |_| Some(true));
        let entry = Entry { phase: Phase::Running, waiting_since: None, answer, ..before.with_wanted() };
        self.hold_exposure(id, entry, now);
    }

    /// Stores an entry whose turn has begun or grown.
    fn hold_exposure(&mut self, id: AccountId, mut entry: Entry, now: Instant) {
        self.turns -= entry.turn;
        // The sum cannot overflow, because no more than the capacity is ever held.
        entry.turn = self.exposure(&entry).min(self.capacity - self.turns);
        self.turns += entry.turn;
        self.largest_initial = self.largest_initial.max(entry.initial);
        self.entries.insert(id, entry);

        if self.head_start.is_some_and(|first| first.id == id && first.until > now) {
            self.last_progress = Some(now);
        }
    }

    /// Ends a turn in which the thread had page faults for `faulted` bytes.
    pub(super) fn end_turn(&mut self, id: AccountId, faulted: usize) -> Result<(), MemoryError> {
        self.resident = self.resident.map(|resident| resident.saturating_add(faulted));
        let host_max = self.host_memory_max();
        let Some(entry) = self.entries.get_mut(&id) else { return Ok(()) };
        // A rewound instance can keep pages beyond its size.
        let touched = entry.touched.saturating_add(faulted).min(entry.size.saturating_add(host_max).max(entry.touched));

        self.touched += touched - entry.touched;
        self.turns -= std::mem::take(&mut entry.turn);
        entry.touched = touched;
        entry.untouched_growth = entry.untouched_growth.saturating_sub(faulted);
        if touched.min(entry.size) > self.capacity { Err(MemoryError::Exceeded) } else { Ok(()) }
    }

    /// Grows an instance during its turn, and returns whether that is allowed. With `None`, the instance has to end its
    /// turn, and gets [the answer](Ledger::take_answer) in the next.
    pub(super) fn grow(&mut self, id: AccountId, growth: Growth, now: Instant) -> Option<bool> {
        let entry = self.entries.get_mut(&id)?;
        let grown = entry.grown(growth);
        let is_possible = match (self.resident, growth) {
            // No cgroup would stop an instance that touches more than it may.
            (None, _) => grown.size <= self.capacity,
            (Some(_), Growth::Initial(_)) => true,
            (Some(_), Growth::Later(_)) => {
                grown.touched.min(entry.size).saturating_add(grown.untouched_growth) <= self.capacity
            }
        };
        if !is_possible {
            return Some(false);
        }

        entry.wanted = Some(growth);
        let entry = *entry;
        self.claim_head_start(id, now);
        // The turn of a lone instance holds more than was free.
        let available = self.capacity.saturating_sub(self.used().saturating_add(self.turns - entry.turn));
        if self.need(id, &entry, now) > available {
            return None;
        }
        self.hold_exposure(id, grown, now);
        Some(true)
    }

    /// Returns whether the growth that an instance has waited for is granted.
    pub(super) fn take_answer(&mut self, id: AccountId) -> Option<bool> {
        self.entries.get_mut(&id).map_or(Some(false), |entry| entry.answer.take())
    }

    /// Wakes the first waiting instance that can go on. The end of its turn wakes the next.
    pub(super) fn wake_next(&self, now: Instant) {
        let running = self.waiting.iter().take_while(|((rank, _), _)| *rank < 2);
        let first_new = self.waiting.range((2, 0)..).take(1);
        let can_go =
            |id: &AccountId| self.entries.get(id).is_some_and(|it| self.is_alone(it) || self.may_go(*id, it, now));
        if let Some((_, waker)) = running.chain(first_new).find(|((_, id), _)| can_go(id)) {
            waker.wake_by_ref();
        }
    }

    fn unlist(&mut self, id: AccountId, entry: &Entry) {
        if entry.waiting_since.is_some() {
            self.waiting.remove(&(entry.rank(), id));
            self.running_blocked -= usize::from(entry.phase == Phase::Running);
            self.blocked -= if entry.phase == Phase::New { 0 } else { entry.charge() };
        }
    }

    fn may_go(&self, id: AccountId, entry: &Entry, now: Instant) -> bool {
        !self.is_behind_others(id, entry) && self.need(id, entry, now) <= self.free()
    }

    /// Whether a new instance has to let others go first: older new ones, or blocked ones that hold much memory.
    fn is_behind_others(&self, id: AccountId, entry: &Entry) -> bool {
        let is_congested = self.blocked > self.capacity / 8;
        match (entry.priority, entry.phase) {
            (Priority::Normal, Phase::New) => is_congested || self.waiting.range((2, 0)..(2, id)).next().is_some(),
            (Priority::Nested, Phase::New) => is_congested,
            _ => false,
        }
    }

    /// Returns the bytes that must be free for an instance's next turn.
    fn need(&self, id: AccountId, entry: &Entry, now: Instant) -> usize {
        let exposure = match entry.phase {
            Phase::New => self.initial_exposure().saturating_add(INSTANCE_OVERHEAD),
            Phase::Running | Phase::Idle => self.exposure(&entry.with_wanted()),
        };

        match (entry.priority, entry.phase) {
            (Priority::Probe, phase) if phase == Phase::Running || has_waited(entry, PROBE_PATIENCE, now) => {
                // It may exceed the capacity a little. A process of its own has a margin for that.
                let may_exceed =
                    self.resident.is_some() || self.used() <= self.capacity.saturating_add(self.capacity / 4);
                let growth = entry.with_wanted().untouched_growth.saturating_sub(self.capacity / 32);
                if may_exceed { exposure.min(growth) } else { exposure }
            }
            // Leaves room for what the running instances will touch later, and for probes.
            (Priority::Normal, Phase::New) => exposure.saturating_add(self.capacity.saturating_sub(exposure) / 10),
            _ => exposure.saturating_add(self.left_for_head_start(id, entry, now)),
        }
    }

    /// Returns the bytes that an instance could touch in one turn.
    fn exposure(&self, entry: &Entry) -> usize {
        let untouched = entry.size.min(self.capacity).saturating_sub(entry.touched);
        // An instance that is larger than the limit could never run beside another. Its cgroup bounds the risk.
        if entry.size > self.capacity {
            let guess = (self.capacity / 4).saturating_sub(entry.touched).max(self.capacity / 16);
            return untouched.min(entry.untouched_growth.saturating_add(guess));
        }
        untouched
    }

    fn initial_exposure(&self) -> usize {
        if self.largest_initial > self.capacity { self.capacity / 4 } else { self.largest_initial }
    }

    /// Returns the memory of an instance after the growth that it wants, if that makes it large enough to block others.
    /// Small growth does not count, because some allocators take a few megabytes that they never touch.
    fn contending_size(&self, entry: &Entry) -> Option<usize> {
        let Some(Growth::Later(wanted)) = entry.wanted else { return None };
        let size = entry.touched.saturating_add(if wanted > self.capacity / 16 { wanted } else { 0 });
        (size > self.capacity / 64).then_some(size)
    }

    /// Returns the head start, if a running instance other than this one has it.
    fn other_head_start(&self, id: AccountId, now: Instant) -> Option<HeadStart> {
        let is_running = |id| self.entries.get(&id).is_some_and(|entry| entry.phase == Phase::Running);
        self.head_start.filter(|first| first.id != id && first.until > now && is_running(first.id))
    }

    fn claim_head_start(&mut self, id: AccountId, now: Instant) {
        let Some(entry) = self.entries.get(&id) else { return };
        let Some(size) = self.contending_size(entry) else { return };
        if self.other_head_start(id, now).is_none_or(|first| first.size < entry.touched) {
            self.head_start = Some(HeadStart { id, size, until: now + HEAD_START_TIME });
        }
    }

    fn left_for_head_start(&self, id: AccountId, entry: &Entry, now: Instant) -> usize {
        let first = self.contending_size(entry).and_then(|_| self.other_head_start(id, now));
        first.map_or(0, |first| first.size.saturating_mul(HEAD_START_FACTOR).min(self.capacity / 2))
    }
}

fn has_waited(entry: &Entry, time: Duration, now: Instant) -> bool {
    entry.waiting_since.is_some_and(|since| now >= since + time)
}

#[cfg(test)]
mod tests;
