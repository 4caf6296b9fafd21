//! Further threads of an HTTP server, on which slow requests and channels run in parallel.
//!
//! Requests that are alone or fast stay on the thread of their connection: moving them would cost more than it saves. HTTP
//! connections are on the main thread, and a channel moves as a whole when its thread is busy.
//!
//! A thread is started when it is first needed. It lasts as long as the server, because the outgoing connections that
//! its guests have opened belong to its runtime, and other requests reuse them.

mod placement;

use std::io;
use std::num::NonZeroUsize;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake};
use std::thread::{self, ThreadId};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use wasm_host::memory_budget::MemoryBudget;
use wasm_types::{Reuse, WorkerSpec};

use super::process::new_runtime;
use super::request_queue::StartPermit;
use super::tasks::GuestTasks;
use super::ticker::{GuestScheduler, to_nanos};
pub(super) use placement::ChannelPlacement;

/// Maximum number of threads. The main thread has to transfer the requests and responses of all of them.
const MAX_THREADS: usize = 8;

/// Stack size of a thread: the usual one of the main thread. It reserves only address space.
const STACK_SIZE: usize = 8 << 20;

/// Average CPU time of a request from which its component counts as slow, if its pages stay resident.
const SLOW_IF_RESIDENT: Duration = Duration::from_micros(150);

/// The same otherwise. Each instance then causes page faults, which interrupt the CPUs of all other threads.
const SLOW_OTHERWISE: Duration = Duration::from_millis(10);

/// Number of recent requests that dominate the average. With fewer, one preemption would make a fast component slow.
const AVERAGED_REQUESTS: u64 = 128;

/// Runs the requests of one component.
pub(super) struct RequestExecutor {
    threads: Arc<RequestThreads>,
    /// Moving average of a request's CPU time, in nanoseconds.
    average_cpu_time: Arc<AtomicU64>,
}

impl RequestExecutor {
    pub(super) fn new(threads: &Arc<RequestThreads>) -> Self {
        Self { threads: Arc::clone(threads), average_cpu_time: Arc::default() }
    }

    pub(super) fn threads(&self) -> &Arc<RequestThreads> {
        &self.threads
    }

    /// Chooses the thread for the guest of a request. `is_resident` says whether it will cause few page faults.
    pub(super) fn prepare<F: Future + Send + 'static>(
        &self,
        is_resident: bool,
        start: Option<StartPermit>,
        guest: F,
    ) -> PreparedGuest<F::Output>
    where
        F::Output: Send,
    {
        let threshold = if is_resident { SLOW_IF_RESIDENT } else { SLOW_OTHERWISE };
        let is_slow = self.average_cpu_time.load(Ordering::Relaxed) >= to_nanos(threshold);
        let thread = self.threads.choose(is_slow);
        let other_runtime = (thread.id != thread::current().id()).then(|| thread.runtime.clone());

        let mut timer = RequestTimer { average_cpu_time: Arc::clone(&self.average_cpu_time), cpu_time: Duration::ZERO };
        let signals = Arc::new(TurnSignals::default());
        let shared = Arc::clone(&signals);
        let running = async move {
            let is_computing = &shared.is_preempted;
            let guest = pin!(guest);
            let timed = thread.scheduler.run_timed(guest, |turn, is_preempted| {
                timer.add_turn(turn);
                is_computing.store(is_preempted, Ordering::Relaxed);
            });
            let release = async {
                let Some(start) = start else { return std::future::pending().await };
                start.release_when_waiting(|| is_computing.load(Ordering::Relaxed)).await
            };
            tokio::select! {
                biased;
                output = timed => output,
                never = release => match never {},
            }
        };
        PreparedGuest { running: Box::pin(running), signals, other_runtime }
    }
}

/// The guest of a request, before it has a task of its own.
pub(super) struct PreparedGuest<T> {
    running: BoxFuture<'static, T>,
    signals: Arc<TurnSignals>,
    /// `None` for the current thread.
    other_runtime: Option<Handle>,
}

/// The reasons why a guest's last turn has ended, and its waker while it has no task.
#[derive(Default)]
struct TurnSignals {
    is_preempted: AtomicBool,
    is_woken: AtomicBool,
}

impl Wake for TurnSignals {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Relaxed);
    }
}

impl<T: Send + 'static> PreparedGuest<T> {
    /// Gives the guest a turn, unless it belongs to another thread. It must not be called during another guest's turn.
    pub(super) fn run_now(&mut self) -> Option<T> {
        if self.other_runtime.is_some() {
            return None;
        }
        self.signals.is_woken.store(false, Ordering::Relaxed);
        match self.running.as_mut().poll(&mut Context::from_waker(&Arc::clone(&self.signals).into())) {
            Poll::Ready(output) => Some(output),
            Poll::Pending => None,
        }
    }

    /// Whether the guest could go on at once, and has not used up its time.
    pub(super) fn is_ready(&self) -> bool {
        self.signals.is_woken.load(Ordering::Relaxed) && !self.signals.is_preempted.load(Ordering::Relaxed)
    }

    /// Continues the guest in a task, which returns `None` if the container ends first.
    pub(super) fn spawn(self, tasks: &GuestTasks) -> JoinHandle<Option<T>> {
        tasks.spawn_on(self.running, &self.other_runtime.unwrap_or_else(Handle::current))
    }
}

/// The CPU time of a request. It enters the average when it is dropped, even if the request was aborted.
struct RequestTimer {
    average_cpu_time: Arc<AtomicU64>,
    cpu_time: Duration,
}

impl RequestTimer {
    fn add_turn(&mut self, length: Duration) {
        self.cpu_time += length;
    }
}

impl Drop for RequestTimer {
    fn drop(&mut self) {
        // A concurrent update can be lost, which only skips one sample.
        let earlier = self.average_cpu_time.load(Ordering::Relaxed);
        let average = earlier - earlier / AVERAGED_REQUESTS + to_nanos(self.cpu_time) / AVERAGED_REQUESTS;
        self.average_cpu_time.store(average, Ordering::Relaxed);
    }
}

/// The threads of a container, which all its components share.
pub(super) struct RequestThreads {
    main: Arc<RequestThread>,
    budget: Arc<MemoryBudget>,
    others: Mutex<OtherThreads>,
}

struct OtherThreads {
    /// Each with the sender whose drop stops it.
    started: Vec<(Arc<RequestThread>, oneshot::Sender<()>)>,
    limit: usize,
}

/// A handle of a thread. Each of the thread's requests holds a reference to it.
struct RequestThread {
    id: ThreadId,
    runtime: Handle,
    scheduler: GuestScheduler,
    channels: AtomicUsize,
}

impl RequestThreads {
    /// Prepares at most `limit` threads in addition to the calling one, whose guests `scheduler` runs.
    pub(super) fn new(limit: usize, scheduler: &GuestScheduler, budget: &Arc<MemoryBudget>) -> Arc<Self> {
        let main = RequestThread::new(thread::current().id(), Handle::current(), scheduler.clone());
        let others = Mutex::new(OtherThreads { started: Vec::new(), limit });
        Arc::new(Self { main, budget: Arc::clone(budget), others })
    }

    /// Returns the thread for a new request.
    fn choose(&self, is_slow: bool) -> Arc<RequestThread> {
        is_slow.then(|| self.choose_other()).flatten().unwrap_or_else(|| self.current())
    }

    fn current(&self) -> Arc<RequestThread> {
        let id = thread::current().id();
        let other = (id != self.main.id).then(|| self.others.lock().threads().find(|it| it.id == id).cloned());
        other.flatten().unwrap_or_else(|| Arc::clone(&self.main))
    }

    fn choose_other(&self) -> Option<Arc<RequestThread>> {
        let mut others = self.others.lock();
        let running = self.main.requests() + others.threads().map(RequestThread::requests).sum::<usize>();
        // Without memory for a turn on each thread, their instances would only wait for each other.
        if running == 0 || !self.budget.has_room_for(others.limit.min(running) + 1) {
            return None;
        }

        if others.threads().all(|thread| thread.requests() > 0) {
            others.start(&self.main.scheduler);
        }
        others.threads().min_by_key(|thread| thread.requests()).cloned()
    }
}

impl OtherThreads {
    /// Starts another thread, unless the limit has been reached.
    fn start(&mut self, scheduler: &GuestScheduler) {
        if self.started.len() < self.limit {
            match RequestThread::start(scheduler.for_another_thread()) {
                Ok(thread) => self.started.push(thread),
                Err(error) => {
                    tracing::warn!(%error, "cannot start another thread for requests; continuing without it");
                    self.limit = self.started.len();
                }
            }
        }
    }

    fn threads(&self) -> impl Iterator<Item = &Arc<RequestThread>> {
        self.started.iter().map(|(thread, _)| thread)
    }
}

impl RequestThread {
    fn new(id: ThreadId, runtime: Handle, scheduler: GuestScheduler) -> Arc<Self> {
        Arc::new(Self { id, runtime, scheduler, channels: AtomicUsize::new(0) })
    }

    fn start(scheduler: GuestScheduler) -> io::Result<(Arc<Self>, oneshot::Sender<()>)> {
        let (stop, stopped) = oneshot::channel();
        let (created, runtime) = std::sync::mpsc::sync_channel(1);
        // The thread creates its runtime. If it could not be started, this one would have to drop it, which panics.
        let thread =
            thread::Builder::new().name("requests".to_owned()).stack_size(STACK_SIZE).spawn(
                move || match new_runtime() {
                    Ok(runtime) => {
                        drop(created.send(Ok(runtime.handle().clone())));
                        runtime.block_on(stopped).unwrap_or_default();
                        runtime.shutdown_background();
                    }
                    Err(error) => drop(created.send(Err(error))),
                },
            )?;

        let runtime = runtime.recv().map_err(io::Error::other)??;
        Ok((Self::new(thread.thread().id(), runtime, scheduler), stop))
    }

    /// Returns the number of its requests, whether they compute or wait.
    fn requests(self: &Arc<Self>) -> usize {
        Arc::strong_count(self) - 1
    }
}

/// Returns the maximum number of threads in addition to the main thread, for a container with its own worker.
pub(super) fn thread_limit(spec: &WorkerSpec) -> usize {
    limit_on(thread::available_parallelism().map_or(1, NonZeroUsize::get), spec)
}

fn limit_on(machine_cpus: usize, spec: &WorkerSpec) -> usize {
    let allowed_cpus = spec.cpu_limit_milli.and_then(|milli| usize::try_from(milli.div_ceil(1000)).ok());
    let cpus = allowed_cpus.map_or(machine_cpus, |allowed| allowed.min(machine_cpus));
    // On another thread, an instance could still be in use when its client has the response and sends the next request.
    if cpus < 2 || spec.reuse != Reuse::PerRequest { 0 } else { cpus.min(MAX_THREADS) }
}

#[cfg(test)]
mod tests {
    use wasm_types::{BinaryFormat, EntryPoint};

    use super::*;

    #[test]
    fn threads_follow_the_cpu_limit_and_the_machine() {
        let spec = WorkerSpec::without_grants(BinaryFormat::Component, EntryPoint::Http, "test");
        let limit = |cpus, cpu_limit_milli| limit_on(cpus, &WorkerSpec { cpu_limit_milli, ..spec.clone() });

        assert_eq!([1, 2, 6, 64].map(|cpus| limit(cpus, None)), [0, 2, 6, MAX_THREADS]);
        assert_eq!([100, 1000, 1500, 4000, 9000].map(|milli| limit(6, Some(milli))), [0, 0, 2, 4, 6]);
    }
}
