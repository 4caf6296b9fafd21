//! Freezes the processes of a container, and resumes them.

use std::time::Duration;
use std::{fs, io};

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use runtime_contract::{ContainerId, ContainerState, Result, Runtime};

use super::{LocalRuntime, system_error};
use crate::cgroup::Cgroup;

/// Interval and maximum number of the checks whether a process has stopped: two seconds.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const POLLS_MAX: usize = 1000;

pub(super) async fn set_paused(runtime: &LocalRuntime, id: &ContainerId, is_paused: bool) -> Result<()> {
    if !nix::unistd::geteuid().is_root() {
        // Without root there are no cgroups, but each container is a single Wasm worker.
        let Some(ContainerState::Running { pid, .. }) = runtime.container_state(id) else { return Ok(()) };
        let stopped = set_stopped(pid, is_paused).await;
        return stopped.map_err(|cause| system_error(format!("stop or resume process {pid}"), cause));
    }

    let change = move |group: &Cgroup| match is_paused {
        // Otherwise some processes would stay frozen in a container that is not paused.
        true => group.freeze().or_else(|error| group.thaw().and(Err(error))),
        false => group.thaw(),
    };
    runtime.with_cgroup(id, "freeze or resume the container", change).await
}

async fn set_stopped(pid: u32, is_stopped: bool) -> io::Result<()> {
    // Signalling 0 would reach the whole process group.
    let process = i32::try_from(pid).ok().filter(|pid| *pid > 0).map(Pid::from_raw).ok_or(Errno::EINVAL)?;
    kill(process, if is_stopped { Signal::SIGSTOP } else { Signal::SIGCONT })?;

    for _ in 0..POLLS_MAX {
        if !is_stopped || has_stopped(pid)? {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    kill(process, Signal::SIGCONT)?;
    Err(io::ErrorKind::TimedOut.into())
}

/// Whether all threads of a process are stopped. Each first finishes the write that it has begun.
fn has_stopped(pid: u32) -> io::Result<bool> {
    for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
        // A thread that has exited has no file any more.
        let status = fs::read_to_string(thread?.path().join("stat")).unwrap_or_default();
        if status.rsplit_once(") ").is_some_and(|(_, fields)| !fields.starts_with(['T', 't', 'Z', 'X'])) {
            return Ok(false);
        }
    }
    Ok(true)
}
