//! The fully optimized build, for packages and published figures.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::workspace::Workspace;
use crate::{cross, process};

/// Its profile in `Cargo.toml`.
pub(crate) const PROFILE: &str = "dist";

/// Returns its target directory.
pub(crate) fn directory(workspace: &Workspace) -> PathBuf {
    workspace.target.join("dist-build")
}

/// Builds the binary, and returns its path.
pub(crate) fn binary(workspace: &Workspace) -> anyhow::Result<PathBuf> {
    let mut directory = directory(workspace);
    process::run(command(workspace, &directory).args(cross::cargo_options(workspace)?))?;

    if !workspace.architecture.is_host() {
        directory.push(workspace.architecture.target());
    }
    Ok(directory.join(PROFILE).join("bireme"))
}

/// Returns the command that builds the binary in a target directory of its own.
///
/// In the usual one, cargo would write to `target/dist` even with `--target`, and that is where the files of a release go.
pub(crate) fn command(workspace: &Workspace, directory: &Path) -> Command {
    let mut cargo = process::cargo(&workspace.root);
    cargo.args(["build", "--profile", PROFILE, "--locked", "--bin", "bireme", "--target-dir"]).arg(directory);
    cargo
}
