//! The progress of a test program, from its output.
//!
//! With one thread, a harness prints `test NAME ... ` before a test, and the outcome after it. With several threads, it prints
//! both afterwards, so only a comparison with the list of tests shows which are unfinished.

use std::collections::HashSet;

/// The words with which a harness reports the end of a test.
const OUTCOMES: [&str; 3] = ["ok", "FAILED", "ignored"];

/// The tests that a program has reported so far.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// Whether the output began like that of libtest, which has the option `--list`.
    can_list: Option<bool>,
    reported: HashSet<String>,
    /// The test whose name was printed without an outcome.
    running: Option<String>,
}

impl Progress {
    /// Reads a line of output, and returns whether a test has started or finished.
    pub(super) fn read(&mut self, line: &str) -> bool {
        if !line.is_empty() {
            self.can_list.get_or_insert(line.starts_with("running "));
        }

        let Some((name, rest)) = split_test(line) else {
            return is_outcome(line) && self.running.take().is_some();
        };
        self.running = (!is_outcome(rest)).then(|| name.to_owned());
        self.reported.insert(name.to_owned())
    }

    /// Returns the unfinished tests, in the order in which they start. `list` returns the program's output for `--list`.
    pub(super) fn unfinished(self, list: impl FnOnce() -> Option<String>) -> Vec<String> {
        if self.running.is_some() || self.can_list != Some(true) {
            return self.running.into_iter().collect();
        }

        let list = list().unwrap_or_default();
        let names = list.lines().filter_map(|line| line.strip_suffix(": test"));
        names.filter(|name| !self.reported.contains(*name)).map(str::to_owned).collect()
    }
}

/// Splits `test NAME ... REST` into the name and the rest.
fn split_test(line: &str) -> Option<(&str, &str)> {
    let (title, rest) = line.split_once("test ")?.1.split_once(" ... ")?;
    Some((title.split(' ').next()?, rest))
}

fn is_outcome(text: &str) -> bool {
    text.split([' ', ',']).next().is_some_and(|word| OUTCOMES.contains(&word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unfinished_tests_of_each_harness_are_found() {
        for (harness, output, expected) in [
            ("libtest", "\nrunning 3 tests\ntest c - should panic ... ok\ntest a ... FAILED", &["b"][..]),
            (
                "libtest, slow",
                "running 3 tests\ntest a has been running for over 60 seconds\ntest b ... ok",
                &["a", "c"],
            ),
            ("libtest, one thread", "running 3 tests\ntest a ... ignored, slow\ntest b ... ", &["b"]),
            ("libtest, uncaptured", "running 3 tests\ntest a ... log\nok\ntest b ... log\nlog", &["b"]),
            ("libtest-mimic", "running 3 tests\ntest b    ... ok\ntest c    ... ok", &["a"]),
            ("custom", "test a ... ok (0.10 s)\ntest b ... ", &["b"]),
            ("script", "starting a server\nrunning 1 test", &[]),
        ] {
            let mut progress = Progress::default();
            for line in output.lines() {
                progress.read(line);
            }
            assert_eq!(progress.unfinished(|| Some("a: test\nb: test\nc: test\n".into())), expected, "{harness}");
        }
    }

    #[test]
    fn only_the_start_and_the_end_of_a_test_are_progress() {
        let mut progress = Progress::default();
        let lines = ["test a ... log", "log", "ok", "ok", "test b ... ok"];
        assert_eq!(lines.map(|line| progress.read(line)), [true, false, true, false, true]);
    }
}
