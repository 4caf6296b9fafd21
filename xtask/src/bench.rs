//! `cargo xtask bench`: runs a benchmark on an incremental `release` build, or on the `dist` build.

use anyhow::Context;

use crate::workspace::Workspace;
use crate::{dist_build, process, setup};

/// Variable that names a binary to measure instead of the one that is built with the benchmarks.
pub(crate) const MEASURED_BINARY: &str = "BIREME_MEASURED";
/// The benchmarks that read this variable.
const MEASURE_ANY_BINARY: [&str; 9] =
    ["headline", "cluster", "wasm", "floor", "api", "growth", "ingress", "routes", "workloads"];

/// Installs what the benchmarks need, and runs one. The arguments are `[NAME] [--dist] [OPTION...]`.
pub(crate) fn run(workspace: &Workspace, arguments: &[&str]) -> anyhow::Result<()> {
    let is_dist = arguments.contains(&"--dist");
    let mut options = arguments.iter().copied().filter(|argument| *argument != "--dist").peekable();
    let name = options.next_if(|first| !first.starts_with('-')).unwrap_or("headline");
    anyhow::ensure!(
        !is_dist || MEASURE_ANY_BINARY.contains(&name),
        "--dist works only with these benchmarks: {}",
        MEASURE_ANY_BINARY.join(", ")
    );

    let mut bench = process::cargo(&workspace.root);
    // Unlike an option, a variable also applies to the examples that benchmarks build.
    bench.env("CARGO_PROFILE_RELEASE_INCREMENTAL", "true");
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
    if is_dist {
        bench.env(MEASURED_BINARY, dist_build::binary(workspace)?);
    }
    process::run(&mut bench)
}
