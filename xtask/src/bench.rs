//! `cargo xtask bench`: runs a benchmark on an incremental `release` build, or on the `dist` build.

use anyhow::Context;

use crate::workspace::Workspace;
use crate::{dist_build, process, setup};

/// Variable that names a binary to measure instead of the one that is built with the benchmarks.
pub(crate) const MEASURED_BINARY: &str = "BIREME_MEASURED";

/// Installs what the benchmarks need, and runs one. The arguments are `[NAME] [--dist] [OPTION...]`.
pub(crate) fn run(workspace: &Workspace, arguments: &[&str]) -> anyhow::Result<()> {
    let is_dist = arguments.contains(&"--dist");
    let mut options = arguments.iter().copied().filter(|argument| *argument != "--dist").peekable();
    let name = options.next_if(|first| !first.starts_with('-')).unwrap_or("headline");

    let mut bench = process::cargo(&workspace.root);
    bench.args(["bench", "--locked", "--bench", "benchmarks"]);
    // Unlike options, variables also apply to the examples that benchmarks build.
    if is_dist {
        bench.args(["--profile", dist_build::PROFILE]).env("CARGO_TARGET_DIR", dist_build::directory(workspace));
        bench.env("BIREME_TOOLS", workspace.tools());
    } else {
        bench.env("CARGO_PROFILE_RELEASE_INCREMENTAL", "true");
    }

    bench.args(["--", name]);
    while let Some(option) = options.next() {
        bench.arg(option);
        if option == "--against" {
            // Cargo runs the benchmark in another directory, and only after a long build.
            let binary = options.next().context("--against needs the path of a binary")?;
            bench.arg(std::fs::canonicalize(binary).with_context(|| format!("cannot find {binary}"))?);
        }
    }

    setup::packages_for_tests()?;
    process::run(&mut bench)
}
