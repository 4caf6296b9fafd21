//! The optimized build for packages: that of `cargo install`, but linked so that it also runs on an older glibc.

use std::path::PathBuf;

use crate::workspace::Workspace;
use crate::{cross, process};

/// Builds the binary, and returns its path.
pub(crate) fn binary(workspace: &Workspace) -> anyhow::Result<PathBuf> {
    let mut cargo = process::cargo(&workspace.root);
    cargo.args(["build", "--release", "--locked", "--bin", "bireme"]).env("BIREME_PORTABLE", "1");
    process::run(cargo.args(cross::cargo_options(workspace)?))?;

    let mut directory = workspace.target.clone();
    if !workspace.architecture.is_host() {
        directory.push(workspace.architecture.target());
    }
    Ok(directory.join("release/bireme"))
}
