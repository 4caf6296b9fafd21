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
    if !runtime.inner.groups.is_usable() {
        let processes = processes_without_cgroup(runtime, id);
        let mut result = set_stopped(&processes, is_paused).await;
        if is_paused {
            // A process may have forked before it got the signal.
            let processes = processes_without_cgroup(runtime, id);
            result = result.and(set_stopped(&processes, true).await);
            if result.is_err() {
                set_stopped(&processes, false).await.unwrap_or_default();
            }
        }
        return result.map_err(|cause| system_error("stop or resume the container's processes", cause));
    }

    let change = move |group: &Cgroup| match is_paused {
        // Otherwise some processes would stay frozen in a container that is not paused.
        true => group.freeze().or_else(|error| group.thaw().and(Err(error))),
        false => group.thaw(),
    };
    runtime.with_cgroup(id, "freeze or resume the container", change).await
}

/// Lists the processes of a container on a node that has no cgroups.
pub(super) fn processes_without_cgroup(runtime: &LocalRuntime, id: &ContainerId) -> Vec<i32> {
    let Some(ContainerState::Running { pid, .. }) = runtime.container_state(id) else { return Vec::new() };
    // Signalling 0 would reach the whole process group.
    i32::try_from(pid).ok().filter(|pid| *pid > 0).map(crate::processes::of_container).unwrap_or_default()
}

async fn set_stopped(processes: &[i32], is_stopped: bool) -> io::Result<()> {
    for pid in processes {
        match kill(Pid::from_raw(*pid), if is_stopped { Signal::SIGSTOP } else { Signal::SIGCONT }) {
            Ok(()) | Err(Errno::ESRCH) => {}
            Err(errno) => return Err(errno.into()),
        }
    }

    for _ in 0..POLLS_MAX {
        if !is_stopped || processes.iter().all(|pid| has_stopped(*pid)) {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(io::ErrorKind::TimedOut.into())
}

/// Whether all threads of a process are stopped. Each first finishes the write that it has begun.
fn has_stopped(pid: i32) -> bool {
    // A thread that has exited has no file any more.
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let mut statuses = threads.filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok());
    statuses.all(|status| status.rsplit_once(") ").is_none_or(|(_, fields)| fields.starts_with(['T', 't', 'Z', 'X'])))
}
