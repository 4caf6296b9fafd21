//! `cargo xtask bench`: runs a benchmark on the `release` build.

use anyhow::Context;

use crate::workspace::Workspace;
use crate::{process, setup};

/// Installs what the benchmarks need, and runs one. The arguments are `[NAME] [OPTION...]`.
pub(crate) fn run(workspace: &Workspace, arguments: &[&str]) -> anyhow::Result<()> {
    let mut options = arguments.iter().copied().peekable();
    let name = options.next_if(|first| !first.starts_with('-')).unwrap_or("headline");

    let mut bench = process::cargo(&workspace.root);
    bench.args(["bench", "--locked", "--bench", "benchmarks", "--", name]);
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
