//! Stopping a child and its descendants.
//!
//! A process group for each child would be simpler, but Ctrl-C would no longer reach the tests.

use std::process::{Child, Command};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use super::POLL_INTERVAL;
use crate::process;

/// Time after a signal in which clusters and scripts can remove their pods, mounts and files.
const GRACE_PERIOD: Duration = Duration::from_secs(30);
/// Position of the start time in `/proc/PID/stat`, among the fields after the command's name.
const START_TIME_FIELD: usize = 19;

/// A process that has not exited.
pub(super) struct Process {
    id: u32,
    parent: u32,
    /// Distinguishes it from a later process with the same ID.
    start_time: u64,
}

impl Process {
    /// Returns the process with this ID, unless it has exited.
    pub(super) fn find(id: u32) -> Option<Self> {
        let stat = fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
        let fields: Vec<&str> = stat.rsplit_once(") ")?.1.split(' ').collect();
        let [state, parent, ..] = fields[..] else { return None };
        let start_time = fields.get(START_TIME_FIELD)?.parse().ok()?;
        (state != "Z").then_some(Self { id, parent: parent.parse().ok()?, start_time })
    }

    fn is_running(&self) -> bool {
        Self::find(self.id).is_some_and(|current| current.start_time == self.start_time)
    }
}

/// Terminates a child and its descendants, and kills those that outlast the grace period.
pub(super) fn stop(child: &mut Child) -> io::Result<()> {
    let tree = tree(child.id())?;
    for signal in ["-TERM", "-KILL"] {
        let ids = tree.iter().filter(|process| process.is_running()).map(|process| process.id.to_string());
        // It fails if processes have exited already.
        process::succeeds(Command::new("sh").args(["-c", r#"kill "$@""#, "sh", signal]).args(ids));

        let sent = Instant::now();
        while tree.iter().any(Process::is_running) && sent.elapsed() < GRACE_PERIOD {
            thread::sleep(POLL_INTERVAL);
        }
    }

    // A process that is stuck in the kernel would block `wait`.
    child.try_wait().map(drop)
}

/// Returns a process and its descendants.
fn tree(root: u32) -> io::Result<Vec<Process>> {
    let ids = fs::read_dir("/proc")?.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    let (mut pending, mut others): (Vec<_>, Vec<_>) =
        ids.filter_map(Process::find).partition(|process| process.id == root);

    let mut tree = Vec::new();
    while let Some(process) = pending.pop() {
        pending.extend(others.extract_if(.., |other| other.parent == process.id));
        tree.push(process);
    }
    Ok(tree)
}
