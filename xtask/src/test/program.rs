//! A compiled test program, run as `cargo test` would run it.

use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::Context;

use super::selection::Selection;
use super::tally::Tally;

/// The executable of a test target.
#[derive(Debug)]
pub(super) struct TestProgram {
    /// Name of the target in `Cargo.toml`.
    pub(super) target: String,
    /// Whether it contains the unit tests of a library or binary.
    pub(super) is_unit: bool,
    pub(super) executable: PathBuf,
    /// Directory of its package.
    pub(super) package: PathBuf,
}

/// The moment at which the output of a program is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Output {
    /// Line by line.
    Streamed,
    /// In one piece when the program has finished, so that it does not mix with that of another.
    Buffered,
}

impl TestProgram {
    /// Its name in reports.
    pub(super) fn label(&self) -> String {
        format!("{} ({} tests)", self.target, if self.is_unit { "unit" } else { "integration" })
    }

    /// Runs the selected tests, `threads` at a time unless `RUST_TEST_THREADS` is set.
    pub(super) fn run(
        &self,
        selection: Selection<'_>,
        threads: usize,
        output: Output,
        log: &mut impl Write,
    ) -> anyhow::Result<Tally> {
        let label = self.label();
        let (reader, writer) = std::io::pipe()?;
        let mut command = Command::new(&self.executable);
        command.args(selection.arguments()).current_dir(&self.package).env("CARGO_MANIFEST_DIR", &self.package);
        if std::env::var_os("RUST_TEST_THREADS").is_none() {
            command.env("RUST_TEST_THREADS", threads.to_string());
        }
        command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer);
        let mut child = command.spawn().with_context(|| format!("cannot start {label}"))?;
        // The command holds the pipe open, so its end would never be read.
        drop(command);

        let mut tally = Tally::default();
        let mut unprinted = format!("\nRunning {label}\n").into_bytes();
        for line in BufReader::new(reader).split(b'\n') {
            let line = line.with_context(|| format!("cannot read the output of {label}"))?;
            tally.read(&String::from_utf8_lossy(&line));
            unprinted.extend(line.into_iter().chain([b'\n']));
            if output == Output::Streamed {
                log.write_all(&std::mem::take(&mut unprinted))?;
            }
        }

        // A program that crashes prints no counts.
        let status = child.wait().with_context(|| format!("cannot wait for {label}"))?;
        if !status.success() {
            writeln!(unprinted, "error: {label} ended with {status}")?;
            tally.failed = tally.failed.max(1);
        }
        log.write_all(&unprinted)?;
        Ok(tally)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_fails_without_counts_is_one_failure() {
        let run = |executable: &str| {
            let program = TestProgram {
                target: format!("stand-in `{executable}`"),
                is_unit: true,
                executable: executable.into(),
                package: "/".into(),
            };
            let mut log = Vec::new();
            let tally = program.run(Selection::Gate, 1, Output::Buffered, &mut log).unwrap();
            (tally, String::from_utf8(log).unwrap().contains("ended with exit status: 1"))
        };
        assert_eq!(run("true"), (Tally::default(), false));
        assert_eq!(run("false"), (Tally { failed: 1, ..Tally::default() }, true));
    }
}
