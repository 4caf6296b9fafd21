//! `cargo xtask bench`: measures the headline figures of a release build, optionally beside another binary.

use anyhow::Context;

use crate::workspace::Workspace;
use crate::{process, setup};

/// Installs what the benchmark needs, and runs it.
pub(crate) fn run(workspace: &Workspace, options: &[&str]) -> anyhow::Result<()> {
    let mut bench = process::cargo(&workspace.root);
    bench.args(["bench", "--locked", "--bench", "benchmarks", "--", "headline"]);
    for (at, option) in options.iter().enumerate() {
        if options[..at].last() == Some(&"--against") {
            // Cargo runs the benchmark in another directory, and only after a long build.
            bench.arg(std::fs::canonicalize(option).with_context(|| format!("cannot find {option}"))?);
        } else {
            bench.arg(option);
        }
    }

    setup::packages_for_tests()?;
    process::run(&mut bench)
}
