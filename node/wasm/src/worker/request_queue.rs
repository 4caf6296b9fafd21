//! The queue in which requests wait until they may run.
//!
//! A server can hold thousands of requests that wait for something, but starting that many at once would only make each
//! of them slower and larger. So a request also needs a [`StartPermit`], which it gives back when it turns out to wait.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout_at};
use wasm_host::memory_budget::Priority;
use wasmtime::component::Component;

use crate::engine::ACTIVE_REQUESTS;

/// Probes that run beside the other requests. Further ones wait like those.
const MAX_PROBES: u32 = 8;

/// Minimum number of requests that start at a time.
const MIN_STARTING: usize = 4;

/// Starting requests are expected to write the memory limit divided by this.
const STARTING_LIMIT_DIVISOR: u64 = 5;

/// Bytes that a request is expected to write for each page of its initial memory, and at most.
const WRITTEN_PER_PAGE: u64 = 16 << 10;
const WRITTEN_MAX: u64 = 4 << 20;

/// A request counts as starting for this many pauses. Each also waits for all tasks that are ready, so a busy server
/// gives its requests longer.
const START_PAUSES: usize = 4;
const START_PAUSE: Duration = Duration::from_millis(1);

/// Interval in which a computing request checks whether it has begun to wait.
const COMPUTING_CHECK: Duration = Duration::from_millis(50);

/// The permits of a container's requests, which several components can share.
#[derive(Clone)]
pub(super) struct RequestQueue {
    running: Arc<Semaphore>,
    /// Permits for waiting and running requests together.
    admitted: Arc<Semaphore>,
    probes: Arc<Semaphore>,
    limit: usize,
    /// Permits that all guests of a shared worker use, and the number that each request takes.
    shared: Option<(Arc<Semaphore>, u32)>,
}

/// Limits the requests of one component that have just started, and those that compute.
pub(super) struct StartGate {
    starting: Arc<Semaphore>,
    /// Permits for starting and computing requests together.
    active: Arc<Semaphore>,
    limit: usize,
}

/// The place of a request, in the queue or among the probes that pass it.
pub(super) enum Admission {
    Probe(OwnedSemaphorePermit),
    Queued(OwnedSemaphorePermit),
}

/// Permit to run a request, until it is dropped.
pub(super) struct RequestPermit {
    _running: OwnedSemaphorePermit,
    _admitted: Option<OwnedSemaphorePermit>,
    _shared: Option<OwnedSemaphorePermit>,
}

/// Permit to start a request.
pub(super) struct StartPermit {
    starting: OwnedSemaphorePermit,
    _active: OwnedSemaphorePermit,
    /// Whether other requests are likely to need it soon.
    is_scarce: bool,
}

impl RequestQueue {
    pub(super) fn new(running: usize, admitted: usize, shared: Option<(Arc<Semaphore>, u32)>) -> Self {
        let permits = |count| Arc::new(Semaphore::new(count));
        let probes = permits(MAX_PROBES as usize);
        Self { running: permits(running), admitted: permits(admitted), probes, limit: running, shared }
    }

    /// Gives a request a place in the queue; `None` if too many wait.
    pub(super) fn admit(&self, priority: Priority) -> Option<Admission> {
        let probe = (priority == Priority::Probe).then(|| Arc::clone(&self.probes).try_acquire_owned().ok()).flatten();
        probe
            .map(Admission::Probe)
            .or_else(|| Arc::clone(&self.admitted).try_acquire_owned().ok().map(Admission::Queued))
    }

    /// Waits until a request may run; `None` at the deadline. A probe needs no permit to start.
    pub(super) async fn acquire(
        &self,
        admission: Admission,
        gate: &StartGate,
        deadline: Instant,
    ) -> Option<(RequestPermit, Option<StartPermit>)> {
        let admitted = match admission {
            Admission::Probe(running) => {
                return Some((RequestPermit { _running: running, _admitted: None, _shared: None }, None));
            }
            Admission::Queued(admitted) => admitted,
        };
        let running = acquire_until(&self.running, 1, deadline).await?;
        let start = gate.acquire(deadline).await?;
        let shared = match &self.shared {
            Some((shared, count)) => Some(acquire_until(shared, *count, deadline).await?),
            None => None,
        };
        Some((RequestPermit { _running: running, _admitted: Some(admitted), _shared: shared }, Some(start)))
    }

    /// Waits until no request runs.
    pub(super) async fn wait_until_empty(&self) {
        drop(self.running.acquire_many(u32::try_from(self.limit).unwrap_or(u32::MAX)).await);
        drop(self.probes.acquire_many(MAX_PROBES).await);
    }

    pub(super) fn limit(&self) -> usize {
        self.limit
    }

    pub(super) fn running(&self) -> usize {
        self.limit.saturating_sub(self.running.available_permits())
    }
}

impl StartGate {
    /// Creates a gate for as many requests as are unlikely to wait for memory. Waiting here costs less than waiting for that.
    pub(super) fn new(component: &Component, memory_limit: Option<u64>) -> Self {
        let pages = component.resources_required().and_then(|required| required.max_initial_memory_size);
        let written = pages.unwrap_or_default().saturating_mul(WRITTEN_PER_PAGE).clamp(1, WRITTEN_MAX);
        let fitting = memory_limit.and_then(|limit| usize::try_from(limit / STARTING_LIMIT_DIVISOR / written).ok());
        let limit = fitting.unwrap_or(usize::MAX).clamp(MIN_STARTING, ACTIVE_REQUESTS as usize);

        let [starting, active] = [limit, ACTIVE_REQUESTS as usize].map(|count| Arc::new(Semaphore::new(count)));
        Self { starting, active, limit }
    }

    async fn acquire(&self, deadline: Instant) -> Option<StartPermit> {
        let active = acquire_until(&self.active, 1, deadline).await?;
        let starting = acquire_until(&self.starting, 1, deadline).await?;
        let is_scarce = self.starting.available_permits() < self.limit / 2;
        Some(StartPermit { starting, _active: active, is_scarce })
    }
}

impl StartPermit {
    /// Gives the permit back once its request has started and waits. Never returns.
    pub(super) async fn release_when_waiting(self, is_computing: impl Fn() -> bool) -> Infallible {
        // Short timers cost system calls, which a server with few requests saves.
        if self.is_scarce {
            let Self { starting, _active: active, .. } = self;
            for _ in 0..START_PAUSES {
                sleep(START_PAUSE).await;
            }
            drop(starting);

            while is_computing() {
                sleep(COMPUTING_CHECK).await;
            }
            drop(active);
        }
        std::future::pending().await
    }
}

/// Waits for permits until the deadline. Most requests get them at once, and need no timer.
async fn acquire_until(semaphore: &Arc<Semaphore>, count: u32, deadline: Instant) -> Option<OwnedSemaphorePermit> {
    match Arc::clone(semaphore).try_acquire_many_owned(count) {
        Ok(permit) => Some(permit),
        // Boxed, so that the future of every request is smaller.
        Err(_) => Box::pin(timeout_at(deadline, Arc::clone(semaphore).acquire_many_owned(count))).await.ok()?.ok(),
    }
}
