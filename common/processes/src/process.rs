//! A process of an earlier or parallel run that was asked to stop.

use std::time::{Duration, Instant};

use anyhow::Context;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

/// Time within which a process must exit after it was asked to; then it is killed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(20);
/// Interval at which the process is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// File with an id that the kernel chooses at each boot (random(4)).
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Returns the id of this boot. A [`Process`] that was recorded in another one is gone, whatever its start time.
pub fn boot_id() -> Option<String> {
    std::fs::read_to_string(BOOT_ID).ok().map(|id| id.trim().to_owned())
}

/// A process that was asked to stop. Its start time distinguishes it from a later one with the same id.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    pid: i32,
    started: String,
}

impl Process {
    /// Returns the running process with this id.
    pub fn of(pid: i32) -> Option<Self> {
        /// Index of the start time in `/proc/PID/stat`, counted after the parenthesis of the name (proc(5), field 22).
        const START: usize = 19;
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let mut fields = stat.rsplit_once(") ")?.1.split(' ');
        let is_zombie = fields.clone().next() == Some("Z");
        let started = fields.nth(START)?.to_owned();
        (!is_zombie).then_some(Self { pid, started })
    }

    /// Process id.
    pub fn id(&self) -> i32 {
        self.pid
    }

    /// Whether this very process still runs.
    pub fn is_running(&self) -> bool {
        Self::of(self.pid).as_ref() == Some(self)
    }

    /// Kills processes, and waits until they have exited.
    pub fn kill_all<'a>(processes: impl IntoIterator<Item = &'a Self>) -> anyhow::Result<()> {
        let running: Vec<&Self> = processes.into_iter().filter(|process| process.is_running()).collect();
        for process in &running {
            // It may just have exited. Otherwise the wait fails.
            kill(Pid::from_raw(process.pid), Signal::SIGKILL).unwrap_or_default();
        }
        running.into_iter().try_for_each(Self::wait)
    }

    /// Waits until the process has exited, and kills it if it takes too long.
    pub fn wait(&self) -> anyhow::Result<()> {
        let waiting_since = Instant::now();
        let mut killed = false;
        while self.is_running() {
            if waiting_since.elapsed() > EXIT_TIMEOUT && !killed {
                kill(Pid::from_raw(self.pid), Signal::SIGKILL).context("cannot kill a process that does not exit")?;
                killed = true;
            }
            anyhow::ensure!(waiting_since.elapsed() < EXIT_TIMEOUT * 2, "process {} does not exit", self.pid);
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_differs_from_a_later_one_with_the_same_id() {
        let me = Process::of(i32::try_from(std::process::id()).unwrap()).unwrap();
        assert_eq!(Process::of(me.pid), Some(Process { pid: me.pid, started: me.started.clone() }));
        assert_ne!(Process::of(me.pid), Some(Process { pid: me.pid, started: "0".into() }));
    }
}
