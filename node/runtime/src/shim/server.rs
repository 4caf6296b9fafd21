//! The main loop of a shim: waits for agents, containers, signals and deadlines, and handles them.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, kill};
use nix::sys::signalfd::SignalFd;
use nix::unistd::Pid;
use runtime_contract::ContainerId;
use runtime_contract::logs::Stream;
use runtime_contract::privileges::Privileges;
use std_ext::error_chain;

use super::attach::EarlyClient;
use super::connection::{Connection, Incoming};
use super::container::{Container, WorkerMessages};
use super::exec::ExecDefaults;
use super::sessions::ExecSession;
use super::shared_worker::{SharedWorker, failure_reply};
use super::start::{self, FailedStart};
use super::stderr_log::log_message;
use super::{SandboxRecord, ShimError, attempt};
use crate::cgroup::Hierarchy;
use crate::layout::PodDir;
use crate::protocol::{FailureReason, PlannedSandbox, Reply, Request, StartPlan, WasmPlan};
use crate::wasm_worker::WorkerHandle;

/// Longest wait for killed containers at a shutdown: a process in uninterruptible sleep must not keep the shim of a
/// deleted pod.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of connections that are accepted before the other events are handled.
const ACCEPT_BATCH: usize = 64;

/// Source of an event that wakes the main loop.
#[derive(Clone, Debug)]
enum WakeSource {
    Listener,
    Parent,
    Signals,
    Connection(u64),
    Output(ContainerId, Stream),
    Client(ContainerId),
    Report(ContainerId),
    Shared,
}

/// Event that a connection waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum WaitingFor {
    Nothing,
    Started(ContainerId),
    Ended(ContainerId),
    Exec(Pid),
    Call(ContainerId, u64),
    Metrics(ContainerId),
    Watch,
    Usage,
}

/// State of a shim.
pub(super) struct Shim<'a> {
    pub(super) pod: PodDir,
    pub(super) privileges: Privileges,
    pub(super) record: SandboxRecord,
    sandbox_status: Result<(), String>,
    pub(super) hierarchy: Hierarchy,
    pub(super) engine: &'static wasm::PreloadedEngines,
    listener: UnixListener,
    parent: Option<&'a OwnedFd>,
    signals: SignalFd,
    pub(super) connections: BTreeMap<u64, (Connection, WaitingFor)>,
    next_connection: u64,
    /// Clients that wait for the start of a container, by connection.
    pub(super) early_clients: BTreeMap<u64, EarlyClient>,
    pub(super) containers: BTreeMap<ContainerId, Container>,
    /// The worker of containers in dense pods.
    pub(super) shared: Option<SharedWorker>,
    pub(super) exec_defaults: BTreeMap<ContainerId, ExecDefaults>,
    pub(super) ended: BTreeMap<ContainerId, Reply>,
    /// Running commands of clients.
    pub(super) sessions: BTreeMap<Pid, ExecSession>,
    /// The pod's user namespace, if it has its own.
    pub(super) users: Option<Arc<crate::linux::UserNamespace>>,
    /// Shared memory of the pod's Linux containers, once it has any.
    pub(super) shared_memory: Option<Arc<crate::linux::SharedMemory>>,
    /// First process of a process namespace that the pod's containers share.
    pub(super) pause: Option<Pid>,
    /// Set during a shutdown: the time at which the shim ends even if containers are left.
    shutdown_deadline: Option<Instant>,
}

impl<'a> Shim<'a> {
    #[allow(clippy::too_many_arguments, reason = "each is needed for the whole life of the process")]
    pub(super) fn new(
        pod: PodDir,
        privileges: Privileges,
        record: SandboxRecord,
        sandbox_status: Result<(), String>,
        hierarchy: Hierarchy,
        engine: &'static wasm::PreloadedEngines,
        listener: UnixListener,
        parent: Option<&'a OwnedFd>,
        signals: SignalFd,
    ) -> Shim<'a> {
        Shim {
            pod,
            privileges,
            record,
            sandbox_status,
            hierarchy,
            engine,
            listener,
            parent,
            signals,
            connections: BTreeMap::new(),
            next_connection: 0,
            early_clients: BTreeMap::new(),
            containers: BTreeMap::new(),
            shared: None,
            exec_defaults: BTreeMap::new(),
            ended: BTreeMap::new(),
            sessions: BTreeMap::new(),
            users: None,
            shared_memory: None,
            pause: None,
            shutdown_deadline: None,
        }
    }

    pub(super) fn run(mut self) -> Result<(), ShimError> {
        loop {
            let now = Instant::now();
            if let Some(limit) = self.shutdown_deadline
                && (self.containers.is_empty() && self.shared.is_none() || now >= limit)
            {
                return Ok(());
            }
            for source in attempt("wait for events", self.wait(now))? {
                self.handle(source)?;
            }
            self.kill_overdue();
        }
    }

    fn wait(&self, now: Instant) -> io::Result<Vec<WakeSource>> {
        let sources = self.sources();
        let mut polled: Vec<PollFd<'_>> = sources.iter().map(|(fd, flags, _)| PollFd::new(*fd, *flags)).collect();
        let container_deadlines = |container: &Container| [container.kill_at, container.output.next_deadline()];
        let deadline = self.containers.values().flat_map(container_deadlines).flatten();
        let deadline = deadline.chain(self.sessions.values().filter_map(ExecSession::deadline));
        let deadline = deadline
            .chain(self.shared.as_ref().and_then(SharedWorker::next_deadline))
            .chain(self.shutdown_deadline)
            .min();
        let timeout = deadline.map_or(PollTimeout::NONE, |deadline| {
            // Rounded up, or the loop would spin during the last millisecond.
            let left = deadline.saturating_duration_since(now) + Duration::from_millis(1);
            PollTimeout::try_from(left).unwrap_or(PollTimeout::MAX)
        });
        match poll(&mut polled, timeout) {
            Err(Errno::EINTR) => return Ok(Vec::new()),
            result => result?,
        };
        let ready = polled.iter().map(|fd| fd.any().unwrap_or(true));
        Ok(sources.iter().zip(ready).filter(|(_, ready)| *ready).map(|((.., source), _)| source.clone()).collect())
    }

    fn sources(&self) -> Vec<(BorrowedFd<'_>, PollFlags, WakeSource)> {
        let mut sources = vec![
            (self.listener.as_fd(), PollFlags::POLLIN, WakeSource::Listener),
            (self.signals.as_fd(), PollFlags::POLLIN, WakeSource::Signals),
        ];
        if let Some(parent) = self.parent.filter(|_| self.shutdown_deadline.is_none()) {
            sources.push((parent.as_fd(), PollFlags::POLLIN, WakeSource::Parent));
        }
        for (id, container) in &self.containers {
            for stream in Stream::ALL {
                sources.extend(
                    container
                        .readable_output(stream)
                        .map(|fd| (fd, PollFlags::POLLIN, WakeSource::Output(id.clone(), stream))),
                );
            }
            let clients = container.output.blocked();
            sources.extend(clients.map(|fd| (fd, PollFlags::POLLOUT, WakeSource::Client(id.clone()))));
            let report = container.worker.as_ref().and_then(WorkerHandle::fd);
            sources.extend(report.map(|fd| (fd, PollFlags::POLLIN, WakeSource::Report(id.clone()))));
        }
        let shared = self.shared.iter().flat_map(SharedWorker::sources);
        sources.extend(shared.map(|(fd, flags)| (fd, flags, WakeSource::Shared)));
        for (id, (connection, _)) in &self.connections {
            let mut flags = PollFlags::POLLIN;
            flags.set(PollFlags::POLLOUT, connection.wants_to_write());
            sources.push((connection.fd(), flags, WakeSource::Connection(*id)));
        }
        sources
    }

    fn handle(&mut self, source: WakeSource) -> Result<(), ShimError> {
        match source {
            WakeSource::Listener => self.accept(),
            WakeSource::Parent => self.begin_shutdown(),
            WakeSource::Signals => {
                let signal = attempt("read a signal", self.signals.read_signal())?;
                if signal.is_some_and(|signal| signal.ssi_signo == Signal::SIGTERM as u32) {
                    self.begin_shutdown();
                }
                self.reap();
            }
            WakeSource::Connection(id) => self.read_connection(id),
            WakeSource::Output(id, stream) => {
                let Some(container) = self.containers.get_mut(&id) else { return Ok(()) };
                container.copy_output(stream);
                if container.output.take_new_loss() {
                    let update = container.running_reply();
                    self.reply_to_waiting(&WaitingFor::Watch, &update);
                }
            }
            WakeSource::Client(id) => {
                if let Some(container) = self.containers.get_mut(&id) {
                    container.output.flush(Instant::now());
                }
            }
            WakeSource::Report(id) => self.read_report(&id),
            WakeSource::Shared => {
                let events = self.shared.as_mut().map(SharedWorker::read).unwrap_or_default();
                self.handle_guest_events(events);
            }
        }
        Ok(())
    }

    /// Accepts the waiting connections. The containers of dense pods start by the hundred, and polling all open
    /// connections again for each new one would take quadratic time.
    fn accept(&mut self) {
        for _ in 0..ACCEPT_BATCH {
            let accepted = match self.listener.accept() {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                accepted => accepted.and_then(|(socket, _)| Connection::accept(socket, self.record.protocol)),
            };
            match accepted {
                Ok(connection) => {
                    self.next_connection += 1;
                    self.connections.insert(self.next_connection, (connection, WaitingFor::Nothing));
                }
                Err(error) => return log_message(&format!("refused a connection: {error}")),
            }
        }
    }

    fn read_connection(&mut self, id: u64) {
        let Some((connection, _)) = self.connections.get_mut(&id) else { return };
        let incoming = match connection.flush() {
            Ok(()) => connection.read(),
            Err(error) => Incoming::Closed(Some(error.to_string())),
        };
        match incoming {
            Incoming::Nothing => {}
            Incoming::Request(request, descriptors) => self.handle_request(id, request, descriptors),
            Incoming::Closed(error) => {
                if let Some(error) = error {
                    log_message(&format!("closing a connection: {error}"));
                }
                self.drop_connection(id);
            }
        }
    }

    /// Removes a connection, and ends the command or call that it waits for.
    fn drop_connection(&mut self, id: u64) {
        self.early_clients.remove(&id);
        match self.connections.remove(&id) {
            Some((_, WaitingFor::Exec(pid))) => self.hang_up(pid),
            Some((_, WaitingFor::Call(container, call))) => {
                if let Err(error) = self.cancel(&container, call) {
                    log_message(&format!("cannot cancel call {call} of container {}: {error}", container.0));
                }
            }
            Some((_, WaitingFor::Ended(container))) => self.detach(id, &container),
            Some(_) | None => {}
        }
    }

    fn handle_request(&mut self, id: u64, request: Request, descriptors: Vec<OwnedFd>) {
        let reply = match request {
            Request::Hello => Some(self.hello()),
            Request::Start(plan) => self.start(id, *plan, descriptors),
            Request::Stop { container, grace_ms } => self.stop(id, &container, Duration::from_millis(grace_ms)),
            Request::Exec(plan) => self.exec(id, plan, descriptors).err(),
            Request::Attach(plan) => self.attach(id, &plan, descriptors).err(),
            Request::AttachLossless(plan) => self.attach_lossless(id, plan, descriptors).err(),
            Request::Signal { container, signal } => Some(self.signal(&container, signal)),
            Request::Resize { container, columns, rows } => Some(self.resize(&container, columns, rows)),
            Request::Figures { container } => self.request_metrics(id, container).err(),
            Request::Watch => {
                self.set_waiting(id, WaitingFor::Watch);
                self.all_containers().iter().for_each(|reply| self.reply(id, reply));
                Some(Reply::Done)
            }
            Request::Measure => {
                self.set_waiting(id, WaitingFor::Usage);
                // Without a worker there is no usage.
                let no_usage = Reply::Used { containers: Vec::new() };
                self.shared.as_mut().map_or(Some(no_usage), |worker| failure_reply(worker.request_usage()))
            }
            Request::ReopenLog { container } => Some(self.reopen_log(&container)),
            Request::Forget { container } => {
                self.ended.remove(&container);
                Some(Reply::Done)
            }
            Request::Shutdown => {
                self.begin_shutdown();
                None
            }
        };
        if let Some(reply) = reply {
            self.reply(id, &reply);
        }
    }

    fn all_containers(&self) -> Vec<Reply> {
        let running =
            self.containers.values().filter(|container| container.started_at != 0).map(Container::running_reply);
        running
            .chain(self.shared.iter().flat_map(SharedWorker::running_replies))
            .chain(self.ended.values().cloned())
            .collect()
    }

    fn hello(&self) -> Reply {
        match &self.sandbox_status {
            Ok(()) => Reply::Ready { pid: std::process::id() },
            Err(message) => Reply::Failed { reason: FailureReason::SandboxError, message: message.clone() },
        }
    }

    fn start(&mut self, id: u64, plan: StartPlan, descriptors: Vec<OwnedFd>) -> Option<Reply> {
        let container = plan.container.clone();
        let invalid = |message| Some(Reply::Failed { reason: FailureReason::Invalid, message });
        if self.shutdown_deadline.is_some() {
            return invalid("the sandbox is being stopped".to_owned());
        }
        let in_worker = self.shared.as_ref().is_some_and(|worker| worker.has(&container));
        if in_worker || self.containers.contains_key(&container) || self.ended.contains_key(&container) {
            return invalid(format!("container {} was started before", container.0));
        }
        if let PlannedSandbox::Wasm(wasm @ WasmPlan { shared: Some(shared), .. }) = &plan.sandbox {
            return match start::start_shared(self, &plan, wasm, shared, descriptors) {
                Ok(()) => {
                    self.set_waiting(id, WaitingFor::Started(container));
                    None
                }
                Err(failed) => self.start_failed(&container, failed),
            };
        }
        match start::start(self, plan, descriptors) {
            Ok((started, defaults)) => {
                let reply = (started.started_at != 0).then(|| started.started_reply());
                self.exec_defaults.extend(defaults.map(|defaults| (container.clone(), defaults)));
                self.containers.insert(container.clone(), started);
                self.attach_early_clients(&container);
                if reply.is_none() {
                    self.set_waiting(id, WaitingFor::Started(container));
                }
                reply
            }
            Err(failed) => self.start_failed(&container, failed),
        }
    }

    fn start_failed(&mut self, container: &ContainerId, failed: FailedStart) -> Option<Reply> {
        self.record_exit(container.clone(), failed.exit, None);
        self.attach_early_clients(container);
        Some(Reply::Failed { reason: FailureReason::StartError, message: failed.message })
    }

    fn stop(&mut self, id: u64, container: &ContainerId, grace: Duration) -> Option<Reply> {
        if let Some(ended) = self.ended.get(container) {
            return Some(ended.clone());
        }
        if let Some(shared) = self.shared.as_mut().filter(|shared| shared.has(container)) {
            let sent = shared.stop(container, grace);
            self.set_waiting(id, WaitingFor::Ended(container.clone()));
            return failure_reply(sent);
        }
        let Some(running) = self.containers.get_mut(container) else {
            let message = format!("container {} does not run in this sandbox", container.0);
            return Some(Reply::Failed { reason: FailureReason::NotFound, message });
        };
        if grace.is_zero() {
            running.kill();
        } else {
            running.stop(Instant::now() + grace);
        }
        self.set_waiting(id, WaitingFor::Ended(container.clone()));
        None
    }

    fn read_report(&mut self, id: &ContainerId) {
        let Some(container) = self.containers.get_mut(id) else { return };
        let messages = container.read_worker_messages();
        self.pass_on_messages(id, messages);
    }

    /// Passes a worker's messages on to the connections that wait for them.
    pub(super) fn pass_on_messages(&mut self, id: &ContainerId, messages: WorkerMessages) {
        if let Some(reply) = messages.started {
            self.reply_to_waiting(&WaitingFor::Started(id.clone()), &reply);
        }
        for (call, answer) in messages.answers {
            let reply = Reply::ExecEnded { code: answer.code, output: answer.output };
            self.reply_to_waiting(&WaitingFor::Call(id.clone(), call), &reply);
        }
        if let Some(metrics) = messages.metrics {
            self.reply_to_waiting(&WaitingFor::Metrics(id.clone()), &Reply::Figures(metrics));
        }
    }

    fn kill_overdue(&mut self) {
        let now = Instant::now();
        for container in self.containers.values_mut() {
            if container.kill_at.is_some_and(|due| due <= now) {
                container.kill();
            }
            if container.output.next_deadline().is_some_and(|due| due <= now) {
                container.output.flush(now);
            }
        }
        self.kill_abandoned(now);
        if let Some(Err(error)) = self.shared.as_mut().map(|worker| worker.kill_overdue(now)) {
            log_message(&error_chain(&error));
        }
    }

    fn begin_shutdown(&mut self) {
        if self.shutdown_deadline.is_none() {
            self.shutdown_deadline = Some(Instant::now() + SHUTDOWN_TIMEOUT);
            self.containers.values_mut().for_each(Container::kill);
            if let Some(Err(error)) = self.shared.as_ref().map(SharedWorker::kill_all) {
                log_message(&error_chain(&error));
            }
            if let Some(Err(error)) = self.pause.take().map(|pid| kill(pid, Signal::SIGKILL)) {
                log_message(&format!("cannot kill the first process of the pod's namespace: {error}"));
            }
        }
    }

    pub(super) fn set_waiting(&mut self, id: u64, waiting: WaitingFor) {
        if let Some((_, state)) = self.connections.get_mut(&id) {
            *state = waiting;
        }
    }

    /// Replies to every connection that waits for this event. Watchers continue to wait.
    pub(super) fn reply_to_waiting(&mut self, waiting: &WaitingFor, reply: &Reply) {
        let ids: Vec<u64> =
            self.connections.iter().filter(|(_, (_, state))| state == waiting).map(|(id, _)| *id).collect();
        for id in ids {
            if *waiting != WaitingFor::Watch {
                self.set_waiting(id, WaitingFor::Nothing);
            }
            self.reply(id, reply);
        }
    }

    pub(super) fn reply(&mut self, id: u64, reply: &Reply) {
        self.send_to(id, |connection| connection.reply(reply));
    }

    /// Replies with a descriptor, on a new connection.
    pub(super) fn reply_with_descriptor(&mut self, id: u64, reply: &Reply, descriptor: Option<&OwnedFd>) {
        self.send_to(id, |connection| connection.reply_with_descriptor(reply, descriptor));
    }

    fn send_to(&mut self, id: u64, answer: impl FnOnce(&mut Connection) -> io::Result<()>) {
        let Some((connection, _)) = self.connections.get_mut(&id) else { return };
        if let Err(error) = answer(connection) {
            log_message(&format!("cannot send a reply: {error}"));
            self.drop_connection(id);
        }
    }
}

/// Whether a read would not block.
pub(super) fn is_readable(fd: BorrowedFd<'_>) -> bool {
    let mut polled = [PollFd::new(fd, PollFlags::POLLIN)];
    matches!(poll(&mut polled, PollTimeout::ZERO), Ok(1..))
}
