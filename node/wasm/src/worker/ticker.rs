//! Epoch ticker: a thread that increments the engine's epoch while a guest computes.
//!
//! It pauses when no guest has had a turn for a while, and the next turn wakes it, so a worker with idle guests uses no
//! CPU.
//!
//! Guests that compute for longer than a tick take turns: between two checks of sockets, timers, signals and short
//! requests, one of them runs for a tick.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::task::Poll;
use std::thread::{self, JoinHandle, Thread};
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;
use tokio::task::yield_now;
use wasmtime::Engine;

/// Longest turn of a guest before other requests and signals are handled. Ticking costs 0.3 % of a core.
pub(super) const TICK: Duration = Duration::from_millis(10);

/// Ticks without a turn before the ticker pauses. Waking it costs a system call, which a busy server should not pay
/// often.
const IDLE_TICKS_MAX: u32 = 10;

/// State that the ticker and the guests share.
#[derive(Debug, Default)]
struct TickerState {
    computing: AtomicBool,
    paused: AtomicBool,
    ended: AtomicBool,
    /// Ticks so far, modulo 2^32.
    ticks: AtomicU32,
}

/// A running ticker; dropping it stops the thread.
#[derive(Debug)]
pub(crate) struct EpochTicker {
    scheduler: GuestScheduler,
    thread: Option<JoinHandle<()>>,
}

/// Schedules the turns of guests.
#[derive(Clone, Debug)]
pub(crate) struct GuestScheduler {
    shared: Arc<TickerState>,
    ticker_thread: Thread,
    /// Permit for guests whose last turn was longer than a tick; there is one.
    long_running: Arc<Semaphore>,
    /// CPU time of the turns.
    cpu_time: Arc<CpuTime>,
}

/// CPU time of guests, in nanoseconds.
#[derive(Debug, Default)]
pub(super) struct CpuTime(AtomicU64);

impl CpuTime {
    pub(super) fn nanos(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Turn of a guest, until it is dropped.
struct GuestTurn<'a> {
    shared: &'a TickerState,
    cpu_time: &'a CpuTime,
    started_at: Instant,
}

impl Drop for GuestTurn<'_> {
    fn drop(&mut self) {
        let nanos = u64::try_from(self.started_at.elapsed().as_nanos()).unwrap_or(u64::MAX);
        self.cpu_time.0.fetch_add(nanos, Ordering::Relaxed);
        self.shared.computing.store(false, Ordering::Relaxed);
    }
}

impl EpochTicker {
    pub(super) fn start(engines: &[&Engine]) -> io::Result<Self> {
        let shared = Arc::new(TickerState::default());
        let engines: Vec<_> = engines.iter().map(|engine| engine.weak()).collect();
        let state = Arc::clone(&shared);
        let thread = thread::Builder::new().name("epoch".to_owned()).spawn(move || {
            let tick =
                || engines.iter().all(|engine| engine.upgrade().map(|engine| engine.increment_epoch()).is_some());
            run_ticker(&state, tick);
        })?;
        let scheduler = GuestScheduler::new(shared, thread.thread().clone());
        Ok(Self { scheduler, thread: Some(thread) })
    }

    pub(crate) fn scheduler(&self) -> GuestScheduler {
        self.scheduler.clone()
    }
}

impl Drop for EpochTicker {
    fn drop(&mut self) {
        self.scheduler.shared.ended.store(true, Ordering::SeqCst);
        self.scheduler.ticker_thread.unpark();
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the epoch ticker panicked");
        }
    }
}

impl GuestScheduler {
    fn new(shared: Arc<TickerState>, ticker_thread: Thread) -> Self {
        Self { shared, ticker_thread, long_running: Arc::new(Semaphore::new(1)), cpu_time: Arc::default() }
    }

    /// Returns a scheduler that adds a guest's time to `cpu_time`.
    pub(super) fn with_cpu_time(&self, cpu_time: &Arc<CpuTime>) -> Self {
        Self { cpu_time: Arc::clone(cpu_time), ..self.clone() }
    }

    /// Runs a guest. The ticker runs during its turns, and after a turn longer than a tick others go first. All turns
    /// of a worker are on one thread and never nested.
    pub(crate) async fn run<F: Future>(self, work: F) -> F::Output {
        tokio::pin!(work);
        let mut permit = None;
        loop {
            let turn = poll_fn(|context| {
                let _turn = self.turn();
                let before = self.shared.ticks.load(Ordering::Relaxed);
                match work.as_mut().poll(context) {
                    Poll::Ready(output) => Poll::Ready(Some(output)),
                    Poll::Pending if self.shared.ticks.load(Ordering::Relaxed) != before => Poll::Ready(None),
                    Poll::Pending => {
                        // A guest that waits blocks no other.
                        permit = None;
                        Poll::Pending
                    }
                }
            });
            if let Some(output) = turn.await {
                return output;
            }
            // The runtime polls a yielding task again only after it has checked everything else. The guest has woken
            // itself as well, so the first `yield_now` returns at once.
            yield_now().await;
            yield_now().await;
            drop(permit.take());
            // The semaphore is never closed; otherwise guests would run without a permit.
            permit = self.long_running.acquire().await.ok();
        }
    }

    /// Returns the guests' CPU time so far.
    pub(super) fn cpu_time(&self) -> Duration {
        Duration::from_nanos(self.cpu_time.nanos())
    }

    fn turn(&self) -> GuestTurn<'_> {
        // Both sides set their own flag before they read the other's, so at least one of them notices.
        self.shared.computing.store(true, Ordering::SeqCst);
        if self.shared.paused.swap(false, Ordering::SeqCst) {
            self.ticker_thread.unpark();
        }
        GuestTurn { shared: &self.shared, cpu_time: &self.cpu_time, started_at: Instant::now() }
    }
}

/// Ticks until the end, and pauses while no guest computes. Runs on the ticker's thread.
fn run_ticker(shared: &TickerState, tick: impl Fn() -> bool) {
    let mut idle = IDLE_TICKS_MAX;
    while !shared.ended.load(Ordering::SeqCst) {
        if idle < IDLE_TICKS_MAX {
            thread::park_timeout(TICK);
            shared.ticks.fetch_add(1, Ordering::Relaxed);
            if !tick() {
                return;
            }
            idle = if shared.computing.load(Ordering::SeqCst) { 0 } else { idle + 1 };
            continue;
        }
        shared.paused.store(true, Ordering::SeqCst);
        if !shared.computing.load(Ordering::SeqCst) && !shared.ended.load(Ordering::SeqCst) {
            thread::park();
        }
        shared.paused.store(false, Ordering::SeqCst);
        idle = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Waits for a condition.
    fn wait(what: &str, condition: impl Fn() -> bool) {
        let start = Instant::now();
        while !condition() {
            assert!(start.elapsed() < Duration::from_secs(20), "timed out waiting until {what}");
            thread::sleep(Duration::from_millis(1));
        }
    }

    #[test]
    fn ticker_runs_only_while_a_guest_computes() {
        let shared = Arc::new(TickerState::default());
        let ticks = Arc::new(AtomicU32::new(0));
        let state = Arc::clone(&shared);
        let counter = Arc::clone(&ticks);
        let thread = thread::spawn(move || {
            run_ticker(&state, || {
                counter.fetch_add(1, Ordering::SeqCst);
                true
            });
        });
        let scheduler = GuestScheduler::new(Arc::clone(&shared), thread.thread().clone());
        let ticker = EpochTicker { scheduler: scheduler.clone(), thread: Some(thread) };
        for _ in 0..3 {
            wait("the ticker pauses", || shared.paused.load(Ordering::SeqCst));
            let turn = scheduler.turn();
            let before = ticks.load(Ordering::SeqCst);
            wait("the ticker ticks", || ticks.load(Ordering::SeqCst) > before + IDLE_TICKS_MAX * 2);
            drop(turn);
        }
        drop(ticker);
    }

    #[test]
    fn one_long_running_guest_runs_between_two_checks() {
        let shared = Arc::new(TickerState::default());
        let scheduler = GuestScheduler::new(Arc::clone(&shared), thread::current());
        let turns = Arc::new(std::sync::Mutex::new(String::new()));
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(async {
            let long: Vec<_> = ["a", "b", "c"]
                .map(|name| {
                    let scheduler = scheduler.clone();
                    let shared = Arc::clone(&shared);
                    let turns = Arc::clone(&turns);
                    tokio::spawn(scheduler.run(poll_fn(move |context| {
                        // Simulates a turn of one tick that is not finished.
                        shared.ticks.fetch_add(1, Ordering::Relaxed);
                        turns.lock().unwrap().push_str(name);
                        context.waker().wake_by_ref();
                        Poll::<()>::Pending
                    })))
                })
                .into();
            let seen = Arc::clone(&turns);
            let others = tokio::spawn(async move {
                for _ in 0..12 {
                    yield_now().await;
                    seen.lock().unwrap().push('.');
                }
            });
            others.await.unwrap();
            long.iter().for_each(tokio::task::JoinHandle::abort);
        });
        let turns = turns.lock().unwrap();
        // The length of a first turn is unknown.
        let later = turns.trim_start_matches(['a', 'b', 'c']);
        assert!(later.split('.').all(|between| between.len() <= 1), "{turns}");
        assert!(["a", "b", "c"].iter().all(|name| later.contains(name)), "{turns}");
    }
}
