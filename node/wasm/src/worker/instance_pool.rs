//! Pool of instances of an HTTP component.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};
use wasm_host::metrics::Counters;
use wasm_host::{ComponentState, StoreFactory};
use wasm_types::Reuse;
use wasmtime::Store;
use wasmtime_wasi_http::p2::body::{HostFutureTrailers, HostIncomingBody, HostOutgoingBody};
use wasmtime_wasi_http::p2::types::{HostIncomingRequest, HostResponseOutparam};

use super::resident_pool::ResidentPool;
use super::worlds::{Server, ServerPre};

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
}

impl Instance {
    /// Whether a response body is unfinished.
    pub(super) fn has_unfinished_body(&mut self) -> bool {
        self.has_open_body || self.store.data_mut().table.iter_mut().any(|entry| entry.is::<HostOutgoingBody>())
    }

    /// Whether it has resources of a request or response that a client may still wait for. They end with the instance.
    fn holds_client_resources(&mut self) -> bool {
        self.has_unfinished_body()
            || self.store.data_mut().table.iter_mut().any(|entry| {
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
    resident_pool: Option<Arc<ResidentPool>>,
    pub(super) stores: Arc<StoreFactory>,
    reuse: Reuse,
    /// Instances that the engine's pool can hold.
    capacity: usize,
    /// Idle instances, the most recently used last.
    idle: Mutex<VecDeque<Instance>>,
    connections: AtomicU64,
}

impl InstancePool {
    pub(super) fn new(
        component: ServerPre,
        resident_pool: Option<Arc<ResidentPool>>,
        stores: Arc<StoreFactory>,
        reuse: Reuse,
        capacity: usize,
    ) -> Arc<Self> {
        let reuse = if matches!(component, ServerPre::Buffered(_)) { Reuse::PerRequest } else { reuse };
        // An idle instance would keep that pool alive.
        let resident_pool = resident_pool.filter(|_| reuse == Reuse::PerRequest);
        let idle = Mutex::default();
        let connections = AtomicU64::new(0);
        let pool = Arc::new(Self { component, resident_pool, stores, reuse, capacity, idle, connections });
        let weak = Arc::downgrade(&pool);
        pool.stores.on_memory_shortage(move || weak.upgrade().is_some_and(|pool| pool.drop_oldest()));
        pool
    }

    pub(super) fn counters(&self) -> &Counters {
        &self.stores.counters
    }

    /// Whether new instances come from a resident pool.
    pub(super) fn is_resident(&self) -> bool {
        self.resident_pool.as_ref().is_some_and(|pool| pool.is_active())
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

    /// Returns an idle or new instance for a request of this connection. `running` is the number of requests in
    /// progress, including this one: idle instances are dropped to make room for them.
    pub(super) async fn acquire(&self, connection: ConnectionId, running: usize) -> wasmtime::Result<Instance> {
        if let Some(instance) = self.take_idle(connection, running) {
            return Ok(instance);
        }

        let resident = self.resident_pool.as_ref().and_then(ResidentPool::component_for_request);
        let component = resident.as_deref().unwrap_or(&self.component);
        let mut store = self.stores.request_store(component.engine());
        let server = component.instantiate(&mut store).await?;
        Ok(Instance { store, server, has_open_body: false, connection, request_count: 0 })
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
            let idle_limit = self.capacity.saturating_sub(running);
            let surplus = idle.len().saturating_sub(idle_limit);
            idle.drain(..surplus);
        }
        instance
    }

    /// Returns an instance after a request; it is kept if it can be reused.
    pub(super) fn release(&self, mut instance: Instance) {
        instance.request_count = instance.request_count.saturating_add(1);
        let reusable = match self.reuse {
            Reuse::PerRequest => false,
            Reuse::PerConnection => true,
            Reuse::Requests(limit) => instance.request_count < limit.get(),
        };
        if reusable && !instance.holds_client_resources() {
            self.idle().push_back(instance);
        }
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
