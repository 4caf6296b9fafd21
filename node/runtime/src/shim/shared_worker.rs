//! The shared worker of a namespace's dense pods, as its shim manages it: its process, its guests, and the resources
//! that the shim opens for it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::poll::PollFlags;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::{Signal, kill};
use nix::sys::socket::{AddressFamily, SockFlag, SockType, socket};
use nix::sys::wait::WaitStatus;
use nix::unistd::Pid;
use runtime_contract::logs::{Log, Stream};
use runtime_contract::privileges::Privileges;
use runtime_contract::{ContainerId, Exit, Limits};
use std_ext::error_chain;
use wasm::worker::shared::{DnsFiles, FromShared, GuestUsage, MAX_GUESTS, SocketKind, StdioChannel, ToShared};
use wasm::{ExitReason, FromWorker, Link, ToWorker, WorkerExit};

use super::container::{ContainerInfo, WorkerMessages, exit_code, now_nanos};
use super::netns::NetworkNamespaces;
use super::output::OutputFanout;
use super::server::{Shim, WaitingFor};
use super::stderr_log::log_message;
use super::{ShimError, attempt};
use crate::cgroup::Cgroup;
use crate::layout::PodDir;
use crate::protocol::{FailureReason, Reply, SharedContainerUsage, SharedPlan, StartPlan, WasmPlan};
use crate::wasm_worker::{self, GuestDirectories};

/// Most messages and outputs per read: more than the channels hold, so that a read gets everything that was sent before
/// it.
const MESSAGES_PER_READ: usize = 1024;
/// Most queued messages for a worker that does not read. An agent or a guest waits for each.
const OUTGOING_MAX: usize = 64 * 1024;
/// Timeout for the worker to drop a guest. A worker that hangs is killed with all its guests.
const DROP_TIMEOUT: Duration = Duration::from_secs(30);

/// A container in the shared worker.
#[derive(Debug)]
struct Guest {
    info: ContainerInfo,
    output: OutputFanout,
    netns: Option<PathBuf>,
    /// Start time; 0 until it runs.
    started_at: i64,
    next_call: u64,
    /// End of the grace period after the stop signal; after a kill, the time by which the worker must have dropped it.
    deadline: Option<Instant>,
    killed: bool,
}

impl Guest {
    /// Returns the reply to watchers for a running guest.
    fn running_reply(&self, worker: Pid) -> Reply {
        Reply::Running {
            container: self.info.id.clone(),
            pid: worker.as_raw().cast_unsigned(),
            started_at: self.started_at,
            user: None,
            log_loss: self.output.loss_reason(),
        }
    }
}

/// Event of a shared worker.
#[derive(Debug)]
pub(super) enum GuestEvent {
    /// Messages of a guest.
    Messages(ContainerId, WorkerMessages),
    /// A guest has ended.
    Ended(ContainerId, Exit),
    /// The log of a guest cannot be written any more.
    LogLoss(Reply),
    /// Resource usage of all guests.
    Usage(Vec<SharedContainerUsage>),
}

/// The shared worker.
#[derive(Debug)]
pub(super) struct SharedWorker {
    pub(super) pid: Pid,
    uid: u32,
    group: Cgroup,
    link: Link,
    stdio: StdioChannel,
    networks: NetworkNamespaces,
    /// Messages that the worker has not received yet.
    outgoing: VecDeque<(ToShared, Vec<OwnedFd>)>,
    guests: BTreeMap<u64, Guest>,
    guest_numbers: BTreeMap<ContainerId, u64>,
    deadlines: BTreeSet<(Instant, u64)>,
    last: u64,
    /// The received part of the reply to [`SharedWorker::request_usage`].
    partial_usage: Vec<SharedContainerUsage>,
    /// Replies to watchers about guests whose logs fail.
    log_losses: Vec<Reply>,
    /// OOM kills of earlier workers in the same cgroup.
    oom_kills: u64,
}

impl SharedWorker {
    /// Creates the cgroup and forks the worker into it.
    pub(super) fn spawn(
        engine: &'static wasm::PreloadedEngines,
        privileges: Privileges,
        uid: u32,
        group: Cgroup,
    ) -> Result<Self, ShimError> {
        group.create(&Limits::default())?;
        // Each guest has an open log file.
        let (_, most) = attempt("read the limit of descriptors", getrlimit(Resource::RLIMIT_NOFILE))?;
        attempt("raise the limit of descriptors", setrlimit(Resource::RLIMIT_NOFILE, most, most))?;
        let networks = attempt("open the shim's network namespace", NetworkNamespaces::new())?;
        let forked = wasm_worker::shared::fork(engine, privileges, &group, uid);
        let (pid, link, stdio) = attempt("fork the shared Wasm worker", forked)?;
        Ok(Self {
            pid,
            uid,
            oom_kills: group.oom_kills()?,
            group,
            link,
            stdio,
            networks,
            outgoing: VecDeque::new(),
            guests: BTreeMap::new(),
            guest_numbers: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            last: 0,
            partial_usage: Vec::new(),
            log_losses: Vec::new(),
        })
    }

    /// Returns the descriptors to poll.
    pub(super) fn sources(&self) -> [(BorrowedFd<'_>, PollFlags); 2] {
        let mut flags = PollFlags::POLLIN;
        flags.set(PollFlags::POLLOUT, !self.outgoing.is_empty());
        [(self.link.as_fd(), flags), (self.stdio.as_fd(), PollFlags::POLLIN)]
    }

    /// Returns the next deadline.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Starts a guest. An event follows when it runs.
    pub(super) fn start(
        &mut self,
        privileges: Privileges,
        plan: &StartPlan,
        wasm: &WasmPlan,
        shared: &SharedPlan,
        code: OwnedFd,
    ) -> Result<(), ShimError> {
        if self.guests.len() >= MAX_GUESTS {
            return Err(ShimError::Full(MAX_GUESTS));
        }
        let pod = PodDir(shared.pod.clone());
        let info = ContainerInfo::of(plan, &pod);
        let log = attempt(format!("open log {}", plan.log.display()), Log::open(&plan.log, plan.log_limits))?;
        let read = |path: PathBuf| attempt(format!("read {}", path.display()), std::fs::read_to_string(&path));
        let names = DnsFiles { hosts: read(pod.hosts())?, resolv_conf: read(pod.resolv_conf())? };
        let mut descriptors = vec![code];
        if let Some(port) = wasm.config.port.filter(|_| wasm.entry == wasm::EntryPoint::Http) {
            let listen = || wasm::worker::bind_listeners(port, &shared.addresses);
            let listeners = self.networks.run_in(shared.netns.as_deref(), listen);
            descriptors.extend(attempt(format!("listen on port {port}"), listeners)?.into_iter().map(OwnedFd::from));
        }
        let directories = GuestDirectories::open(privileges, wasm, self.uid)?;
        descriptors.extend(directories.descriptors);
        let spec = wasm_worker::worker_spec(plan, wasm, &shared.addresses, directories.preopens);
        self.last += 1;
        let guest = self.last;
        let netns = shared.netns.clone();
        self.send(ToShared::Start { guest, spec: Box::new(spec), names }, descriptors)?;
        self.guest_numbers.insert(plan.container.clone(), guest);
        let output = OutputFanout::new(plan.container.clone(), log, false);
        let running = Guest { info, output, netns, started_at: 0, next_call: 0, deadline: None, killed: false };
        self.guests.insert(guest, running);
        Ok(())
    }

    /// Returns the replies to watchers for all running guests.
    pub(super) fn running_replies(&self) -> impl Iterator<Item = Reply> {
        self.guests.values().filter(|guest| guest.started_at != 0).map(|guest| guest.running_reply(self.pid))
    }

    /// Whether the container is a guest of this worker.
    pub(super) fn has(&self, container: &ContainerId) -> bool {
        self.guest_numbers.contains_key(container)
    }

    /// Stops a guest: the worker drops it after the grace period, or at once without one.
    pub(super) fn stop(&mut self, container: &ContainerId, grace: Duration) -> Result<(), ShimError> {
        let entry = self.guest_numbers.get(container).and_then(|number| Some((*number, self.guests.get(number)?)));
        let Some((guest, running)) = entry.filter(|(_, guest)| !guest.killed) else { return Ok(()) };
        if grace.is_zero() {
            return self.kill(guest);
        }
        let end = Instant::now() + grace;
        self.set_deadline(guest, running.deadline.map_or(end, |earlier| earlier.min(end)));
        self.send(ToShared::Stop { guest }, Vec::new())
    }

    /// Drops the guests whose grace period is over. If the worker has not dropped a killed guest in time, it hangs and
    /// is killed.
    pub(super) fn kill_overdue(&mut self, now: Instant) -> Result<(), ShimError> {
        while let Some(&(at, number)) = self.deadlines.first().filter(|(at, _)| *at <= now) {
            self.deadlines.remove(&(at, number));
            let Some(guest) = self.guests.get(&number) else { continue };
            if guest.killed {
                log_message(&format!(
                    "the shared worker does not drop container {}; killing the worker",
                    guest.info.id.0
                ));
                return self.kill_all();
            }
            self.kill(number)?;
        }
        Ok(())
    }

    fn kill(&mut self, number: u64) -> Result<(), ShimError> {
        self.set_deadline(number, Instant::now() + DROP_TIMEOUT);
        if let Some(guest) = self.guests.get_mut(&number) {
            guest.killed = true;
        }
        self.send(ToShared::Kill { guest: number }, Vec::new())
    }

    fn set_deadline(&mut self, number: u64, at: Instant) {
        let Some(guest) = self.guests.get_mut(&number) else { return };
        if let Some(before) = guest.deadline.replace(at) {
            self.deadlines.remove(&(before, number));
        }
        self.deadlines.insert((at, number));
    }

    /// Kills the process with all its guests.
    pub(super) fn kill_all(&self) -> Result<(), ShimError> {
        self.group.kill_all()?;
        match kill(self.pid, Signal::SIGKILL) {
            Ok(()) | Err(Errno::ESRCH) => Ok(()),
            Err(errno) => attempt("kill the shared Wasm worker", Err(errno)),
        }
    }

    /// Requests the usage of all guests: [`GuestEvent::Usage`].
    pub(super) fn request_usage(&mut self) -> Result<(), ShimError> {
        self.send(ToShared::Measure, Vec::new())
    }

    /// Calls an export of a running guest; returns the number of the call, or `None` if the guest does not run.
    pub(super) fn call(
        &mut self,
        container: &ContainerId,
        command: Vec<String>,
        streams: Vec<OwnedFd>,
    ) -> Result<Option<u64>, ShimError> {
        let entry = self.guest_numbers.get(container).and_then(|number| Some((*number, self.guests.get_mut(number)?)));
        let Some((guest, running)) = entry.filter(|(_, guest)| guest.started_at != 0) else { return Ok(None) };
        running.next_call += 1;
        let call = running.next_call;
        self.send(ToShared::Ask { guest, asked: ToWorker::Call { call, command } }, streams)?;
        Ok(Some(call))
    }

    /// Attaches a client to the output of a running guest; returns `false` if it does not run here.
    pub(super) fn attach(
        &mut self,
        container: &ContainerId,
        client: u64,
        outputs: [Option<OwnedFd>; 2],
    ) -> io::Result<bool> {
        let guest = self.guest_numbers.get(container).and_then(|number| self.guests.get_mut(number));
        guest.map_or(Ok(false), |guest| guest.output.attach(client, outputs).map(|()| true))
    }

    /// Removes a client of a guest.
    pub(super) fn detach(&mut self, container: &ContainerId, client: u64) {
        if let Some(guest) = self.guest_numbers.get(container).and_then(|number| self.guests.get_mut(number)) {
            guest.output.detach(client);
        }
    }

    /// Requests the metrics of a guest.
    pub(super) fn request_metrics(&mut self, container: &ContainerId) -> Result<(), ShimError> {
        let Some(&guest) = self.guest_numbers.get(container) else { return Ok(()) };
        self.send(ToShared::Ask { guest, asked: ToWorker::Figures }, Vec::new())
    }

    /// Cancels a call, because its connection is closed.
    pub(super) fn cancel(&mut self, container: &ContainerId, call: u64) -> Result<(), ShimError> {
        let Some(&guest) = self.guest_numbers.get(container) else { return Ok(()) };
        self.send(ToShared::Ask { guest, asked: ToWorker::Cancel { call } }, Vec::new())
    }

    fn send(&mut self, message: ToShared, descriptors: Vec<OwnedFd>) -> Result<(), ShimError> {
        if self.outgoing.len() >= OUTGOING_MAX {
            return attempt(
                "send a message to the shared Wasm worker",
                Err(io::Error::from(io::ErrorKind::WouldBlock)),
            );
        }
        self.outgoing.push_back((message, descriptors));
        attempt("send a message to the shared Wasm worker", self.flush())
    }

    /// Sends as many messages as the worker accepts. If it has ended, its exit is handled elsewhere.
    fn flush(&mut self) -> io::Result<()> {
        while let Some((message, descriptors)) = self.outgoing.front() {
            let borrowed: Vec<_> = descriptors.iter().map(AsFd::as_fd).collect();
            match self.link.send_with_descriptors(message, &borrowed) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) if matches!(error.raw_os_error(), Some(libc::EPIPE | libc::ECONNRESET)) => return Ok(()),
                sent => {
                    self.outgoing.pop_front();
                    sent?;
                }
            }
        }
        Ok(())
    }

    /// Handles the worker's messages, requests and outputs; returns the events.
    pub(super) fn read(&mut self) -> Vec<GuestEvent> {
        let mut events = Vec::new();
        for _ in 0..MESSAGES_PER_READ {
            match self.link.receive::<FromShared>() {
                Ok(Some(FromShared::Said { guest, said })) => events.extend(self.handle_message(guest, said)),
                Ok(Some(FromShared::Used { guests, last })) => {
                    let container_usage =
                        |usage: &GuestUsage| Some((self.guests.get(&usage.guest)?.info.id.clone(), *usage));
                    let used = guests.iter().filter_map(container_usage);
                    self.partial_usage.extend(used.map(|(container, GuestUsage { memory, cpu_nanos, .. })| {
                        SharedContainerUsage { container, memory, cpu_nanos }
                    }));
                    events.extend(last.then(|| GuestEvent::Usage(std::mem::take(&mut self.partial_usage))));
                }
                Ok(Some(FromShared::Socket { guest, number, kind })) => self.create_socket(guest, number, kind),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                // A worker that sends invalid messages is compromised.
                Err(error) => {
                    log_message(&format!("the shared worker sent an invalid message; killing it: {error}"));
                    log_failure(self.kill_all());
                    break;
                }
                Ok(None) => break,
            }
        }
        self.copy_output();
        events.extend(self.log_losses.drain(..).map(GuestEvent::LogLoss));
        log_failure(attempt("send a message to the shared Wasm worker", self.flush()));
        events
    }

    fn handle_message(&mut self, number: u64, message: FromWorker) -> Option<GuestEvent> {
        let pid = self.pid.as_raw().cast_unsigned();
        let guest = self.guests.get_mut(&number)?;
        let id = guest.info.id.clone();
        match message {
            FromWorker::Ready if guest.started_at != 0 => None,
            FromWorker::Ready => {
                guest.started_at = now_nanos();
                let started = Some(Reply::Started { pid, started_at: guest.started_at, user: None });
                Some(GuestEvent::Messages(id, WorkerMessages { started, ..WorkerMessages::default() }))
            }
            FromWorker::Answer { call, answer } => Some(GuestEvent::Messages(
                id,
                WorkerMessages { answers: vec![(call, answer)], ..WorkerMessages::default() },
            )),
            FromWorker::Figures(metrics) => {
                Some(GuestEvent::Messages(id, WorkerMessages { metrics: Some(metrics), ..WorkerMessages::default() }))
            }
            FromWorker::End(exit) => {
                // Its output was sent before this message.
                self.copy_output();
                // A dropped guest has the exit status of a killed process.
                if self.guests.get(&number).is_some_and(|guest| guest.killed) {
                    return self.end_guest(number, WaitStatus::Signaled(self.pid, Signal::SIGKILL, false), false, None);
                }
                self.end_guest(number, WaitStatus::Exited(self.pid, exit.code), false, Some(exit))
            }
        }
    }

    fn end_guest(
        &mut self,
        number: u64,
        status: WaitStatus,
        oom_killed: bool,
        worker_exit: Option<WorkerExit>,
    ) -> Option<GuestEvent> {
        let guest = self.guests.remove(&number)?;
        self.guest_numbers.remove(&guest.info.id);
        if let Some(at) = guest.deadline {
            self.deadlines.remove(&(at, number));
        }
        let (id, exit) = guest.info.record_exit(guest.started_at, guest.output, status, oom_killed, worker_exit);
        Some(GuestEvent::Ended(id, exit))
    }

    fn copy_output(&mut self) {
        for _ in 0..MESSAGES_PER_READ {
            let output = match self.stdio.read() {
                Ok(Some(output)) => output,
                Ok(None) => return,
                Err(error) => return log_message(&format!("cannot read the output of guests: {error}")),
            };
            let Some(guest) = self.guests.get_mut(&output.guest) else { continue };
            let stream = if output.is_error { Stream::Stderr } else { Stream::Stdout };
            guest.output.write(stream, &output.text);
            if guest.started_at != 0 && guest.output.take_new_loss() {
                self.log_losses.push(guest.running_reply(self.pid));
            }
        }
    }

    /// Creates a socket in the network of a guest's pod and sends it to the worker.
    fn create_socket(&mut self, guest: u64, number: u64, kind: SocketKind) {
        let result = match self.guests.get(&guest) {
            Some(guest) => self.networks.run_in(guest.netns.as_deref(), || new_socket(kind)),
            None => Err(io::ErrorKind::NotFound.into()),
        };
        let (refusal, descriptors) = match result {
            Ok(socket) => (None, vec![socket]),
            Err(error) => (Some(error.to_string()), Vec::new()),
        };
        let sent = self.send(ToShared::Socket { number, refusal }, descriptors);
        log_failure(sent);
    }

    /// Handles the end of the process; returns the exits of all its guests.
    pub(super) fn finish(mut self, status: WaitStatus) -> Vec<GuestEvent> {
        let mut events = self.read();
        let oom_killed = self.group.oom_kills().is_ok_and(|kills| kills > self.oom_kills);
        let (code, _) = exit_code(status);
        let message = format!("the process that it shared with other pods of its namespace exited with {code}");
        let worker_exit = WorkerExit::new(code, ExitReason::Terminated, message);
        let numbers: Vec<u64> = self.guests.keys().copied().collect();
        let exits = numbers
            .into_iter()
            .filter_map(|guest| self.end_guest(guest, status, oom_killed, Some(worker_exit.clone())));
        events.extend(exits);
        // Ends the wait of connections that requested the usage.
        events.push(GuestEvent::Usage(Vec::new()));
        events
    }
}

/// Logs an error that has no other receiver.
fn log_failure(result: Result<(), ShimError>) {
    if let Err(error) = result {
        log_message(&error_chain(&error));
    }
}

fn new_socket(kind: SocketKind) -> io::Result<OwnedFd> {
    let (family, kind) = match kind {
        SocketKind::Tcp4 => (AddressFamily::Inet, SockType::Stream),
        SocketKind::Tcp6 => (AddressFamily::Inet6, SockType::Stream),
        SocketKind::Udp4 => (AddressFamily::Inet, SockType::Datagram),
        SocketKind::Udp6 => (AddressFamily::Inet6, SockType::Datagram),
    };
    Ok(socket(family, kind, SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK, None)?)
}

impl Shim<'_> {
    /// Handles the events of the shared worker.
    pub(super) fn handle_guest_events(&mut self, events: Vec<GuestEvent>) {
        for event in events {
            match event {
                GuestEvent::Messages(id, messages) => self.pass_on_messages(&id, messages),
                GuestEvent::Ended(id, exit) => self.notify_exit(id, exit, None),
                GuestEvent::LogLoss(reply) => self.reply_to_waiting(&WaitingFor::Watch, &reply),
                GuestEvent::Usage(containers) => self.reply_to_waiting(&WaitingFor::Usage, &Reply::Used { containers }),
            }
        }
    }
}

/// Returns the reply if a message could not be sent to the shared worker.
pub(super) fn failure_reply(sent: Result<(), ShimError>) -> Option<Reply> {
    let error = sent.err()?;
    Some(Reply::Failed { reason: FailureReason::Invalid, message: error_chain(&error) })
}
