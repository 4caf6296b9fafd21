//! `cargo xtask test`: checks the format, lints, and runs the tests of the workspace. It ends with the time of each phase and
//! test program, the messages of failed tests, and a line with the numbers of passed and failed tests.

mod build;
mod failures;
mod program;
mod selection;
mod tally;
mod timings;

use std::io::Write;
use std::process::ExitCode;
use std::thread;

use anyhow::Context;

use crate::workspace::Workspace;
use crate::{process, report, setup};
use program::{Output, TestProgram};
pub(crate) use selection::Selection;
use tally::Tally;
use timings::Timings;

/// The test program that drives whole clusters, and takes longer than all others together.
const END_TO_END: &str = "e2e";

/// Runs the selected tests, and prints the summary.
pub(crate) fn run(workspace: &Workspace, selection: Selection<'_>) -> anyhow::Result<ExitCode> {
    let timings = Timings::start();
    let outcome = prepare(workspace, selection, &timings)
        .and_then(|programs| timings.phase("run the tests", || run_programs(&programs, selection, &timings)));
    report(&timings.to_string());

    let tally = outcome?;
    write!(std::io::stdout().lock(), "{}", tally.failures)?;
    if tally.ignored > 0 {
        report(&format!("{} ignored tests, which count as failures: enable or remove them", tally.ignored));
    }
    writeln!(std::io::stdout().lock(), "{} passed, {} failed", tally.passed, tally.failed)?;
    let success = tally.failed == 0 && tally.ignored == 0 && tally.passed > 0;
    Ok(if success { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Sets the machine up, checks format and lints unless tests are selected by name, and returns the compiled test programs.
fn prepare(workspace: &Workspace, selection: Selection<'_>, timings: &Timings) -> anyhow::Result<Vec<TestProgram>> {
    // Nothing runs beside this, because packages may replace the C compiler and its libraries.
    timings.phase("install packages", setup::packages_for_tests)?;

    if selection == Selection::Gate {
        timings
            .phase("check the format", || {
                process::run(process::cargo(&workspace.root).args(["fmt", "--all", "--check"]))
            })
            .context("some files are not formatted: cargo fmt --all")?;
    }

    let compile = || match selection {
        Selection::Named(_) => timings.phase("compile", || build::without_lints(workspace)),
        _ => timings.phase("compile and lint", || build::with_lints(workspace, selection)),
    };
    let download = || match selection {
        Selection::Gate => setup::tools_for_gate(workspace),
        _ => setup::tools_for_tests(workspace),
    };
    let (programs, tools) = side_by_side(compile, || timings.phase("download tools (while compiling)", download));
    tools.and(programs)
}

/// Runs the end-to-end tests, and beside them the other programs one after another. Either alone leaves CPUs idle.
fn run_programs(programs: &[TestProgram], selection: Selection<'_>, timings: &Timings) -> anyhow::Result<Tally> {
    let cores = thread::available_parallelism().context("cannot count the CPUs")?.get();
    let run_each = |programs: Vec<&TestProgram>, threads: usize, output: Output| {
        let mut total = Tally::default();
        for program in programs {
            total += timings
                .program(&program.label(), || program.run(selection, threads, output, &mut std::io::stdout()))?;
        }
        anyhow::Ok(total)
    };

    let (end_to_end, others) = programs.iter().partition(|program| program.target == END_TO_END);
    let (total, others) = side_by_side(
        // More tests than CPUs, because they often wait for clusters. Even more would only slow each other down.
        || run_each(end_to_end, 2 * cores, Output::Streamed),
        || run_each(others, cores, Output::Buffered),
    );

    let mut total = total?;
    total += others?;
    Ok(total)
}

/// Runs two functions at the same time, and returns when both have finished.
fn side_by_side<A, B: Send>(first: impl FnOnce() -> A, second: impl FnOnce() -> B + Send) -> (A, B) {
    thread::scope(|scope| {
        let second = scope.spawn(second);
        (first(), second.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}
