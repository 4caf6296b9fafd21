//! Epoch ticker: a thread that increments the engine's epoch while a guest computes.
//!
//! The thread waits for a timer that turns of guests start and that new requests postpone. It therefore sleeps in an idle
//! worker, and in one whose requests are short. That matters because resetting an instance flushes the TLB of every CPU on
//! which a thread of the process has recently run.
//!
//! Guests that compute for longer than a tick take turns: between two checks of sockets, timers, signals and short
//! requests, one of them runs for a tick.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::task::Poll;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Semaphore;
use tokio::task::yield_now;
use wasm_host::output::LineBuffering;
use wasmtime::{Engine, EngineWeak};

/// Longest turn of a guest before other requests and signals are handled.
pub(super) const TICK: Duration = Duration::from_millis(10);

/// Minimum time between two postponements of the tick. Each costs a system call, which a busy server should not pay for
/// every request.
const POSTPONE_INTERVAL: Duration = Duration::from_millis(5);

/// State that the ticker and the guests share.
struct TickerState {
    timer: TimerFd,
    engines: Mutex<Vec<EngineWeak>>,
    created_at: Instant,
    /// Time of the last postponement, in nanoseconds since `created_at`.
    postponed_at: AtomicU64,
    /// Whether a tick will follow.
    is_scheduled: AtomicBool,
    /// Number of turns in progress, at most one for each thread.
    turns: AtomicU32,
    ended: AtomicBool,
    /// Ticks so far, modulo 2^32.
    ticks: AtomicU32,
}

impl std::fmt::Debug for TickerState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TickerState").field("ticks", &self.ticks).finish_non_exhaustive()
    }
}

impl TickerState {
    fn new() -> io::Result<Self> {
        Ok(Self {
            timer: TimerFd::new(ClockId::CLOCK_MONOTONIC, TimerFlags::TFD_CLOEXEC)?,
            engines: Mutex::default(),
            created_at: Instant::now(),
            postponed_at: AtomicU64::new(0),
            is_scheduled: AtomicBool::new(false),
            turns: AtomicU32::new(0),
            ended: AtomicBool::new(false),
            ticks: AtomicU32::new(0),
        })
    }

    fn engines(&self) -> MutexGuard<'_, Vec<EngineWeak>> {
        self.engines.lock()
    }

    /// Makes sure that a tick follows.
    fn schedule_tick(&self) {
        if !self.is_scheduled.swap(true, Ordering::SeqCst) {
            self.start_timer(TICK);
        }
    }

    /// Moves the next tick into the future, unless that was just done or a guest on another thread needs the tick.
    fn postpone_tick(&self) {
        if self.turns.load(Ordering::SeqCst) > 0 {
            return;
        }

        let now = to_nanos(self.created_at.elapsed());
        if now >= self.postponed_at.load(Ordering::Relaxed).saturating_add(to_nanos(POSTPONE_INTERVAL)) {
            self.postponed_at.store(now, Ordering::Relaxed);
            self.is_scheduled.store(true, Ordering::SeqCst);
            self.start_timer(TICK);
        }
    }

    fn start_timer(&self, delay: Duration) {
        if let Err(error) = self.timer.set(Expiration::OneShot(delay.into()), TimerSetTimeFlags::empty()) {
            tracing::error!(%error, "cannot start the timer that interrupts guests");
        }
    }
}

pub(super) fn to_nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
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
    /// Permit for guests whose last turn was longer than a tick; each thread has one.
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
    _line_buffering: LineBuffering,
}

impl Drop for GuestTurn<'_> {
    fn drop(&mut self) {
        self.cpu_time.0.fetch_add(to_nanos(self.started_at.elapsed()), Ordering::Relaxed);
        self.shared.turns.fetch_sub(1, Ordering::SeqCst);
    }
}

impl EpochTicker {
    pub(super) fn start(engines: &[&Engine]) -> io::Result<Self> {
        let shared = Arc::new(TickerState::new()?);
        shared.engines().extend(engines.iter().map(|engine| engine.weak()));
        let state = Arc::clone(&shared);
        let thread = thread::Builder::new().name("epoch".to_owned()).spawn(move || run_ticker(&state))?;
        Ok(Self { scheduler: GuestScheduler::new(shared), thread: Some(thread) })
    }

    pub(crate) fn scheduler(&self) -> GuestScheduler {
        self.scheduler.clone()
    }
}

impl Drop for EpochTicker {
    fn drop(&mut self) {
        self.scheduler.shared.ended.store(true, Ordering::SeqCst);
        self.scheduler.shared.start_timer(Duration::from_nanos(1));
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the epoch ticker panicked");
        }
    }
}

impl GuestScheduler {
    fn new(shared: Arc<TickerState>) -> Self {
        Self { shared, long_running: Arc::new(Semaphore::new(1)), cpu_time: Arc::default() }
    }

    /// Returns a scheduler that adds a guest's time to `cpu_time`.
    pub(super) fn with_cpu_time(&self, cpu_time: &Arc<CpuTime>) -> Self {
        Self { cpu_time: Arc::clone(cpu_time), ..self.clone() }
    }

    /// Returns the scheduler for the guests of another thread, or for a group of guests that share their turns.
    pub(crate) fn for_another_thread(&self) -> Self {
        Self::new(Arc::clone(&self.shared)).with_cpu_time(&self.cpu_time)
    }

    /// Runs a guest. The ticker runs during its turns, and after a turn longer than a tick others go first. All turns
    /// of a scheduler are on one thread and never nested.
    pub(crate) async fn run<F: Future>(self, work: F) -> F::Output {
        self.run_timed(pin!(work), |_, _| {}).await
    }

    /// Like [`GuestScheduler::run`], and reports the length of each turn and whether a tick has ended it.
    pub(crate) async fn run_timed<F: Future>(
        &self,
        mut work: Pin<&mut F>,
        mut on_turn: impl FnMut(Duration, bool),
    ) -> F::Output {
        let mut permit = None;
        // Only a new guest may do this, because it shows that no other one keeps the thread.
        self.shared.postpone_tick();
        loop {
            let turn = poll_fn(|context| {
                let turn = self.turn();
                let before = self.shared.ticks.load(Ordering::Relaxed);
                let poll = work.as_mut().poll(context);
                let is_preempted = self.shared.ticks.load(Ordering::Relaxed) != before;
                on_turn(turn.started_at.elapsed(), is_preempted);
                match poll {
                    Poll::Ready(output) => Poll::Ready(Some(output)),
                    Poll::Pending if is_preempted => Poll::Ready(None),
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
    pub(crate) fn cpu_time(&self) -> Duration {
        Duration::from_nanos(self.cpu_time.nanos())
    }

    fn turn(&self) -> GuestTurn<'_> {
        // Both sides set their own flag before they read the other's, so at least one of them schedules a tick.
        self.shared.turns.fetch_add(1, Ordering::SeqCst);
        self.shared.schedule_tick();
        GuestTurn {
            shared: &self.shared,
            cpu_time: &self.cpu_time,
            started_at: Instant::now(),
            _line_buffering: LineBuffering::start(),
        }
    }
}

/// Ticks whenever the timer expires, until the end. Runs on the ticker's thread.
fn run_ticker(shared: &TickerState) {
    while !shared.ended.load(Ordering::SeqCst) {
        if let Err(error) = shared.timer.wait() {
            tracing::error!(%error, "cannot wait for the timer that interrupts guests");
            thread::sleep(TICK);
        }

        shared.is_scheduled.store(false, Ordering::SeqCst);
        shared.ticks.fetch_add(1, Ordering::Relaxed);
        shared.engines().iter().filter_map(EngineWeak::upgrade).for_each(|engine| engine.increment_epoch());
        // The turn can go on in an instance that is created after this tick.
        if shared.turns.load(Ordering::SeqCst) > 0 {
            shared.schedule_tick();
        }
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
        let ticker = EpochTicker::start(&[]).unwrap();
        let scheduler = ticker.scheduler();
        let ticks = || scheduler.shared.ticks.load(Ordering::SeqCst);

        for _ in 0..3 {
            let turn = scheduler.turn();
            let before = ticks();
            wait("the ticker ticks", || ticks() > before + 5);
            drop(turn);

            // One tick can be in progress, and it can have started the timer.
            let before = ticks();
            thread::sleep(TICK * 6);
            assert!(ticks() <= before + 2, "{} ticks without a turn", ticks() - before);
        }
    }

    #[test]
    fn short_turns_of_one_guest_do_not_postpone_the_tick() {
        let ticker = EpochTicker::start(&[]).unwrap();
        let scheduler = ticker.scheduler();
        let shared = Arc::clone(&scheduler.shared);
        let start = Instant::now();

        let guest = poll_fn(|context| {
            assert!(start.elapsed() < Duration::from_secs(20), "the ticker does not tick");
            context.waker().wake_by_ref();
            if shared.ticks.load(Ordering::Relaxed) > 20 { Poll::Ready(()) } else { Poll::Pending }
        });
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(scheduler.run(guest));
    }

    #[test]
    fn new_guests_do_not_postpone_the_tick_of_another_thread() {
        let ticker = EpochTicker::start(&[]).unwrap();
        let scheduler = ticker.scheduler();
        let _turn = scheduler.turn();

        wait("the ticker ticks", || {
            scheduler.shared.postpone_tick();
            scheduler.shared.ticks.load(Ordering::Relaxed) > 20
        });
    }

    #[test]
    fn one_long_running_guest_runs_between_two_checks() {
        let shared = Arc::new(TickerState::new().unwrap());
        let scheduler = GuestScheduler::new(Arc::clone(&shared));
        let turns = Arc::new(parking_lot::Mutex::new(String::new()));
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
                        turns.lock().push_str(name);
                        context.waker().wake_by_ref();
                        Poll::<()>::Pending
                    })))
                })
                .into();
            let seen = Arc::clone(&turns);
            let others = tokio::spawn(async move {
                for _ in 0..12 {
                    yield_now().await;
                    seen.lock().push('.');
                }
            });
            others.await.unwrap();
            long.iter().for_each(tokio::task::JoinHandle::abort);
        });
        let turns = turns.lock();
        // The length of a first turn is unknown.
        let later = turns.trim_start_matches(['a', 'b', 'c']);
        assert!(later.split('.').all(|between| between.len() <= 1), "{turns}");
        assert!(["a", "b", "c"].iter().all(|name| later.contains(name)), "{turns}");
    }
}
