//! Number of passed, failed and ignored tests, from the output of test programs.

use std::fmt;

use super::failures::Failures;

/// Sums over all test programs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    pub(crate) passed: u64,
    pub(crate) failed: u64,
    pub(crate) ignored: u64,
    pub(super) failures: Failures,
    /// Failures that no test has reported, such as crashes and timeouts.
    pub(super) errors: Vec<String>,
}

impl Tally {
    /// Adds the counts of a line of output. Only the last line of each test program has some:
    /// `test result: ok. 3 passed; 0 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.01s`.
    pub(crate) fn read(&mut self, line: &str) {
        self.failures.read(line);

        let Some((_, counts)) = line.strip_prefix("test result: ").and_then(|rest| rest.split_once(". ")) else {
            return;
        };
        for count in counts.split(';') {
            let mut words = count.split_whitespace();
            let (Some(Ok(number)), Some(outcome)) = (words.next().map(str::parse::<u64>), words.next()) else {
                continue;
            };
            match outcome {
                "passed" => self.passed += number,
                "failed" => self.failed += number,
                "ignored" => self.ignored += number,
                _ => {}
            }
        }
    }

    /// Counts a failure that no test has reported.
    pub(super) fn add_error(&mut self, error: String) {
        self.failed += 1;
        self.errors.push(error);
    }

    /// Fails unless at least one test ran, and all passed.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        self.check_no_failure()?;
        anyhow::ensure!(self.passed > 0, "no test ran");
        Ok(())
    }

    /// Fails if a test failed or was ignored.
    pub(super) fn check_no_failure(&self) -> anyhow::Result<()> {
        let Self { passed, failed, ignored, errors, .. } = self;
        anyhow::ensure!(errors.is_empty(), "{}", errors.join("; "));
        anyhow::ensure!(failed + ignored == 0, "{passed} passed, {failed} failed, {ignored} ignored");
        Ok(())
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.failures)?;
        self.errors.iter().try_for_each(|error| writeln!(f, "error: {error}"))?;
        if self.ignored > 0 {
            writeln!(f, "{} ignored tests, which count as failures: enable or remove them", self.ignored)?;
        }
        writeln!(f, "{} passed, {} failed", self.passed, self.failed)
    }
}

impl std::ops::AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.ignored += other.ignored;
        self.failures.append(other.failures);
        self.errors.extend(other.errors);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_fails_without_tests_or_with_failed_or_ignored_ones() {
        let passes = |(passed, failed, ignored)| Tally { passed, failed, ignored, ..Tally::default() }.check().is_ok();
        assert_eq!([(1, 0, 0), (0, 0, 0), (1, 1, 0), (1, 0, 1)].map(passes), [true, false, false, false]);
    }

    #[test]
    fn only_the_last_lines_of_test_programs_are_summed() {
        let mut tally = Tally::default();
        for line in [
            "running 3 tests",
            "test a::says_test_result ... ok",
            "test result: ok. 3 passed; 0 failed; 1 ignored; 0 measured; 2 filtered out; finished in 0.01s",
            "test result: FAILED. 10 passed; 2 failed; 0 ignored; 0 measured; 0 filtered out; finished in 1.20s",
        ] {
            tally.read(line);
        }
        assert_eq!(tally, Tally { passed: 13, failed: 2, ignored: 1, ..Tally::default() });
    }
}
