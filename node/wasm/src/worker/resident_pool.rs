//! An instance pool for a busy HTTP server, whose slots keep their memory between requests.
//!
//! An instance normally returns its pages to the kernel, so the next one faults them in again. This pool finds the
//! written pages with the ioctl `PAGEMAP_SCAN` (Linux 6.7) and restores their contents in place.
//!
//! It needs an engine of its own: the zygote's engine would scan the zygote's pages, and only dropping an engine releases
//! the pages that its pool has kept.

use std::fs::File;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use wasm_host::{component_linker, interfaces};
use wasmtime::component::Component;
use wasmtime::{Config, Engine, PoolingAllocationConfig};

use super::ticker::GuestScheduler;
use super::worlds::ServerPre;
use crate::{Compiler, engine, sys};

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

/// The resident pool of one component, which exists only while the component is busy.
pub(super) struct ResidentPool {
    code: File,
    compiler: Compiler,
    /// The component in the engine that it runs in otherwise.
    component: Component,
    scheduler: GuestScheduler,
    state: Mutex<State>,
}

enum State {
    Quiet { since: Instant, requests: u32 },
    Busy { component: Arc<ServerPre>, requests: u32 },
    Unavailable,
}

impl State {
    fn quiet() -> Self {
        Self::Quiet { since: Instant::now(), requests: 0 }
    }
}

impl ResidentPool {
    /// Prepares the pool of a component. `code` is the file that it was loaded from.
    pub(super) fn new(code: File, compiler: Compiler, component: Component, scheduler: GuestScheduler) -> Arc<Self> {
        Arc::new(Self { code, compiler, component, scheduler, state: Mutex::new(State::quiet()) })
    }

    /// Whether the pool exists now.
    pub(super) fn is_active(&self) -> bool {
        matches!(*self.lock(), State::Busy { .. })
    }

    /// Counts a request, and returns the component to instantiate for it if the server is busy.
    pub(super) fn component_for_request(self: &Arc<Self>) -> Option<Arc<ServerPre>> {
        let mut state = self.lock();
        match &mut *state {
            State::Busy { component, requests } => {
                *requests = requests.saturating_add(1);
                return Some(Arc::clone(component));
            }
            State::Quiet { since, .. } if since.elapsed() > PERIOD => *state = State::quiet(),
            State::Quiet { requests: BUSY_REQUESTS.., .. } => *state = self.start(),
            State::Quiet { requests, .. } => *requests += 1,
            State::Unavailable => {}
        }
        None
    }

    fn start(self: &Arc<Self>) -> State {
        let Some(config) = engine::resident_config(&self.component, self.compiler).filter(|_| open_page_map()) else {
            return State::Unavailable;
        };

        match self.load(&config) {
            Ok(component) => {
                tokio::spawn(drop_when_quiet(Arc::downgrade(self)));
                State::Busy { component: Arc::new(component), requests: 0 }
            }
            Err(error) => {
                tracing::warn!(%error, "cannot create the resident instance pool; continuing without it");
                State::Unavailable
            }
        }
    }

    fn load(&self, config: &Config) -> wasmtime::Result<ServerPre> {
        let engine = Engine::new(config)?;
        self.scheduler.add_engine(&engine);

        let component = sys::load_component(&engine, self.code.try_clone()?)?;
        ServerPre::new(interfaces::link(&component_linker(&engine)?, &component)?)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// Drops the pool after the first period with few requests. Instances that still run keep its engine until they end.
async fn drop_when_quiet(pool: Weak<ResidentPool>) {
    loop {
        tokio::time::sleep(PERIOD).await;

        let Some(pool) = pool.upgrade() else { return };
        let mut state = pool.lock();
        if let State::Busy { requests: requests @ QUIET_REQUESTS.., .. } = &mut *state {
            *requests = 0;
        } else {
            *state = State::quiet();
            sys::release_unused_memory();
            return;
        }
    }
}
