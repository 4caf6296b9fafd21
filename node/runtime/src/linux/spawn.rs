//! Starts child processes: clone, a channel for reports of the child, and the wait until it runs its command.

use std::convert::Infallible;
use std::fs;
use std::io::{IoSlice, IoSliceMut};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sched::{CloneFlags, setns};
use nix::sys::prctl;
use nix::sys::signal::{Signal, kill};
use nix::sys::socket::{
    AddressFamily, ControlMessage, ControlMessageOwned, MsgFlags, SockFlag, SockType, recvmsg, sendmsg, socketpair,
};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;
use runtime_contract::LinuxUser;
use serde::{Deserialize, Serialize};

use super::process::io_failed;
use super::sys;
use super::{LaunchError, LaunchedProcess};
use crate::cgroup::Cgroup;
use crate::process_stat::ProcessStat;
use crate::sys::{CloneResult, clone, thread_count};

/// Timeout for the child to reach its command. It only mounts, which takes milliseconds, but a dead network volume must
/// not block the shim forever.
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);
/// Largest report: an error that contains a path.
const REPORT_MAX: usize = 16 << 10;
/// Exit code of a child that could not execute its command, as in shells. Nobody sees it: the caller reaps the child.
const NOT_STARTED: i32 = 127;

/// Message of a child to the caller before it executes its command.
#[derive(Debug, Serialize, Deserialize)]
enum ChildReport {
    /// The master of its terminal, which is sent with the message.
    Console,
    /// Something failed that is not essential.
    Warning(String),
    /// The user of the process.
    User(LinuxUser),
    /// It stays as the init process, and a child of it executes the command.
    Init,
    /// It cannot execute its command.
    Failed(LaunchError),
}

/// The child's end of the channel. It closes at `execve`, so no further message means success.
#[derive(Debug)]
pub(super) struct Channel(OwnedFd);

impl Channel {
    pub(super) fn warn(&self, message: String) {
        // A lost warning is no reason to fail.
        self.send(&ChildReport::Warning(message), None).ok();
    }

    pub(super) fn send_user(&self, user: LinuxUser) -> Result<(), LaunchError> {
        self.send(&ChildReport::User(user), None).map_err(LaunchError::system("report the process' user"))
    }

    pub(super) fn send_init(&self) -> Result<(), LaunchError> {
        self.send(&ChildReport::Init, None).map_err(LaunchError::system("report the init process"))
    }

    pub(super) fn send_console(&self, master: &OwnedFd) -> Result<(), LaunchError> {
        self.send(&ChildReport::Console, Some(master)).map_err(LaunchError::system("send the terminal"))
    }

    fn send(&self, report: &ChildReport, fd: Option<&OwnedFd>) -> Result<(), Errno> {
        let bytes = serde_json::to_vec(report).map_err(|_| Errno::EBADMSG)?;
        let fds: Vec<_> = fd.iter().map(|fd| fd.as_raw_fd()).collect();
        let rights = [ControlMessage::ScmRights(&fds)];
        let rights = if fds.is_empty() { &[][..] } else { &rights[..] };
        sendmsg::<()>(self.0.as_raw_fd(), &[IoSlice::new(&bytes)], rights, MsgFlags::MSG_NOSIGNAL, None).map(drop)
    }
}

/// Runs `child` in a new process with new namespaces, in the cgroup, and in the process namespace `join` if given.
/// Returns once the child has executed its command.
pub(super) fn spawn(
    namespaces: CloneFlags,
    group: &Cgroup,
    join: Option<&OwnedFd>,
    child: impl FnOnce(&Channel) -> Result<Infallible, LaunchError>,
) -> Result<LaunchedProcess, LaunchError> {
    check_single_threaded()?;
    // The child inherits this, so that no process of the container can ever trace it or open its program
    // (CVE-2019-5736). The container's program is dumpable again after its execve.
    prctl::set_dumpable(false).map_err(LaunchError::system("make the process non-dumpable"))?;
    let (parent_end, child_end) = socketpair(AddressFamily::Unix, SockType::SeqPacket, None, SockFlag::SOCK_CLOEXEC)
        .map_err(LaunchError::system("create a channel to the child"))?;
    match clone_into(namespaces, group, join)? {
        CloneResult::Child => {
            drop(parent_end);
            let channel = Channel(child_end);
            let child = || group.join_v1_trees().map_err(LaunchError::from).and_then(|()| child(&channel));
            // A panic must not unwind into the caller's code, which would continue in the child.
            let outcome = catch_unwind(AssertUnwindSafe(child));
            if let Ok(Err(error)) = outcome {
                // If this fails too, the caller sees that the channel is closed and the child has ended.
                channel.send(&ChildReport::Failed(error), None).ok();
            }
            sys::exit_now(NOT_STARTED)
        }
        CloneResult::Parent { pid, pidfd } => {
            drop(child_end);
            let result = collect_reports(
                &parent_end,
                LaunchedProcess { pid, pidfd, console: None, user: None, warnings: Vec::new() },
            );
            if result.is_err() {
                kill_and_reap(pid);
            }
            result
        }
    }
}

fn check_single_threaded() -> Result<(), LaunchError> {
    match thread_count().map_err(io_failed("count threads"))? {
        1 => Ok(()),
        threads => Err(LaunchError::Threads(threads)),
    }
}

/// Clones this process. Joining a process namespace affects only later children, and is undone afterwards for the
/// caller's other children.
fn clone_into(namespaces: CloneFlags, group: &Cgroup, join: Option<&OwnedFd>) -> Result<CloneResult, LaunchError> {
    let group = group.open_clone_target()?;
    let group = group.as_ref().map(AsFd::as_fd);
    let Some(target) = join else {
        return clone(namespaces.bits(), group).map_err(LaunchError::system("clone a process"));
    };
    if registry_client::overlay::is_in_user_namespace() {
        return clone_through_helper(namespaces, group, target).map_err(LaunchError::system("clone a process"));
    }

    let own_namespace = fs::File::open("/proc/self/ns/pid").map_err(io_failed("open the shim's process namespace"))?;
    setns(target, CloneFlags::CLONE_NEWPID).map_err(LaunchError::system("join the container's process namespace"))?;
    let result = clone(namespaces.bits(), group);
    if matches!(result, Ok(CloneResult::Child)) {
        return result.map_err(LaunchError::system("clone a process"));
    }
    setns(&own_namespace, CloneFlags::CLONE_NEWPID)
        .map_err(LaunchError::system("return to the shim's process namespace"))?;
    result.map_err(LaunchError::system("clone a process"))
}

/// Clones this process into another process namespace without joining it, because root of a user namespace could not return
/// to the host's. A helper joins it instead, and clones a sibling.
fn clone_through_helper(
    namespaces: CloneFlags,
    group: Option<BorrowedFd<'_>>,
    target: &OwnedFd,
) -> Result<CloneResult, Errno> {
    let (reader, writer) = nix::unistd::pipe2(nix::fcntl::OFlag::O_CLOEXEC)?;
    let CloneResult::Parent { pid: helper, .. } = clone(0, None)? else {
        let joined = setns(target, CloneFlags::CLONE_NEWPID);
        let result = match joined.and_then(|()| clone((namespaces | CloneFlags::CLONE_PARENT).bits(), group)) {
            Ok(CloneResult::Child) => return Ok(CloneResult::Child),
            Ok(CloneResult::Parent { pid, .. }) => pid,
            Err(errno) => -(errno as i32),
        };
        // If this fails, the caller reads nothing.
        nix::unistd::write(&writer, &result.to_ne_bytes()).ok();
        sys::exit_now(0)
    };

    drop(writer);
    while waitpid(Pid::from_raw(helper), None) == Err(Errno::EINTR) {}
    let mut result = [0; 4];
    match nix::unistd::read(&reader, &mut result).map(|_| i32::from_ne_bytes(result))? {
        // The new process is a child of this one, so its ID cannot have been reused.
        pid @ 1.. => Ok(CloneResult::Parent { pid, pidfd: sys::pidfd_open(pid)? }),
        0 => Err(Errno::ECHILD),
        error => Err(Errno::from_raw(-error)),
    }
}

/// Receives reports until the channel is closed.
fn collect_reports(channel: &OwnedFd, mut launched: LaunchedProcess) -> Result<LaunchedProcess, LaunchError> {
    let deadline = Instant::now() + REPORT_TIMEOUT;
    let mut is_init = false;
    while let Some((report, fd)) = receive(channel, deadline)? {
        match report {
            ChildReport::Console => launched.console = fd,
            ChildReport::Warning(message) => launched.warnings.push(message),
            ChildReport::User(user) => launched.user = Some(user),
            ChildReport::Init => is_init = true,
            ChildReport::Failed(error) => return Err(error),
        }
    }
    // The channel is closed at execve, and also if the child was killed before. In that case it can be waited for, but
    // only an error makes the caller reap it here.
    let mut polled = [PollFd::new(launched.pidfd.as_fd(), PollFlags::POLLIN)];
    let ended = poll(&mut polled, PollTimeout::ZERO).map_err(LaunchError::system("poll the child"))?;
    if ended > 0 && !is_init && !has_executed(launched.pid) { Err(LaunchError::Lost) } else { Ok(launched) }
}

/// Whether an ended child had executed its command. The kernel's flag marks a process that has not called execve since
/// its fork.
fn has_executed(pid: i32) -> bool {
    const PF_FORKNOEXEC: u64 = 0x40;
    ProcessStat::of(pid).is_none_or(|stat| stat.flags & PF_FORKNOEXEC == 0)
}

fn receive(channel: &OwnedFd, deadline: Instant) -> Result<Option<(ChildReport, Option<OwnedFd>)>, LaunchError> {
    wait_readable(channel, deadline)?;
    let mut bytes = vec![0; REPORT_MAX];
    let mut space = nix::cmsg_space!([i32; 1]);
    let mut parts = [IoSliceMut::new(&mut bytes)];
    let message = recvmsg::<()>(channel.as_raw_fd(), &mut parts, Some(&mut space), MsgFlags::MSG_CMSG_CLOEXEC)
        .map_err(LaunchError::system("receive a report of the child"))?;
    let length = message.bytes;
    let mut fd = None;
    for control_message in message.cmsgs().map_err(LaunchError::system("receive a report of the child"))? {
        if let ControlMessageOwned::ScmRights(fds) = control_message {
            fd = fds.first().copied().map(sys::own_received_fd);
        }
    }
    if length == 0 {
        return Ok(None);
    }
    let report = serde_json::from_slice(&bytes[..length])
        .map_err(|_| LaunchError::system("parse a report of the child")(Errno::EBADMSG))?;
    Ok(Some((report, fd)))
}

fn wait_readable(channel: &OwnedFd, deadline: Instant) -> Result<(), LaunchError> {
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        let timeout = PollTimeout::try_from(left).unwrap_or(PollTimeout::MAX);
        let mut polled = [PollFd::new(channel.as_fd(), PollFlags::POLLIN)];
        match poll(&mut polled, timeout) {
            Ok(0) => return Err(LaunchError::Timeout(REPORT_TIMEOUT.as_secs())),
            Ok(_) => return Ok(()),
            Err(Errno::EINTR) => {}
            Err(errno) => return Err(LaunchError::system("wait for the child")(errno)),
        }
    }
}

/// Kills and reaps a child that did not start, so that the caller does not have to.
fn kill_and_reap(pid: i32) {
    let pid = Pid::from_raw(pid);
    kill(pid, Signal::SIGKILL).ok();
    while waitpid(pid, Some(WaitPidFlag::empty())) == Err(Errno::EINTR) {}
}
