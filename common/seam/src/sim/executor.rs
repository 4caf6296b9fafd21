//! A single-threaded executor whose clock advances only when no task can run.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use crate::clock::{Moment, Timestamp};
use crate::random::Random;

type Future = Pin<Box<dyn std::future::Future<Output = ()> + Send>>;

/// Start of simulated wall-clock time: 2026-01-01T00:00:00Z.
const BEGINNING_SECONDS: i64 = 1_767_225_600;

/// A simulated machine: its tasks are paused and killed together.
pub(crate) type HostId = u32;

/// Interval at which blocked work checks whether it may continue.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The host of the test itself, and of the tasks it starts.
const TEST_HOST: HostId = 0;

thread_local! {
    /// The executor that runs the calling code.
    static CURRENT: RefCell<Option<Executor>> = const { RefCell::new(None) };
}

/// Handle to the executor of a simulation. Clones are the same executor.
#[derive(Clone)]
pub struct Executor {
    state: Arc<Mutex<ExecutorState>>,
    random: Random,
    /// The host whose tasks this handle starts.
    host: HostId,
}

struct Task {
    host: HostId,
    /// `None` while the task runs.
    future: Option<Future>,
}

#[derive(Default)]
struct ExecutorState {
    now: Duration,
    next: u64,
    tasks: BTreeMap<u64, Task>,
    ready: BTreeSet<u64>,
    paused: BTreeSet<HostId>,
    /// Duration of blocking work per host, as a minimum and a maximum.
    blocking_work_time: BTreeMap<HostId, (Duration, Duration)>,
    /// Seconds by which a host's wall clock is ahead of the others.
    clock_offsets: BTreeMap<HostId, i64>,
    /// Hosts whose blocking work is suspended.
    blocked: BTreeSet<HostId>,
    /// Sorted by deadline, then by order of registration.
    sleepers: BTreeMap<(Duration, u64), Waker>,
}

/// A deadlock: no task can run, no sleep is pending, and the main future is not done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("deadlock: all {tasks} tasks wait, at {at:?} of simulated time")]
pub struct Deadlock {
    /// Number of waiting tasks.
    pub tasks: usize,
    /// Simulated time of the deadlock.
    pub at: Duration,
}

impl std::fmt::Debug for Executor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let state = self.lock();
        f.debug_struct("Executor").field("now", &state.now).field("tasks", &state.tasks.len()).finish()
    }
}

impl Executor {
    /// Creates an executor; the random numbers pick the next task.
    pub(crate) fn new(random: Random) -> Self {
        Self { state: Arc::default(), random, host: TEST_HOST }
    }

    /// The executor that runs the calling code, with the code's host; `None` in the real world. For libraries that
    /// need the time but are given no [`crate::Seam`].
    #[must_use]
    pub fn current() -> Option<Self> {
        CURRENT.with_borrow(Clone::clone)
    }

    /// The same executor, which starts tasks on the given host.
    pub(crate) fn for_host(&self, host: HostId) -> Self {
        Self { host, ..self.clone() }
    }

    pub(crate) fn host(&self) -> HostId {
        self.host
    }

    /// The random numbers that decide the simulation.
    #[must_use]
    pub fn random(&self) -> &Random {
        &self.random
    }

    /// Runs code as a task of the given host.
    fn enter<T>(&self, host: HostId, act: impl FnOnce() -> T) -> T {
        let _guard = ContextGuard(CURRENT.replace(Some(self.for_host(host))));
        act()
    }

    fn lock(&self) -> MutexGuard<'_, ExecutorState> {
        self.state.lock()
    }

    pub(crate) fn now(&self) -> Timestamp {
        let state = self.lock();
        let offset = state.clock_offsets.get(&self.host).copied().unwrap_or(0);
        let beginning = Timestamp::from_second(BEGINNING_SECONDS + offset).unwrap_or(Timestamp::UNIX_EPOCH);
        beginning.saturating_add(state.now).unwrap_or(Timestamp::MAX)
    }

    /// Sets this host's wall clock ahead of the others, or behind, in seconds.
    pub(super) fn set_clock_offset(&self, seconds: i64) {
        self.lock().clock_offsets.insert(self.host, seconds);
    }

    /// Time since the world began.
    #[must_use]
    pub fn moment(&self) -> Moment {
        Moment::new(self.lock().now)
    }

    /// Waits.
    pub async fn sleep(&self, time: Duration) {
        let key = {
            let mut state = self.lock();
            (state.now.saturating_add(time), state.next_id())
        };
        let sleeper = Sleeper { executor: self, key };
        poll_fn(|context| {
            let mut state = sleeper.executor.lock();
            if state.now >= key.0 {
                return Poll::Ready(());
            }
            state.sleepers.insert(key, context.waker().clone());
            Poll::Pending
        })
        .await;
        drop(sleeper);
    }

    /// Runs a future in the background.
    pub fn spawn(&self, future: impl std::future::Future<Output = ()> + Send + 'static) {
        let mut state = self.lock();
        let id = state.next_id();
        state.tasks.insert(id, Task { host: self.host, future: Some(Box::pin(future)) });
        state.ready.insert(id);
    }

    /// Waits as long as blocking work takes on this host.
    pub(crate) async fn simulate_blocking_work(&self) {
        let work = self.lock().blocking_work_time.get(&self.host).copied();
        if let Some((min, max)) = work {
            self.sleep(self.random.between(min, max)).await;
        }
        while self.lock().blocked.contains(&self.host) {
            self.sleep(POLL_INTERVAL).await;
        }
    }

    /// Suspends blocking work on this host, or resumes it.
    pub(crate) fn set_work_blocked(&self, stop: bool) {
        let mut state = self.lock();
        if stop {
            state.blocked.insert(self.host);
        } else {
            state.blocked.remove(&self.host);
        }
    }

    pub(crate) fn set_blocking_work_time(&self, min: Duration, max: Duration) {
        self.lock().blocking_work_time.insert(self.host, (min, max));
    }

    /// Pauses the tasks of this host while time goes on, or resumes them.
    pub(crate) fn pause(&self, pause: bool) {
        let mut state = self.lock();
        if pause {
            state.paused.insert(self.host);
        } else {
            state.paused.remove(&self.host);
        }
    }

    /// Runs tasks until `main` is done.
    ///
    /// # Errors
    /// When every task waits and no sleep is pending.
    pub(crate) fn run<T>(&self, main: impl std::future::Future<Output = T>) -> Result<T, Deadlock> {
        let mut main = Box::pin(main);
        let id = self.lock().next_id();
        self.lock().ready.insert(id);
        loop {
            let Some(next) = self.pick_task() else {
                self.advance()?;
                continue;
            };
            let waker = Waker::from(Arc::new(TaskWaker { executor: self.clone(), task: next }));
            let mut context = Context::from_waker(&waker);
            if next == id {
                if let Poll::Ready(output) = self.enter(TEST_HOST, || main.as_mut().poll(&mut context)) {
                    return Ok(output);
                }
                continue;
            }
            // The lock is released while the task runs, since tasks spawn, wake and sleep.
            let task_and_host =
                self.lock().tasks.get_mut(&next).and_then(|task| Some((task.host, task.future.take()?)));
            let Some((host, mut future)) = task_and_host else { continue };
            let finished = self.enter(host, || future.as_mut().poll(&mut context)).is_ready();
            let mut state = self.lock();
            match state.tasks.get_mut(&next) {
                Some(task) if !finished => task.future = Some(future),
                // It is done, or was killed while it ran.
                _ => {
                    state.tasks.remove(&next);
                    drop(state);
                    self.enter(host, || drop(future));
                }
            }
        }
    }

    /// Takes a random task that can run: the seed decides the interleaving.
    fn pick_task(&self) -> Option<u64> {
        let mut state = self.lock();
        let ExecutorState { ready, tasks, paused, .. } = &mut *state;
        let is_paused = |id: &u64| !paused.is_empty() && tasks.get(id).is_some_and(|task| paused.contains(&task.host));
        let runnable = ready.iter().filter(|id| !is_paused(id));
        let nth = usize::try_from(self.random.below(runnable.clone().count() as u64)).unwrap_or(0);
        let id = runnable.copied().nth(nth)?;
        ready.remove(&id);
        Some(id)
    }

    /// Advances the time to the end of the next sleep.
    fn advance(&self) -> Result<(), Deadlock> {
        let waker = {
            let mut state = self.lock();
            let Some(((deadline, _), waker)) = state.sleepers.pop_first() else {
                return Err(Deadlock { tasks: state.tasks.len() + 1, at: state.now });
            };
            state.now = state.now.max(deadline);
            waker
        };
        waker.wake();
        Ok(())
    }

    /// Drops the tasks of this host, or of all hosts, like a killed process. Their destructors run.
    pub(crate) fn kill(&self, all: bool) {
        let mut state = self.lock();
        let dead = state.tasks.extract_if(.., |_, task| all || task.host == self.host).collect::<Vec<_>>();
        drop(state);
        for (_, task) in dead {
            self.enter(task.host, || drop(task));
        }
    }
}

/// The executor that was current before; restored on drop.
struct ContextGuard(Option<Executor>);

impl Drop for ContextGuard {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}

impl ExecutorState {
    fn next_id(&mut self) -> u64 {
        self.next += 1;
        self.next
    }
}

/// Removes a sleep that is dropped before its end.
struct Sleeper<'a> {
    executor: &'a Executor,
    key: (Duration, u64),
}

impl Drop for Sleeper<'_> {
    fn drop(&mut self) {
        let waker = self.executor.lock().sleepers.remove(&self.key);
        drop(waker);
    }
}

struct TaskWaker {
    executor: Executor,
    task: u64,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.executor.lock().ready.insert(self.task);
    }
}
