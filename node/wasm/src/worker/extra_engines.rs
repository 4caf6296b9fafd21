//! Engines that an HTTP server creates only under load, so that an idle one does not pay for them.
//!
//! The *resident pool* is for a busy server. An instance normally returns its pages to the kernel, so the next one faults
//! them in again. This pool finds the written pages with the ioctl `PAGEMAP_SCAN` (Linux 6.7) and restores their contents
//! in place. It needs an engine of its own: the zygote's engine would scan the zygote's pages, and only dropping an engine
//! releases the pages that its pool has kept.
//!
//! The *overflow engine* has no pool. It takes the instances for which the pools have no slot.

use std::fs::File;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use wasm_host::{Abi, component_linker, interfaces};
use wasmtime::component::Component;
use wasmtime::{Config, Engine, PoolingAllocationConfig};

use super::ticker::GuestScheduler;
use super::worlds::ServerPre;
use crate::engine::{self, EngineKind};
use crate::{Compiler, sys};

/// The period in which requests are counted.
const PERIOD: Duration = Duration::from_secs(5);

/// Requests in one period after which the pool is created. Fewer would not make up for loading the component again.
const BUSY_REQUESTS: u32 = 100;

/// Requests in one period below which the pool is dropped.
const QUIET_REQUESTS: u32 = BUSY_REQUESTS / 2;

/// Opens the page map of this process for later use, and returns whether the kernel can scan it.
///
/// The process must not close the descriptor afterwards. Its children get `false`: they would scan their parent's pages,
/// and overlook those of their own guests.
pub fn open_page_map() -> bool {
    static OWNER: OnceLock<Option<u32>> = OnceLock::new();
    let owner = OWNER.get_or_init(|| PoolingAllocationConfig::is_pagemap_scan_available().then(std::process::id));
    *owner == Some(std::process::id())
}

/// The further engines of one component.
pub(super) struct ExtraEngines {
    code: File,
    compiler: Compiler,
    /// The component in the engine that it runs in otherwise.
    component: Component,
    scheduler: GuestScheduler,
    /// Maximum number of instances in the resident pool.
    pub(super) resident_slots: usize,
    resident: Mutex<ResidentState>,
    overflow: Mutex<Weak<ServerPre>>,
}

/// The component in its resident pool.
struct ResidentPool {
    component: ServerPre,
    slots: Arc<Semaphore>,
}

/// A slot of a resident pool, which keeps the pool alive.
pub(super) struct ResidentSlot {
    _permit: OwnedSemaphorePermit,
    pool: Arc<ResidentPool>,
}

enum ResidentState {
    /// `previous` is the pool that long requests still use. Another one would reserve its address space again.
    Quiet {
        since: Instant,
        requests: u32,
        previous: Weak<ResidentPool>,
    },
    Busy {
        pool: Arc<ResidentPool>,
        requests: u32,
    },
    Unavailable,
}

impl ResidentState {
    fn quiet(previous: Weak<ResidentPool>) -> Self {
        Self::Quiet { since: Instant::now(), requests: 0, previous }
    }
}

impl ResidentSlot {
    pub(super) fn component(&self) -> &ServerPre {
        &self.pool.component
    }
}

impl ExtraEngines {
    /// Prepares the engines of a component. `code` is the file that it was loaded from.
    pub(super) fn new(
        code: File,
        compiler: Compiler,
        component: Component,
        scheduler: GuestScheduler,
        memory_limit: Option<u64>,
    ) -> Arc<Self> {
        let resident_slots = engine::resident_slots(&component, memory_limit);
        let resident = Mutex::new(ResidentState::quiet(Weak::new()));
        Arc::new(Self { code, compiler, component, scheduler, resident_slots, resident, overflow: Mutex::default() })
    }

    /// Whether the server is busy, and has a resident pool.
    pub(super) fn has_resident_pool(&self) -> bool {
        matches!(*self.resident.lock(), ResidentState::Busy { .. })
    }

    /// Counts a request, and returns a slot for it if the server is busy and one is free.
    pub(super) fn resident_slot(self: &Arc<Self>) -> Option<ResidentSlot> {
        let mut state = self.resident.lock();
        match &mut *state {
            ResidentState::Busy { pool, requests } => {
                *requests = requests.saturating_add(1);
                let permit = Arc::clone(&pool.slots).try_acquire_owned().ok()?;
                return Some(ResidentSlot { _permit: permit, pool: Arc::clone(pool) });
            }
            ResidentState::Quiet { since, previous, .. } if since.elapsed() > PERIOD => {
                *state = ResidentState::quiet(std::mem::take(previous));
            }
            ResidentState::Quiet { requests: BUSY_REQUESTS.., previous, .. } => {
                *state = match previous.upgrade().or_else(|| self.create_resident_pool()) {
                    Some(pool) => {
                        tokio::spawn(drop_when_quiet(Arc::downgrade(self)));
                        ResidentState::Busy { pool, requests: 0 }
                    }
                    None => ResidentState::Unavailable,
                };
            }
            ResidentState::Quiet { requests, .. } => *requests += 1,
            ResidentState::Unavailable => {}
        }
        None
    }

    fn create_resident_pool(&self) -> Option<Arc<ResidentPool>> {
        let config = engine::resident_config(&self.component, self.compiler).filter(|_| open_page_map())?;
        let component = self.load(&config).inspect_err(|error| {
            tracing::warn!(%error, "cannot create the resident instance pool; continuing without it");
        });
        Some(Arc::new(ResidentPool {
            component: component.ok()?,
            slots: Arc::new(Semaphore::new(self.resident_slots)),
        }))
    }

    /// Returns the component in the overflow engine, which exists until it has had no instance for a while.
    pub(super) fn overflow(&self) -> wasmtime::Result<Arc<ServerPre>> {
        let mut overflow = self.overflow.lock();
        if let Some(component) = overflow.upgrade() {
            return Ok(component);
        }

        let config = engine::config_for(EngineKind::Single, self.compiler, Abi::of(self.component.engine()));
        let component = Arc::new(self.load(&config)?);
        *overflow = Arc::downgrade(&component);
        tokio::spawn(drop_when_unused(Arc::clone(&component)));
        Ok(component)
    }

    fn load(&self, config: &Config) -> wasmtime::Result<ServerPre> {
        let engine = Engine::new(config)?;
        self.scheduler.add_engine(&engine);

        let component = sys::load_component(&engine, self.code.try_clone()?)?;
        ServerPre::new(interfaces::link(&component_linker(&engine)?, &component)?)
    }
}

/// Drops the resident pool after the first period with few requests. Instances that still run keep it until they end.
async fn drop_when_quiet(engines: Weak<ExtraEngines>) {
    loop {
        tokio::time::sleep(PERIOD).await;

        let Some(engines) = engines.upgrade() else { return };
        let mut state = engines.resident.lock();
        match &mut *state {
            ResidentState::Busy { requests: requests @ QUIET_REQUESTS.., .. } => *requests = 0,
            ResidentState::Busy { pool, .. } => {
                *state = ResidentState::quiet(Arc::downgrade(pool));
                return sys::release_unused_memory();
            }
            ResidentState::Quiet { .. } | ResidentState::Unavailable => return,
        }
    }
}

/// Keeps the overflow engine until the end of a period at which it has no instance.
async fn drop_when_unused(component: Arc<ServerPre>) {
    loop {
        tokio::time::sleep(PERIOD).await;
        if Arc::strong_count(&component) == 1 {
            drop(component);
            return sys::release_unused_memory();
        }
    }
}
