//! Examples of the workspace that benchmarks run. Cargo does not build them for a benchmark.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Context;

use crate::support::{BIREME, repository};

/// Builds an example of a package, and returns its path.
pub(crate) fn build(package: &str, name: &str) -> anyhow::Result<PathBuf> {
    let directory = std::path::Path::new(BIREME).parent().context("the binary is not in a target directory")?;
    let profile = directory.file_name().filter(|name| *name != "debug").unwrap_or("dev".as_ref());

    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    // With the binary's package, common dependencies have the same features and are built once.
    let status = Command::new(cargo)
        .args(["build", "--locked", "--quiet", "-p", "bireme", "-p", package, "--example", name])
        .arg("--profile")
        .arg(profile)
        .current_dir(repository(""))
        .status()
        .context("cannot start cargo")?;
    anyhow::ensure!(status.success(), "cargo build of the example `{name}` ended with {status}");

    Ok(directory.join("examples").join(name))
}
