//! Runs a test program or script, counts its tests, and stops it if it hangs.

mod lines;
mod process_tree;
mod progress;

use std::io::Write;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context;

use super::tally::Tally;
use super::time_limit;
use crate::process;
use lines::Lines;
use progress::Progress;

/// Time between two checks whether a process has exited.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum number of unfinished tests that are named. If all threads hang, the later tests have not even started.
const NAMES_MAX: usize = 16;

/// Runs a program until it exits, or has finished no test for the time `limit`. Its output goes to `log`.
pub(super) fn run(label: &str, command: &mut Command, limit: Duration, log: &mut dyn Write) -> anyhow::Result<Tally> {
    writeln!(log, "\nRunning {label}")?;
    let lines = Lines::open()?;
    command.stdin(Stdio::null()).stdout(lines.writer()?).stderr(lines.writer()?);
    let mut child = command.spawn().with_context(|| format!("cannot start {label}"))?;

    let (mut tally, mut progress) = (Tally::default(), Progress::default());
    let mut last_progress = Instant::now();
    let mut status = None;
    while status.is_none() && last_progress.elapsed() < limit {
        if let Some(line) = lines.next_within(POLL_INTERVAL) {
            writeln!(log, "{line}")?;
            tally.read(&line);
            if progress.read(&line) {
                last_progress = Instant::now();
            }
        }
        status = child.try_wait().with_context(|| format!("cannot wait for {label}"))?;
    }

    if status.is_none() {
        process_tree::stop(&mut child).with_context(|| format!("cannot stop {label}"))?;
    }
    for line in lines.finish() {
        writeln!(log, "{line}")?;
        tally.read(&line);
        progress.read(&line);
    }

    let problem = match status {
        Some(status) if status.success() || tally.failed > 0 => return Ok(tally),
        Some(status) => format!("{label} ended with {status}"),
        None => {
            let list = || process::output(command.arg("--list").stdout(Stdio::piped()).stderr(Stdio::null()));
            describe_timeout(label, limit, &progress.unfinished(list))
        }
    };
    writeln!(log, "error: {problem}")?;
    tally.add_error(problem);
    Ok(tally)
}

fn describe_timeout(label: &str, limit: Duration, unfinished: &[String]) -> String {
    let timeout = format!("{label} timed out after {} seconds ({})", limit.as_secs(), time_limit::VARIABLE);
    match &unfinished[..unfinished.len().min(NAMES_MAX)] {
        [] => timeout,
        names => format!("{timeout}; unfinished: {}", names.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::process_tree::Process;
    use super::*;

    /// Limit for stand-ins that hang: long enough for a busy machine to start a shell.
    const SHORT: Duration = Duration::from_secs(5);

    fn run_stand_in(script: &str, limit: Duration) -> (Tally, String) {
        let mut log = Vec::new();
        let tally = run("stand-in", Command::new("sh").args(["-c", script, "sh"]), limit, &mut log).unwrap();
        (tally, String::from_utf8(log).unwrap())
    }

    #[test]
    fn a_program_that_fails_without_counts_is_one_failure() {
        assert_eq!(run_stand_in("true", time_limit::GATE).0, Tally::default());

        let (tally, _) = run_stand_in("false", time_limit::GATE);
        assert_eq!(tally.failed, 1);
        assert_eq!(tally.errors, ["stand-in ended with exit status: 1"]);
    }

    #[test]
    fn a_test_that_hangs_is_named_and_its_processes_are_stopped() {
        let (tally, log) = run_stand_in("(sleep 600 & echo $!; printf 'test stuck ... '; wait) & wait", SHORT);

        assert_eq!(tally.errors, ["stand-in timed out after 5 seconds (TEST_TIMEOUT_SECONDS); unfinished: stuck"]);
        let grandchild = log.lines().find_map(|line| line.parse().ok()).unwrap();
        assert!(Process::find(grandchild).is_none());
    }

    #[test]
    fn a_parallel_test_that_keeps_printing_is_found_in_the_list() {
        let script = r#"[ "$1" = --list ] && exec printf 'stuck: test\nquick: test\n'
            printf 'running 2 tests\ntest quick ... ok\n'
            while echo waiting; do sleep 1; done"#;
        let (tally, log) = run_stand_in(script, SHORT);
        assert!(tally.errors[0].ends_with("unfinished: stuck"), "{log}");
    }

    #[test]
    fn a_descendant_that_holds_the_pipe_does_not_block() {
        let script = "while echo waiting; do sleep 1; done & echo 'test result: ok. 2 passed; 0 failed'";
        assert_eq!(run_stand_in(script, time_limit::GATE).0, Tally { passed: 2, ..Tally::default() });
    }
}
