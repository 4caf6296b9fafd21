//! Running commands of clients, which are ended when their client disconnects.

use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use runtime_contract::ContainerId;
use std_ext::{CollectBTree, error_chain};

use super::server::Shim;
use super::stderr_log::log_message;
use crate::cgroup::Cgroup;
use crate::process_stat::ProcessStat;

/// Time between SIGHUP and SIGKILL: an editor can save its text, and a shell its history.
const HANGUP_GRACE: Duration = Duration::from_secs(1);
/// Most passes over a killed process family, to find children that were forked meanwhile. A process with a pending
/// fatal signal cannot fork.
const KILL_ROUNDS: usize = 100;

/// A running command of a client.
#[derive(Debug)]
pub(super) struct ExecSession {
    container: ContainerId,
    /// Set when the client has disconnected: the time at which remaining processes are killed.
    kill_at: Option<Instant>,
    /// Whether it continues without its client.
    is_detached: bool,
}

impl ExecSession {
    pub(super) fn new(container: ContainerId, is_detached: bool) -> Self {
        Self { container, kill_at: None, is_detached }
    }

    /// Returns the time at which the session has to be killed.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.kill_at
    }
}

impl Shim<'_> {
    /// Sends SIGHUP to a command whose client has disconnected.
    pub(super) fn hang_up(&mut self, leader: Pid) {
        let Some(session) = self.sessions.get_mut(&leader).filter(|session| !session.is_detached) else { return };
        session.kill_at = Some(Instant::now() + HANGUP_GRACE);
        if let Some(container) = self.containers.get(&session.container) {
            log_failure(signal(&container.group, leader, Signal::SIGHUP, &mut BTreeSet::new()));
        }
    }

    /// Handles the end of a command. Its remaining children continue, unless its client had disconnected before.
    pub(super) fn session_ended(&mut self, leader: Pid) {
        // Process ids are assigned in turn, so this one is not reused within the grace period.
        if self.sessions.get(&leader).is_some_and(|session| session.kill_at.is_none()) {
            self.sessions.remove(&leader);
        }
    }

    /// Kills the remaining processes of sessions whose grace period is over.
    pub(super) fn kill_abandoned(&mut self, now: Instant) {
        let is_due = |session: &ExecSession| session.kill_at.is_some_and(|due| due <= now);
        for (leader, session) in self.sessions.extract_if(.., |_, session| is_due(session)) {
            let Some(container) = self.containers.get(&session.container) else { continue };
            let mut killed = BTreeSet::new();
            let kill_pass = |_: &usize| match signal(&container.group, leader, Signal::SIGKILL, &mut killed) {
                Ok(more) => more,
                failed @ Err(_) => {
                    log_failure(failed);
                    false
                }
            };
            if (0..KILL_ROUNDS).take_while(kill_pass).count() == KILL_ROUNDS {
                log_message(&format!("container {}: cannot kill a command that forks too fast", session.container.0));
            }
        }
    }
}

fn log_failure(result: io::Result<bool>) {
    if let Err(error) = result {
        log_message(&format!("cannot kill a command without a client: {}", error_chain(&error)));
    }
}

/// Sends a signal to the process family of a command, except to those in `signalled`; returns whether there were
/// others.
fn signal(group: &Cgroup, leader: Pid, signal: Signal, signalled: &mut BTreeSet<i32>) -> io::Result<bool> {
    let pids =
        if group.is_usable() { group.procs().map_err(io::Error::other)? } else { crate::processes::all().collect() };
    let processes: Vec<(i32, ProcessStat)> =
        pids.into_iter().filter_map(|pid| Some((pid, ProcessStat::of(pid)?))).collect();
    let mut others = false;
    for pid in process_family(leader.as_raw(), &processes) {
        if signalled.insert(pid) {
            others = true;
            // An error means that the process has ended.
            kill(Pid::from_raw(pid), signal).unwrap_or_default();
        }
    }
    Ok(others)
}

/// Returns the processes of the leader's session and all their descendants.
fn process_family(leader: i32, processes: &[(i32, ProcessStat)]) -> BTreeSet<i32> {
    let of_session = processes.iter().filter(|(pid, stat)| *pid == leader || stat.session == leader);
    let mut family: BTreeSet<i32> = of_session.map(|(pid, _)| *pid).collect_btree();
    loop {
        let children = processes.iter().filter(|(pid, stat)| family.contains(&stat.parent) && !family.contains(pid));
        let children: Vec<i32> = children.map(|(pid, _)| *pid).collect();
        if children.is_empty() {
            return family;
        }
        family.extend(children);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_family_is_a_session_and_its_descendants() {
        let process = |pid, parent, session| (pid, ProcessStat { parent, session, flags: 0 });
        let processes = [
            process(1, 0, 1),
            process(20, 9, 20),
            process(21, 20, 20),
            // Orphaned, in the same session.
            process(22, 1, 20),
            // In its own session, with a child.
            process(24, 25, 23),
            process(23, 21, 23),
            process(25, 23, 23),
            // Unrelated.
            process(30, 9, 30),
            process(31, 1, 1),
        ];
        assert_eq!(process_family(20, &processes), [20, 21, 22, 23, 24, 25].into());
        assert_eq!(process_family(40, &processes), BTreeSet::new());
    }
}
