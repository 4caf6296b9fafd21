//! `cargo xtask test`: checks the format, lints, and runs the tests of the workspace. It ends with the time of each phase and
//! test program, the messages of failed tests, and a line with the numbers of passed and failed tests.

mod disk;
mod failures;
mod program;
mod runner;
mod selection;
mod tally;
mod time_limit;
mod timings;

use std::io::{self, Write};
use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::Context;

use crate::debug_build::{self, Scope};
use crate::workspace::Workspace;
use crate::{process, report, setup, upgrade};
pub(crate) use program::TestProgram;
pub(crate) use selection::Selection;
use tally::Tally;
use timings::Timings;

/// The test program that drives whole clusters, and takes longer than all others together.
pub(crate) const END_TO_END: &str = "e2e";

/// Runs the selected tests, and prints the summary.
pub(crate) fn run(workspace: &Workspace, selection: &Selection<'_>) -> anyhow::Result<Tally> {
    let limit = time_limit::from_environment(if selection.is_gate() { time_limit::GATE } else { time_limit::LONG })?;
    let timings = Timings::start();
    let outcome = prepare(workspace, selection, &timings).and_then(|programs| {
        let mut total = Tally::default();
        for filter in selection.filters() {
            total += timings.phase("run the tests", || run_programs(&programs, selection, &filter, limit, &timings))?;
        }
        Ok(total)
    });
    report(&timings.to_string());

    let tally = outcome?;
    write!(io::stdout(), "{tally}")?;
    Ok(tally)
}

/// Runs the selected tests, and fails unless all pass.
pub(crate) fn check(workspace: &Workspace, selection: &Selection<'_>) -> anyhow::Result<()> {
    run(workspace, selection)?.check()
}

/// Runs a test script, and fails unless it succeeds within the time limit. Returns the counts of the Rust tests that it ran.
pub(crate) fn run_script(label: &str, script: &mut Command) -> anyhow::Result<Tally> {
    let tally = runner::run(label, script, time_limit::from_environment(time_limit::LONG)?, &mut io::stdout())?;
    tally.check_no_failure()?;
    Ok(tally)
}

/// Sets the machine up, checks format and lints for the gate, and returns the compiled test programs.
fn prepare(workspace: &Workspace, selection: &Selection<'_>, timings: &Timings) -> anyhow::Result<Vec<TestProgram>> {
    let compile = || timings.phase("compile and lint", || debug_build::compile(workspace, selection.scope));
    if !matches!(selection.scope, Scope::Workspace | Scope::BINARY_TESTS) {
        // Most crates need no tools, so their tests should need neither root nor minutes of downloads.
        return Ok(compile()?.tests);
    }

    // Nothing runs beside this, because packages may replace the C compiler and its libraries.
    timings.phase("install packages", setup::packages_for_tests)?;
    if selection.is_gate() {
        let check = || process::run(process::cargo(&workspace.root).args(["fmt", "--all", "--check"]));
        timings.phase("check the format", check).context("some files are not formatted: cargo fmt --all")?;
    }

    let download = if selection.names.is_empty() { setup::tools_for_gate } else { setup::tools_for_tests };
    let (build, tools) =
        side_by_side(compile, || timings.phase("download tools (while compiling)", || download(workspace)));
    let build = tools.and(build)?;
    if selection.is_gate() {
        anyhow::ensure!(build.warnings == 0, "the gate allows no warnings, but the build above has {}", build.warnings);
    }
    // Only now, because the build and the tools may be on the same disk.
    disk::check()?;
    Ok(build.tests)
}

/// Runs the end-to-end tests, and beside them the other programs one after another. Either alone leaves CPUs idle.
fn run_programs(
    programs: &[TestProgram],
    selection: &Selection<'_>,
    filter: &str,
    limit: Duration,
    timings: &Timings,
) -> anyhow::Result<Tally> {
    let cores = thread::available_parallelism().context("cannot count the CPUs")?.get();
    let run_each = |programs: &[&TestProgram], threads: usize, is_streamed: bool| {
        let mut total = Tally::default();
        for program in programs {
            let (label, mut command) = (program.label(), program.command(threads));
            command.arg(filter).args(selection.options());
            command.envs(selection.old_binary.map(|binary| (upgrade::OLD_BINARY, binary)));

            let mut buffer = Vec::new();
            let log: &mut dyn Write = if is_streamed { &mut io::stdout() } else { &mut buffer };
            total += timings.program(&label, || runner::run(&label, &mut command, limit, log))?;
            io::stdout().write_all(&buffer)?;
        }
        anyhow::Ok(total)
    };

    let (end_to_end, others): (Vec<_>, Vec<_>) = programs.iter().partition(|program| program.target == END_TO_END);
    let (total, others) = side_by_side(
        // More tests than CPUs, because they often wait for clusters. Even more would only slow each other down.
        || run_each(&end_to_end, 2 * cores, true),
        // Only one side prints line by line, so that the output of two programs does not mix.
        || run_each(&others, cores, end_to_end.is_empty()),
    );

    let mut total = total?;
    total += others?;
    if total == Tally::default() {
        total.add_error(format!("no test matches `{filter}`"));
    }
    Ok(total)
}

/// Runs two functions at the same time, and returns when both have finished.
fn side_by_side<A, B: Send>(first: impl FnOnce() -> A, second: impl FnOnce() -> B + Send) -> (A, B) {
    thread::scope(|scope| {
        let second = scope.spawn(second);
        (first(), second.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}
