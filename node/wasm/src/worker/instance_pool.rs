//! Pool of instances of an HTTP component.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use wasm_host::memory_budget::{MemoryAccount, Priority};
use wasm_host::metrics::Counters;
use wasm_host::{ComponentState, StoreFactory};
use wasm_types::Reuse;
use wasmtime::Store;
use wasmtime_wasi_http::p2::body::{HostFutureTrailers, HostIncomingBody, HostOutgoingBody, StreamContext};
use wasmtime_wasi_http::p2::types::{HostIncomingRequest, HostResponseOutparam};

use super::extra_engines::{ExtraEngines, ResidentSlot};
use super::throttle::Throttle;
use super::worlds::{Server, ServerPre};
use crate::engine::POOLED_REQUESTS;
use crate::sys;

/// Interval in which a server that has had more instances than usual drops idle ones and checks whether that is over.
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
    pub(super) store: Store<ComponentState>,
    pub(super) server: Server,
    /// Whether a response body is unfinished; only for WASI 0.3, whose store does not show it.
    pub(super) has_open_body: bool,
    connection: ConnectionId,
    request_count: u32,
    // These are dropped after the store.
    _slot: EngineSlot,
    account: Arc<MemoryAccount>,
}

/// The place of an instance in an engine.
enum EngineSlot {
    /// In the component's own engine, with a permit if that has a pool.
    Own {
        _permit: Option<OwnedSemaphorePermit>,
    },
    Resident(ResidentSlot),
    Overflow(Arc<ServerPre>),
}

/// The instance for a request, which may still have to be created, and its memory.
pub(super) struct Checkout {
    pub(super) instance: Option<Instance>,
    pub(super) account: Arc<MemoryAccount>,
}

/// The limits of a component's instances.
pub(super) struct InstanceLimits {
    /// Slots of the engine's pool, which all components of the process share; `None` without a pool.
    pub(super) pool_slots: Option<Arc<Semaphore>>,
    /// Maximum number of running and idle instances together.
    pub(super) total: usize,
    /// Maximum number of instances that stay idle for long.
    pub(super) idle: usize,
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
    component: ServerPre,
    extra_engines: Option<Arc<ExtraEngines>>,
    pub(super) stores: Arc<StoreFactory>,
    reuse: Reuse,
    limits: InstanceLimits,
    /// Idle instances, the most recently used last.
    idle: Mutex<VecDeque<Instance>>,
    connections: AtomicU64,
    is_cleanup_scheduled: AtomicBool,
    trims: Throttle,
}

impl InstancePool {
    pub(super) fn new(
        component: ServerPre,
        extra_engines: Option<Arc<ExtraEngines>>,
        stores: Arc<StoreFactory>,
        reuse: Reuse,
        limits: InstanceLimits,
    ) -> Arc<Self> {
        let reuse = if matches!(component, ServerPre::Buffered(_)) { Reuse::PerRequest } else { reuse };
        let pool = Arc::new(Self {
            component,
            extra_engines,
            stores,
            reuse,
            limits,
            idle: Mutex::default(),
            connections: AtomicU64::new(0),
            is_cleanup_scheduled: AtomicBool::new(false),
            trims: Throttle::new(TRIM_INTERVAL),
        });
        let weak = Arc::downgrade(&pool);
        pool.stores
            .on_memory_shortage(move || weak.upgrade().is_some_and(|pool| pool.drop_oldest() || pool.trim_heap()));
        pool
    }

    pub(super) fn counters(&self) -> &Counters {
        &self.stores.counters
    }

    /// Returns the engines if the server may use a resident pool. An idle instance would keep that pool alive.
    fn resident_engines(&self) -> Option<&Arc<ExtraEngines>> {
        self.extra_engines.as_ref().filter(|_| self.reuse == Reuse::PerRequest)
    }

    /// Whether new instances come from a resident pool.
    pub(super) fn is_resident(&self) -> bool {
        self.resident_engines().is_some_and(|engines| engines.has_resident_pool())
    }

    /// Returns the number of instances that fit into the fastest pool.
    pub(super) fn fast_slots(&self) -> usize {
        self.resident_engines().map_or(POOLED_REQUESTS as usize, |engines| engines.resident_slots)
    }

    /// Returns free heap memory to the kernel, unless that was just done or the heap belongs to many containers.
    pub(super) fn trim_heap(&self) -> bool {
        let is_due = self.extra_engines.is_some() && self.trims.is_due(Instant::now());
        if is_due {
            sys::release_unused_memory();
        }
        is_due
    }

    /// Drops the instance that has been idle longest, if any.
    pub(super) fn drop_oldest(&self) -> bool {
        let oldest = self.idle().pop_front();
        oldest.is_some()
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
        if running > POOLED_REQUESTS as usize {
            self.schedule_cleanup();
        }

        let Some(instance) = self.take_idle(connection, running) else {
            return Checkout { instance: None, account: MemoryAccount::open(&self.stores.budget, priority) };
        };
        instance.account.set_priority(priority);
        Checkout { account: Arc::clone(&instance.account), instance: Some(instance) }
    }

    /// Creates an instance. It is called in a turn of the account.
    pub(super) async fn instantiate(
        &self,
        connection: ConnectionId,
        account: &Arc<MemoryAccount>,
    ) -> wasmtime::Result<Instance> {
        let slot = self.choose_slot()?;
        let component = match &slot {
            EngineSlot::Own { .. } => &self.component,
            EngineSlot::Resident(slot) => slot.component(),
            EngineSlot::Overflow(component) => component,
        };

        let mut store = self.stores.request_store(component.engine(), account);
        let server = match component.instantiate(&mut store).await {
            Ok(server) => server,
            Err(error) if store.data().is_memory_refused() => return Err(error.context(MEMORY_REFUSED)),
            Err(error) => return Err(error),
        };
        let account = Arc::clone(account);
        Ok(Instance { store, server, has_open_body: false, connection, request_count: 0, _slot: slot, account })
    }

    fn choose_slot(&self) -> wasmtime::Result<EngineSlot> {
        if let Some(slot) = self.resident_engines().and_then(ExtraEngines::resident_slot) {
            return Ok(EngineSlot::Resident(slot));
        }

        let (Some(slots), Some(engines)) = (&self.limits.pool_slots, &self.extra_engines) else {
            return Ok(EngineSlot::Own { _permit: None });
        };
        match Arc::clone(slots).try_acquire_owned() {
            Ok(permit) => Ok(EngineSlot::Own { _permit: Some(permit) }),
            Err(_) => engines.overflow().map(EngineSlot::Overflow),
        }
    }

    fn take_idle(&self, connection: ConnectionId, running: usize) -> Option<Instance> {
        let mut idle = self.idle();
        let index = match self.reuse {
            Reuse::PerRequest => None,
            Reuse::PerConnection => idle.iter().position(|instance| instance.connection == connection),
            Reuse::Requests(_) => idle.len().checked_sub(1),
        };
        let instance = index.and_then(|index| idle.remove(index));
        if instance.is_none() {
            // Those that have been idle longest leave the pool.
            let surplus = idle.len().saturating_sub(self.limits.total.saturating_sub(running));
            idle.drain(..surplus);
        }
        instance
    }

    /// Returns an instance after a request; it is kept if it can be reused.
    pub(super) fn release(self: &Arc<Self>, mut instance: Instance) {
        instance.finish_bodies();
        instance.request_count = instance.request_count.saturating_add(1);
        let reusable = match self.reuse {
            Reuse::PerRequest => false,
            Reuse::PerConnection => true,
            Reuse::Requests(limit) => instance.request_count < limit.get(),
        };
        if reusable && !instance.holds_client_resources() {
            let mut idle = self.idle();
            idle.push_back(instance);
            if idle.len() > self.limits.idle {
                self.schedule_cleanup();
            }
        }
    }

    /// Releases what a burst of requests leaves behind, once it is over. Doing so at once would create an instance for
    /// each request of a server whose load stays high.
    fn schedule_cleanup(self: &Arc<Self>) {
        if self.is_cleanup_scheduled.swap(true, Ordering::Relaxed) {
            return;
        }

        let pool = Arc::downgrade(self);
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(CLEANUP_INTERVAL).await;
                let Some(pool) = pool.upgrade() else { return };
                let surplus = pool.idle().len().saturating_sub(pool.limits.idle);
                for _ in 0..surplus {
                    pool.drop_oldest();
                }

                if pool.stores.budget.instances().0 <= pool.idle().len() as u64 + u64::from(POOLED_REQUESTS) {
                    pool.trim_heap();
                    return pool.is_cleanup_scheduled.store(false, Ordering::Relaxed);
                }
            }
        });
    }

    fn idle(&self) -> MutexGuard<'_, VecDeque<Instance>> {
        self.idle.lock()
    }
}

/// Open connection. Dropping it drops the instance kept for it.
pub(super) struct ConnectionGuard {
    pool: Arc<InstancePool>,
    pub(super) id: ConnectionId,
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        if self.pool.reuse == Reuse::PerConnection {
            self.pool.idle().retain(|instance| instance.connection != self.id);
        }
    }
}
