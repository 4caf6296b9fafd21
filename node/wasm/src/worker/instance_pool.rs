//! Pool of instances of an HTTP component.
//!
//! A busy server [rewinds](crate::rewind) an instance after its request, and keeps it for the next. If that is not
//! possible, it keeps only the memories. A quiet server keeps nothing but the instances that its user wants reused.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use wasm_host::memory_budget::{MemoryAccount, Priority};
use wasm_host::metrics::Counters;
use wasm_host::{ComponentState, StoreFactory};
use wasm_types::Reuse;
use wasmtime::component::InstancePre;
use wasmtime_wasi_http::p2::body::{HostFutureTrailers, HostIncomingBody, HostOutgoingBody, StreamContext};
use wasmtime_wasi_http::p2::types::{HostIncomingRequest, HostResponseOutparam};

use super::throttle::Throttle;
use super::worlds::{Server, ServerExports};
use crate::engine::ACTIVE_REQUESTS;
use crate::rewind::{self, HandleSlots, RewindError, RewindableStore, SpareMemories, StackAllocator};
use crate::sys;

/// Time after its last two requests for which a server counts as busy, and for which it keeps what a request has left.
const BUSY_TIME: Duration = Duration::from_secs(5);

/// Number of rewound instances that are protected together, if requests follow each other within the interval, and an
/// instance keeps at most that many bytes.
const PROTECTED_TOGETHER: usize = 8;
const BATCH_INTERVAL: Duration = Duration::from_millis(5);
const BATCH_RESIDENT_MAX: usize = 512 << 10;

/// Idle instances of one guest in a shared worker.
const SHARED_WORKER_IDLE_MAX: usize = 4;

/// Consecutive instances that could not be rewound, after which only one in [`RETRY_INTERVAL`] is prepared for it.
const FAILURES_MAX: u32 = 16;
const RETRY_INTERVAL: u32 = 128;

/// Interval in which a server drops what it no longer needs to keep.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(2);

/// Minimum time between two attempts to return free heap memory to the kernel, which is slow.
const TRIM_INTERVAL: Duration = Duration::from_secs(1);

/// Context of an error after the memory limit has refused growth.
pub(super) const MEMORY_REFUSED: &str = "the instance exceeded its memory limit; raise resources.limits.memory";

/// Client connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ConnectionId(u64);

/// Guest in its store. Handles one request at a time.
pub(super) struct Instance {
    pub(super) store: RewindableStore<ComponentState>,
    pub(super) server: Server,
    /// Whether a response body is unfinished; only for WASI 0.3, whose store does not show it.
    pub(super) has_open_body: bool,
    connection: ConnectionId,
    request_count: u32,
    // Dropped after the store.
    account: Arc<MemoryAccount>,
}

/// The instance for a request, which may still have to be created, and its memory.
pub(super) struct Checkout {
    pub(super) instance: Option<Instance>,
    pub(super) account: Arc<MemoryAccount>,
}

/// The limits of a component's instances.
pub(super) struct InstanceLimits {
    /// Maximum number of running and idle instances together.
    pub(super) total: usize,
    /// Whether other containers use the same process, in which only instances are charged for memory.
    pub(super) is_shared: bool,
}

impl InstanceLimits {
    /// Returns the maximum number of instances that stay idle for long.
    fn idle(&self) -> usize {
        if self.is_shared { SHARED_WORKER_IDLE_MAX } else { ACTIVE_REQUESTS as usize }
    }
}

/// The instances and memories for further requests, each with the time of its last use, and the most recent last.
#[derive(Default)]
struct Idle {
    instances: VecDeque<(Instant, Instance)>,
    memories: VecDeque<(Instant, SpareMemories)>,
    /// The times of the last request and of the one before it, without probes.
    requests: [Option<Instant>; 2],
}

impl Idle {
    fn is_busy(&self, now: Instant) -> bool {
        self.requests[1].is_some_and(|at| now - at < BUSY_TIME)
    }
}

impl Instance {
    /// Whether a response body is unfinished.
    pub(super) fn has_unfinished_body(&mut self) -> bool {
        self.has_open_body
            || self.store.data_mut().table.iter_mut().any(|(_, entry)| entry.entry().is::<HostOutgoingBody>())
    }

    /// Ends the bodies that a handler has left open when it returned. Wasmtime would abort them with the instance.
    fn finish_bodies(&mut self) {
        for (_, entry) in self.store.data_mut().table.iter_mut() {
            if let Some(body) = entry.into_entry_mut().downcast_mut::<HostOutgoingBody>() {
                // The entry stays, because its stream can still be in the table.
                let (unused, _) = HostOutgoingBody::new(StreamContext::Response, None, 1, 1);
                // A body that is shorter than announced fails for its reader.
                drop(std::mem::replace(body, unused).finish(None));
            }
        }
    }

    /// Whether it has resources of a request or response that a client may still wait for. They end with the instance.
    fn holds_client_resources(&mut self) -> bool {
        self.has_unfinished_body()
            || self.store.data_mut().table.iter_mut().any(|(_, entry)| {
                let entry = entry.entry();
                entry.is::<HostResponseOutparam>()
                    || entry.is::<HostIncomingRequest>()
                    || entry.is::<HostIncomingBody>()
                    || entry.is::<HostFutureTrailers>()
            })
    }
}

/// Creates instances, and keeps reusable ones.
pub(super) struct InstancePool {
    component: InstancePre<ComponentState>,
    exports: ServerExports,
    pub(super) stores: Arc<StoreFactory>,
    reuse: Reuse,
    limits: InstanceLimits,
    idle: Mutex<Idle>,
    has_page_map: bool,
    /// `None` if instances are never rewound.
    handle_slots: Option<HandleSlots>,
    /// Consecutive instances that have not been rewound although the server was busy.
    failures: AtomicU32,
    connections: AtomicU64,
    is_cleanup_scheduled: AtomicBool,
    trims: Throttle,
}

impl InstancePool {
    /// Fails if the component exports no handler.
    pub(super) fn new(
        component: InstancePre<ComponentState>,
        stores: Arc<StoreFactory>,
        reuse: Reuse,
        limits: InstanceLimits,
    ) -> wasmtime::Result<Arc<Self>> {
        let exports = ServerExports::find(&component)?;
        let reuse = if matches!(exports, ServerExports::Buffered(_)) { Reuse::PerRequest } else { reuse };
        let is_rewound = reuse == Reuse::PerRequest && rewind::is_instrumented(component.component());
        let pool = Arc::new(Self {
            component,
            exports,
            stores,
            reuse,
            limits,
            idle: Mutex::default(),
            has_page_map: rewind::open_page_map(),
            handle_slots: is_rewound.then(HandleSlots::default),
            failures: AtomicU32::new(0),
            connections: AtomicU64::new(0),
            is_cleanup_scheduled: AtomicBool::new(false),
            trims: Throttle::new(TRIM_INTERVAL),
        });
        let weak = Arc::downgrade(&pool);
        pool.stores
            .on_memory_shortage(move || weak.upgrade().is_some_and(|pool| pool.drop_oldest() || pool.trim_heap()));
        Ok(pool)
    }

    pub(super) fn counters(&self) -> &Arc<Counters> {
        &self.stores.counters
    }

    pub(super) fn is_per_connection(&self) -> bool {
        self.reuse == Reuse::PerConnection
    }

    /// Whether requests find the pages of their instances in memory.
    pub(super) fn is_resident(&self) -> bool {
        self.has_page_map && self.idle().is_busy(Instant::now())
    }

    /// Returns free heap memory to the kernel, unless that was just done or the heap belongs to many containers.
    pub(super) fn trim_heap(&self) -> bool {
        let is_due = !self.limits.is_shared && self.trims.is_due(Instant::now());
        if is_due {
            StackAllocator::release_spare();
            sys::release_unused_memory();
        }
        is_due
    }

    /// Drops the memories or else the instance that has been idle longest, if any.
    pub(super) fn drop_oldest(&self) -> bool {
        let memories = self.idle().memories.pop_front();
        let instance = memories.is_none().then(|| self.idle().instances.pop_front()).flatten();
        memories.is_some() || instance.is_some()
    }

    /// Registers a connection.
    pub(super) fn open_connection(self: &Arc<Self>) -> ConnectionGuard {
        let id = ConnectionId(self.connections.fetch_add(1, Ordering::Relaxed));
        ConnectionGuard { pool: Arc::clone(self), id }
    }

    /// Returns an idle instance for a request of this connection, or the account of a new one. `running` is the number
    /// of requests in progress, including this one: idle instances are dropped to make room for them.
    pub(super) fn check_out(
        self: &Arc<Self>,
        connection: ConnectionId,
        running: usize,
        priority: Priority,
    ) -> Checkout {
        if running > ACTIVE_REQUESTS as usize {
            self.schedule_cleanup();
        }

        let Some(mut instance) = self.take_idle(connection, running, priority) else {
            return Checkout { instance: None, account: MemoryAccount::open(&self.stores.budget, priority) };
        };
        instance.account.set_priority(priority);
        instance.store.set_epoch_deadline(1);
        Checkout { account: Arc::clone(&instance.account), instance: Some(instance) }
    }

    /// Creates an instance. It is called in a turn of the account.
    pub(super) async fn instantiate(
        &self,
        connection: ConnectionId,
        account: &Arc<MemoryAccount>,
    ) -> wasmtime::Result<Instance> {
        let mut store = RewindableStore::new(self.stores.request_store(self.component.engine(), account));
        let (spare, is_busy) = {
            let mut idle = self.idle();
            (idle.memories.pop_back().map(|(_, spare)| spare), idle.is_busy(Instant::now()))
        };
        let instance = match store.instantiate(&self.component, spare).await {
            Ok(instance) => instance,
            Err(error) if store.data().is_memory_refused() => return Err(error.context(MEMORY_REFUSED)),
            Err(error) => return Err(error),
        };
        let server = self.exports.load(&mut store, &instance)?;

        if let Some(slots) = self.handle_slots.as_ref().filter(|_| is_busy) {
            let failures = self.failures.fetch_add(1, Ordering::Relaxed);
            if failures < FAILURES_MAX || failures.is_multiple_of(RETRY_INTERVAL) {
                store.data_mut().limiter.save();
                store.take_snapshot(instance, slots).await.unwrap_or_else(|error| log_failure(&error));
            }
        }
        Ok(Instance { store, server, has_open_body: false, connection, request_count: 0, account: Arc::clone(account) })
    }

    fn take_idle(&self, connection: ConnectionId, running: usize, priority: Priority) -> Option<Instance> {
        let Idle { instances, requests, .. } = &mut *self.idle();
        if priority != Priority::Probe {
            *requests = [Some(Instant::now()), requests[0]];
        }

        let index = match self.reuse {
            Reuse::PerConnection => instances.iter().position(|(_, instance)| instance.connection == connection),
            Reuse::Requests(_) => instances.len().checked_sub(1),
            Reuse::PerRequest => self.choose_protected(instances, *requests),
        };
        let instance = index.and_then(|index| instances.remove(index));
        if instance.is_none() {
            // Those that have been idle longest leave the pool.
            let surplus = instances.len().saturating_sub(self.limits.total.saturating_sub(running));
            instances.drain(..surplus);
        }
        instance.map(|(_, instance)| instance)
    }

    /// Returns the position of the latest rewound instance that can run; `None` if another one should be created first.
    fn choose_protected(
        &self,
        instances: &mut VecDeque<(Instant, Instance)>,
        requests: [Option<Instant>; 2],
    ) -> Option<usize> {
        if let Some(index) = instances.iter().rposition(|(_, instance)| instance.store.is_protected()) {
            return Some(index);
        }

        let (_, latest) = instances.back()?;
        let should_wait = instances.len() < PROTECTED_TOGETHER
            && !self.limits.is_shared
            && requests[0].zip(requests[1]).is_some_and(|(last, before)| last - before < BATCH_INTERVAL)
            && latest.store.resident_bytes() <= BATCH_RESIDENT_MAX
            && self.stores.budget.has_room_for(PROTECTED_TOGETHER);
        if should_wait {
            return None;
        }

        // Older ones are left to expire.
        let mut batch = instances.split_off(instances.len().saturating_sub(PROTECTED_TOGETHER));
        batch.retain_mut(|(_, instance)| instance.store.protect().inspect_err(log_failure).is_ok());
        let index = batch.len().checked_sub(1).map(|last| instances.len() + last);
        instances.append(&mut batch);
        index
    }

    /// Returns an instance after a request that has returned, and keeps as much of it as the next can use.
    pub(super) async fn release(self: &Arc<Self>, mut instance: Instance) {
        instance.finish_bodies();
        instance.request_count = instance.request_count.saturating_add(1);
        let reusable = match self.reuse {
            Reuse::PerRequest => false,
            Reuse::PerConnection => true,
            Reuse::Requests(limit) => instance.request_count < limit.get(),
        };
        let now = Instant::now();
        if reusable && !instance.holds_client_resources() {
            let mut idle = self.idle();
            idle.instances.push_back((now, instance));
            if idle.instances.len() > self.limits.idle() {
                self.schedule_cleanup();
            }
            return;
        }

        // A rewound instance would let a new request overtake those that wait for memory.
        if !self.idle().is_busy(now) || self.stores.budget.has_waiting() {
            return;
        }
        if !instance.store.has_snapshot() {
            return self.keep_memories(now, instance.store.into_spare());
        }

        self.stores.renew(&mut instance.store);
        match instance.store.rewind().await {
            Ok(mut store) => {
                let resident = store.resident_bytes();
                store.data_mut().limiter.restore(resident);
                self.failures.store(0, Ordering::Relaxed);
                self.idle().instances.push_back((now, Instance { store, ..instance }));
                self.schedule_cleanup();
            }
            Err((error, spare)) => {
                log_failure(&error);
                self.keep_memories(now, spare);
            }
        }
    }

    fn keep_memories(self: &Arc<Self>, now: Instant, spare: Option<SpareMemories>) {
        let memories = &mut self.idle().memories;
        let has_room = !self.limits.is_shared && memories.len() < self.limits.idle();
        memories.extend(spare.filter(|_| has_room).map(|spare| (now, spare)));
        self.schedule_cleanup();
    }

    /// Drops what has not been needed lately, and returns whether anything is left that expires.
    fn drop_expired(&self) -> bool {
        let Idle { instances, memories, .. } = &mut *self.idle();
        instances.drain(..instances.len().saturating_sub(self.limits.idle()));
        memories.retain(|(used_at, _)| used_at.elapsed() < BUSY_TIME);
        let is_rewound = self.reuse == Reuse::PerRequest;
        instances.retain(|(used_at, _)| !is_rewound || used_at.elapsed() < BUSY_TIME);
        !memories.is_empty() || (is_rewound && !instances.is_empty())
    }

    /// Releases what a burst of requests leaves behind, once it is over. Doing so at once would create an instance for
    /// each request of a server whose load stays high.
    fn schedule_cleanup(self: &Arc<Self>) {
        if self.is_cleanup_scheduled.swap(true, Ordering::SeqCst) {
            return;
        }

        let pool = Arc::downgrade(self);
        tokio::spawn(async move {
            tokio::time::sleep(CLEANUP_INTERVAL).await;
            let Some(pool) = pool.upgrade() else { return };
            // Cleared first, so that whatever is kept from now on is seen by this task or by the next.
            pool.is_cleanup_scheduled.store(false, Ordering::SeqCst);
            let has_more = pool.drop_expired();
            let usual = pool.idle().instances.len() as u64 + u64::from(ACTIVE_REQUESTS);
            if has_more || pool.stores.budget.instances().0 > usual {
                pool.schedule_cleanup();
            } else {
                pool.trim_heap();
            }
        });
    }

    fn idle(&self) -> MutexGuard<'_, Idle> {
        self.idle.lock()
    }
}

fn log_failure(error: &RewindError) {
    tracing::debug!(error = std_ext::error_chain(error), "cannot rewind an instance; the next request gets a new one");
}

/// Open connection. Dropping it drops the instance kept for it.
pub(super) struct ConnectionGuard {
    pool: Arc<InstancePool>,
    pub(super) id: ConnectionId,
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        if self.pool.reuse == Reuse::PerConnection {
            self.pool.idle().instances.retain(|(_, instance)| instance.connection != self.id);
        }
    }
}
