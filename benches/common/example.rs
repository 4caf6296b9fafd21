//! Examples of the workspace that benchmarks run. Cargo does not build them for a benchmark.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Context;

use crate::support::repository;

/// Builds an example of a package, and returns its path.
pub(crate) fn build(package: &str, name: &str) -> anyhow::Result<PathBuf> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    // With the binary's package, common dependencies have the same features and are built once.
    let status = Command::new(cargo)
        .args(["build", "--release", "--locked", "--quiet", "-p", "bireme", "-p", package, "--example", name])
        .current_dir(repository(""))
        .status()
        .context("cannot start cargo")?;
    anyhow::ensure!(status.success(), "cargo build of the example `{name}` ended with {status}");

    // The path of the benchmark is `TARGET/release/deps/benchmarks-HASH`.
    let exe = std::env::current_exe()?;
    let release = exe.ancestors().nth(2).context("the benchmark is not in a target directory")?;
    Ok(release.join("examples").join(name))
}
