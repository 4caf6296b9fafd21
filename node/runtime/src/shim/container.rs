//! A running container in its shim: process, streams, log, and exit.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::Instant;

use jiff::Timestamp;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::WaitStatus;
use nix::unistd::Pid;
use runtime_contract::logs::Stream;
use runtime_contract::{ContainerId, Exit, LinuxUser, runfile};
use std_ext::error_chain;
use wasm::{CallAnswer, ExitReason, WasmMetrics, WorkerExit};

use super::output::OutputFanout;
use super::stderr_log::log_message;
use crate::cgroup::Cgroup;
use crate::layout::PodDir;
use crate::protocol::{Reply, StartPlan};
use crate::wasm_worker::WorkerHandle;
use crate::{sys, termination};

/// Bytes per read of a stream: a quarter of a pipe. A shim keeps every page that it has ever touched.
const READ_SIZE: usize = 16 * 1024;

/// Returns the current time in nanoseconds since 1970.
pub(super) fn now_nanos() -> i64 {
    i64::try_from(Timestamp::now().as_nanosecond()).unwrap_or(i64::MAX)
}

/// Properties of a container that never change.
#[derive(Debug)]
pub(super) struct ContainerInfo {
    pub(super) id: ContainerId,
    pub(super) stop_signal: i32,
    pub(super) exit_file: PathBuf,
    accesses_file: PathBuf,
    pub(super) termination_file: PathBuf,
}

impl ContainerInfo {
    /// Returns the properties of a container in the pod with this run directory.
    pub(super) fn of(plan: &StartPlan, pod: &PodDir) -> ContainerInfo {
        ContainerInfo {
            id: plan.container.clone(),
            stop_signal: plan.stop_signal,
            exit_file: pod.exit_file(&plan.container),
            accesses_file: pod.accesses_file(&plan.container),
            termination_file: pod.termination_file(&plan.container),
        }
    }

    /// Finishes the outputs and writes the run file of the exit. `status` is the exit status of its process, or an
    /// equivalent one in a shared worker; `worker_exit` is the result that a Wasm worker has reported.
    pub(super) fn record_exit(
        self,
        started_at: i64,
        output: OutputFanout,
        status: WaitStatus,
        oom_killed: bool,
        worker_exit: Option<WorkerExit>,
    ) -> (ContainerId, Exit) {
        output.finish();
        let (code, signal) = exit_code(status);
        let mut exit = Exit {
            started_at,
            finished_at: now_nanos(),
            code,
            signal,
            oom_killed: oom_killed && code != 0,
            message: termination_message(&self.termination_file),
            reason: if code == 0 { "Completed" } else { "Error" }.to_owned(),
        };
        if let Some(worker_exit) = worker_exit {
            exit.code = worker_exit.code;
            exit.oom_killed |= worker_exit.reason == ExitReason::OutOfMemory;
            worker_exit.reason.as_str().clone_into(&mut exit.reason);
            if exit.message.is_empty() {
                exit.message = worker_exit.message;
            }
            if !worker_exit.accesses.is_empty()
                && let Err(error) = runfile::write(&self.accesses_file, &worker_exit.accesses)
            {
                log_message(&format!("container {}: cannot record its accesses: {}", self.id.0, error_chain(&error)));
            }
        }
        if exit.oom_killed {
            exit.reason = "OOMKilled".to_owned();
        }
        write_exit_file(&self.exit_file, &self.id, &exit);
        (self.id, exit)
    }
}

/// The shim's ends of a container's streams.
#[derive(Debug, Default)]
pub(super) struct ShimStreams {
    /// Kept open, so that the container's standard input stays open.
    pub(super) stdin: Option<OwnedFd>,
    /// Whether standard input is for one client only.
    pub(super) stdin_once: bool,
    /// Standard output (or the terminal) and error.
    pub(super) outputs: [Option<OwnedFd>; 2],
    /// Whether the container has a terminal.
    pub(super) is_terminal: bool,
}

/// Messages of a Wasm worker that connections wait for.
#[derive(Debug, Default)]
pub(super) struct WorkerMessages {
    /// The reply to the start request, if the container runs now.
    pub(super) started: Option<Reply>,
    /// Results of calls of its exports.
    pub(super) answers: Vec<(u64, CallAnswer)>,
    /// Its metrics.
    pub(super) metrics: Option<Box<WasmMetrics>>,
}

/// A running container.
#[derive(Debug)]
pub(super) struct Container {
    pub(super) info: ContainerInfo,
    pub(super) pid: Pid,
    /// Start time; 0 until a Wasm worker has linked its instance.
    pub(super) started_at: i64,
    /// User of its first process at its start; only of Linux containers.
    pub(super) user: Option<LinuxUser>,
    pub(super) group: Cgroup,
    pub(super) output: OutputFanout,
    pub(super) streams: ShimStreams,
    /// Connection to the Wasm worker.
    pub(super) worker: Option<WorkerHandle>,
    /// End of the grace period after the stop signal.
    pub(super) kill_at: Option<Instant>,
}

impl Container {
    fn output_fd(&self, stream: Stream) -> Option<BorrowedFd<'_>> {
        self.streams.outputs[stream.index()].as_ref().map(AsFd::as_fd)
    }

    /// Returns the descriptor of an output, unless a client blocks it.
    pub(super) fn readable_output(&self, stream: Stream) -> Option<BorrowedFd<'_>> {
        self.output_fd(stream).filter(|_| !self.output.is_blocked(stream))
    }

    /// Copies available output of a stream to the log and to clients; closes the stream at its end.
    pub(super) fn copy_output(&mut self, stream: Stream) {
        let slot = &mut self.streams.outputs[stream.index()];
        let Some(fd) = slot else { return };
        let mut buffer = vec![0; READ_SIZE];
        match nix::unistd::read(&*fd, &mut buffer) {
            Ok(length) if length > 0 => self.output.write(stream, &buffer[..length]),
            Err(nix::errno::Errno::EAGAIN | nix::errno::Errno::EINTR) => {}
            // A terminal without processes returns EIO instead of an end.
            Ok(_) | Err(_) => *slot = None,
        }
    }

    /// Returns the reply to the start request.
    pub(super) fn started_reply(&self) -> Reply {
        let pid = self.pid.as_raw().cast_unsigned();
        Reply::Started { pid, started_at: self.started_at, user: self.user.clone() }
    }

    /// Returns the reply to watchers.
    pub(super) fn running_reply(&self) -> Reply {
        Reply::Running {
            container: self.info.id.clone(),
            pid: self.pid.as_raw().cast_unsigned(),
            started_at: self.started_at,
            user: self.user.clone(),
            log_loss: self.output.loss_reason(),
        }
    }

    /// Reads the messages of the Wasm worker.
    pub(super) fn read_worker_messages(&mut self) -> WorkerMessages {
        let Some(worker) = &mut self.worker else { return WorkerMessages::default() };
        worker.read();
        let answers = worker.take_answers();
        let metrics = worker.take_metrics();
        let has_started = worker.is_ready() && self.started_at == 0;
        let started = has_started.then(|| {
            self.started_at = now_nanos();
            self.started_reply()
        });
        WorkerMessages { started, answers, metrics }
    }

    fn drain_outputs(&mut self) {
        for stream in Stream::ALL {
            while self.output_fd(stream).is_some_and(|fd| super::server::is_readable(fd)) {
                self.copy_output(stream);
            }
        }
    }

    /// Sends the stop signal.
    pub(super) fn stop(&mut self, kill_at: Instant) {
        let due = self.kill_at.map_or(kill_at, |earlier| earlier.min(kill_at));
        self.kill_at = Some(due);
        self.log_failure("send the stop signal", sys::send_signal(self.pid, self.info.stop_signal));
    }

    /// Kills every process of the container.
    pub(super) fn kill(&mut self) {
        self.kill_at = None;
        let killed = self.group.kill_all().map_err(io::Error::other);
        self.log_failure("kill the cgroup", killed);
        // Needed if the cgroup cannot be read: the first process takes its namespace with it.
        self.log_failure("kill the first process", kill(self.pid, Signal::SIGKILL).map_err(io::Error::from));
    }

    fn log_failure(&self, what: &str, result: io::Result<()>) {
        if let Err(error) = result {
            log_message(&format!("container {}: cannot {what}: {error}", self.info.id.0));
        }
    }

    /// Handles the end of the container's first process: reads the remaining output and writes the run file of the
    /// exit.
    pub(super) fn finish(mut self, status: WaitStatus) -> (ContainerId, Exit) {
        // Processes that are not in the container's own process namespace are still alive, and have to end with it.
        if self.group.procs().is_ok_and(|pids| !pids.is_empty()) {
            let killed = self.group.kill_all().map_err(io::Error::other);
            self.log_failure("kill the remaining processes in the cgroup", killed);
        }
        self.drain_outputs();
        let oom_killed = match self.group.oom_kills() {
            Ok(kills) => kills > 0,
            Err(error) => {
                log_message(&format!("container {}: {}", self.info.id.0, error_chain(&error)));
                false
            }
        };
        let worker_exit = self.worker.take().and_then(WorkerHandle::into_exit);
        self.info.record_exit(self.started_at, self.output, status, oom_killed, worker_exit)
    }
}

/// Writes the run file of a container's exit.
pub(super) fn write_exit_file(file: &Path, id: &ContainerId, exit: &Exit) {
    if let Err(error) = runfile::write(file, exit) {
        log_message(&format!(
            "container {}: cannot record its exit, which is only in memory: {}",
            id.0,
            error_chain(&error)
        ));
    }
}

/// Returns exit code and signal as Kubernetes shows them: 128 + n for a process that signal n ended.
pub(super) fn exit_code(status: WaitStatus) -> (i32, Option<i32>) {
    match status {
        WaitStatus::Exited(_, code) => (code, None),
        WaitStatus::Signaled(_, signal, _) => (128 + signal as i32, Some(signal as i32)),
        // `waitpid` does not return these without options for them.
        WaitStatus::Stopped(..)
        | WaitStatus::PtraceEvent(..)
        | WaitStatus::PtraceSyscall(_)
        | WaitStatus::Continued(_)
        | WaitStatus::StillAlive => (255, None),
    }
}

fn termination_message(file: &Path) -> String {
    termination::read_message(file).unwrap_or_else(|error| {
        log_message(&format!("cannot read termination message {}: {error}", file.display()));
        String::new()
    })
}
