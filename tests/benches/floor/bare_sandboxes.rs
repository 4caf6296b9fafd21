//! The running example `sandboxes`.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context;

use crate::common::example;

/// The running program. Dropping it removes its sandboxes.
pub(super) struct BareSandboxes {
    child: Child,
    replies: BufReader<ChildStdout>,
}

impl BareSandboxes {
    pub(super) fn new() -> anyhow::Result<Self> {
        let mut command = Command::new(example::build("bireme", "sandboxes")?);
        // With its own process group, Ctrl-C reaches only the benchmark, and the program still cleans up.
        command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().context("cannot start the example `sandboxes`")?;
        let replies = BufReader::new(child.stdout.take().context("the program has no standard output")?);
        Ok(Self { child, replies })
    }

    /// Starts a number of sandboxes at once, and returns the time until all run.
    pub(super) fn start(&mut self, count: usize) -> anyhow::Result<Duration> {
        let requests = self.child.stdin.as_mut().context("the program has no standard input")?;
        let (started, mut reply) = (Instant::now(), String::new());
        writeln!(requests, "{count}")?;
        self.replies.read_line(&mut reply)?;
        anyhow::ensure!(reply == "running\n", "the program printed {reply:?}");
        Ok(started.elapsed())
    }
}

impl Drop for BareSandboxes {
    fn drop(&mut self) {
        // This closes its standard input first.
        if let Err(error) = self.child.wait() {
            eprintln!("cannot wait for the removal of the sandboxes: {error}");
        }
    }
}
