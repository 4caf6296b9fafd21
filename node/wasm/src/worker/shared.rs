//! Worker process that the containers of many pods share.
//!
//! Each container runs as in a worker of its own, see [`super::guest`]. Streams, signals, network and directories,
//! which a process has only once, come over the link to the shim instead.

mod network;
mod protocol;
mod resolver;
mod sockets;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::net::TcpListener;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::task::{Id, JoinError, JoinSet};
use wasm_host::memory_budget::MemoryBudget;
use wasm_host::output::{Output, Sink};
use wasm_types::{WorkerExit, WorkerSpec};

pub(super) use network::PodNetwork;
pub use protocol::{DnsFiles, FromShared, GuestUsage, SocketKind, ToShared};
pub(crate) use sockets::PendingSockets;
pub(super) use sockets::ShimSender;
pub use wasm_primitives::{StdioChannel, StdioPacket};

use super::call::{ExportCalls, too_many_calls};
use super::call_channel::{CallChannel, ReceivedMessage};
use super::code::{CompiledCode, LinkedProgram};
use super::concurrency::SHARED_INSTANCES;
use super::guest::{self, DesiredState, GuestContext, SharedResources, StopSource};
use super::link::{FromWorker, Link, ToWorker};
use super::preloaded_engines::PreloadedEngines;
use super::process::{WorkerProcess, disable_huge_pages};
use super::tasks::GuestTasks;
use super::ticker::{CpuTime, GuestScheduler};
use crate::sys;

/// Most guests of one process. Each uses four to eight memory mappings, and a process has 65,530 of them.
pub const MAX_GUESTS: usize = 4_000;

/// File descriptors of the process: sockets and directories of its guests, and connections.
const MAX_DESCRIPTORS: u64 = 65_536;

/// Calls that wait for a guest.
const MAX_QUEUED_CALLS: usize = 16;

/// Guests in one message with resource usage.
const USAGES_PER_MESSAGE: usize = 1000;

/// Idle time before unused memory is released, which takes longer the more memory there is.
const IDLE_BEFORE_RELEASE: Duration = Duration::from_secs(1);

/// Runs the requested guests until the other end of `link` is closed.
///
/// # Errors
/// The process cannot be set up.
pub fn run(preloaded: &'static PreloadedEngines, link: Link, stdio: StdioChannel) -> Result<(), WorkerExit> {
    disable_huge_pages();
    let process = WorkerProcess::start(&preloaded.linkers.engines(), Sink::Shared(stdio), MAX_DESCRIPTORS)?;
    process.runtime.block_on(async {
        let link =
            sys::register_link(Arc::new(link)).map_err(|error| WorkerExit::not_started("wait for the shim", error))?;
        let worker = SharedProcess {
            preloaded,
            link: Arc::new(link),
            output: process.output.clone(),
            scheduler: process.ticker.scheduler(),
            requests: Arc::new(Semaphore::new(SHARED_INSTANCES)),
            sockets: Arc::default(),
            programs: BTreeMap::new(),
            guests: BTreeMap::new(),
            guests_by_task: BTreeMap::new(),
            running: JoinSet::new(),
        };
        worker.serve().await;
        Ok(())
    })?;
    process.shut_down();
    Ok(())
}

/// A shared worker with all its guests.
struct SharedProcess {
    preloaded: &'static PreloadedEngines,
    link: Arc<AsyncFd<Arc<Link>>>,
    output: Output,
    scheduler: GuestScheduler,
    requests: Arc<Semaphore>,
    sockets: Arc<sockets::PendingSockets>,
    /// Linked code of the guests, by the file's device and inode.
    programs: BTreeMap<(u64, u64), Weak<OnceLock<LinkedProgram>>>,
    guests: BTreeMap<u64, GuestHandle>,
    /// Guests by the ids of their tasks.
    guests_by_task: BTreeMap<Id, u64>,
    running: JoinSet<()>,
}

/// Channels to a guest, and its resource usage.
struct GuestHandle {
    desired: watch::Sender<DesiredState>,
    calls: mpsc::Sender<ReceivedMessage>,
    budget: Arc<MemoryBudget>,
    cpu_time: Arc<CpuTime>,
}

impl SharedProcess {
    /// Handles messages until the link is closed, which drops all guests.
    async fn serve(mut self) {
        let mut memory_released = true;
        loop {
            let receiving = self.link.async_io(Interest::READABLE, |link| link.receive_with_descriptors());
            tokio::select! {
                received = receiving => match received {
                    Ok(Some((message, descriptors))) => self.handle_message(message, descriptors),
                    Ok(None) | Err(_) => return,
                },
                Some(finished) = self.running.join_next_with_id(), if !self.running.is_empty() => {
                    self.handle_exit(finished.map(|(task, ())| task));
                }
                () = tokio::time::sleep(IDLE_BEFORE_RELEASE), if !memory_released => {
                    sys::release_unused_memory();
                    memory_released = true;
                    continue;
                }
            }
            memory_released = false;
        }
    }

    fn handle_message(&mut self, message: ToShared, mut descriptors: Vec<OwnedFd>) {
        match message {
            ToShared::Start { guest, spec, names } => self.start(guest, *spec, names, descriptors),
            ToShared::Stop { guest } => self.set_desired_state(guest, DesiredState::Stop),
            ToShared::Kill { guest } => self.set_desired_state(guest, DesiredState::Kill),
            ToShared::Ask { guest, asked: message } => {
                if let Some(handle) = self.guests.get(&guest)
                    && let Err(mpsc::error::TrySendError::Full((ToWorker::Call { call, .. }, _))) =
                        handle.calls.try_send((message, descriptors))
                {
                    let answer = too_many_calls();
                    self.send(guest, FromWorker::Answer { call, answer });
                }
            }
            ToShared::Measure => self.report_usage(),
            ToShared::Socket { number, refusal } => {
                let no_socket = || io::Error::other(refusal.unwrap_or_else(|| "the shim sent no socket".to_owned()));
                self.sockets.complete(number, descriptors.pop().ok_or_else(no_socket));
            }
        }
    }

    fn report_usage(&self) {
        let usages = self.guests.iter().map(|(guest, handle)| GuestUsage {
            guest: *guest,
            memory: handle.budget.used(),
            cpu_nanos: handle.cpu_time.nanos(),
        });
        let usages: Vec<GuestUsage> = usages.collect();
        let sender = self.sender(0);
        tokio::spawn(async move {
            let mut chunks = usages.chunks(USAGES_PER_MESSAGE).peekable();
            loop {
                let guests = chunks.next().unwrap_or_default().to_vec();
                let last = chunks.peek().is_none();
                // If the shim has exited, this process ends as well.
                sender.send(&FromShared::Used { guests, last }).await.unwrap_or_default();
                if last {
                    return;
                }
            }
        });
    }

    fn set_desired_state(&self, guest: u64, state: DesiredState) {
        if let Some(handle) = self.guests.get(&guest) {
            handle.desired.send_if_modified(|current| {
                let changed = *current < state;
                *current = state.max(*current);
                changed
            });
        }
    }

    fn sender(&self, guest: u64) -> ShimSender {
        ShimSender { link: Arc::clone(&self.link), guest }
    }

    /// Sends a message on behalf of a guest.
    fn send(&self, guest: u64, message: FromWorker) {
        let sender = self.sender(guest);
        // If the shim has exited, this process ends as well.
        tokio::spawn(async move { sender.send_from_guest(message).await.unwrap_or_default() });
    }

    fn start(&mut self, guest: u64, mut spec: WorkerSpec, names: DnsFiles, mut descriptors: Vec<OwnedFd>) {
        let directories = descriptors.split_off(descriptors.len().saturating_sub(spec.preopens.len()));
        for (preopen, directory) in spec.preopens.iter_mut().zip(&directories) {
            preopen.host = format!("/proc/self/fd/{}", directory.as_raw_fd()).into();
        }
        let mut descriptors = descriptors.into_iter();
        let code =
            descriptors.next().ok_or(io::ErrorKind::NotFound.into()).and_then(|code| self.load_code(File::from(code)));
        let code = match code {
            Ok(code) => code,
            Err(error) => {
                return self.send(guest, FromWorker::End(WorkerExit::not_started("load the guest's code", error)));
            }
        };
        let sender = self.sender(guest);
        let tasks = GuestTasks::default();
        let (desired, desired_state) = watch::channel(DesiredState::Run);
        let (call_sender, calls) = mpsc::channel(MAX_QUEUED_CALLS);
        let sockets = sockets::SocketFactory { shim: sender.clone(), pending: Arc::clone(&self.sockets) };
        let budget = MemoryBudget::new(spec.memory_limit);
        let cpu_time = Arc::<CpuTime>::default();
        let shared = SharedResources {
            listeners: descriptors.map(TcpListener::from).collect(),
            requests: Arc::clone(&self.requests),
            network: Arc::new(PodNetwork { sockets, names }),
            budget: Arc::clone(&budget),
        };
        let channel = Some(CallChannel::Shared(calls, sender.clone()));
        let context = GuestContext {
            output: self.output.for_guest(guest),
            export_calls: ExportCalls {
                channel,
                scheduler: self.scheduler.with_cpu_time(&cpu_time),
                tasks: tasks.clone(),
            },
            tasks,
            stop: StopSource::Requested(desired_state.clone()),
            shared: Some(shared),
        };
        let guest_task = GuestTask { spec, code, context, desired_state, sender, _directories: directories };
        let task = self.running.spawn(guest_task.run(self.preloaded));
        self.guests_by_task.insert(task.id(), guest);
        self.guests.insert(guest, GuestHandle { desired, calls: call_sender, budget, cpu_time });
    }

    /// Returns the guest's code. It is linked already if a running guest uses the same file.
    fn load_code(&mut self, file: File) -> io::Result<CompiledCode> {
        let metadata = file.metadata()?;
        self.programs.retain(|_, program| program.strong_count() > 0);
        let entry = self.programs.entry((metadata.dev(), metadata.ino())).or_default();
        let program = entry.upgrade().unwrap_or_default();
        *entry = Arc::downgrade(&program);
        Ok(CompiledCode { file, program })
    }

    fn handle_exit(&mut self, task: Result<Id, JoinError>) {
        let id = task.as_ref().map_or_else(JoinError::id, |id| *id);
        let Some(guest) = self.guests_by_task.remove(&id) else { return };
        self.guests.remove(&guest);
        // After a regular exit the guest has sent the message itself.
        if let Err(error) = task {
            self.send(guest, FromWorker::End(WorkerExit::not_started("run the guest", error)));
        }
    }
}

/// Task that runs one guest.
struct GuestTask {
    spec: WorkerSpec,
    code: CompiledCode,
    context: GuestContext,
    desired_state: watch::Receiver<DesiredState>,
    sender: ShimSender,
    /// Open for as long as the guest runs.
    _directories: Vec<OwnedFd>,
}

impl GuestTask {
    async fn run(self, preloaded: &'static PreloadedEngines) {
        let Self { spec, code, context, desired_state, sender, _directories } = self;
        let tasks = context.tasks.clone();
        let output = context.output.clone();
        // Keeps the linked code for other guests until this one has ended.
        let _program = Arc::clone(&code.program);
        let (ready, is_ready) = oneshot::channel();
        let running = async {
            let run = guest::run(preloaded, spec, code, context, || ready.send(()).unwrap_or_default());
            tokio::select! {
                biased;
                () = DesiredState::Kill.wait_until(desired_state) => WorkerExit::killed(),
                exit = run => exit,
            }
        };
        let report_ready = async {
            // A guest may end before it is ready.
            if is_ready.await.is_ok() {
                sender.send_from_guest(FromWorker::Ready).await.unwrap_or_default();
            }
        };
        let (exit, ()) = tokio::join!(running, report_ready);
        tasks.cancel_all().await;
        output.wait_written().await;
        // If the shim has exited, this process ends as well.
        sender.send_from_guest(FromWorker::End(exit)).await.unwrap_or_default();
    }
}
