//! The debug build that the demo and all test commands share.
//!
//! Clippy is the compiler of the workspace's packages, because `cargo clippy` would check all dependencies a second time.

mod messages;
mod scope;

use std::io::{BufReader, IsTerminal};
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::Context;

use crate::workspace::Workspace;
use crate::{cross, process};
pub(crate) use messages::Build;
pub(crate) use scope::Scope;

/// Builds the binary, and returns its path.
pub(crate) fn binary(workspace: &Workspace) -> anyhow::Result<PathBuf> {
    compile(workspace, Scope::Binary)?.executable("bireme")
}

/// Compiles a part of the workspace. Warnings are printed and counted, but do not stop the build.
pub(crate) fn compile(workspace: &Workspace, scope: Scope<'_>) -> anyhow::Result<Build> {
    let mut cargo = process::cargo(&workspace.root);
    // Any change of this variable would compile the workspace again.
    cargo.env_remove("CLIPPY_ARGS");
    cargo.args(["--config", "build.rustc-workspace-wrapper='clippy-driver'"]);
    if std::env::var_os("CI").is_some() {
        // The files of incremental builds take longer to write than a single build saves.
        cargo.args(["--config", "build.incremental=false"]);
    }
    if std::env::var_os("MALLOC_CONF").is_none() {
        // The compiler needs about 5 % less CPU time if its allocator, jemalloc, asks for huge pages.
        cargo.env("MALLOC_CONF", "thp:always,metadata_thp:always");
    }

    let format = if std::io::stderr().is_terminal() { "json-diagnostic-rendered-ansi" } else { "json" };
    cargo.args(scope.arguments(workspace)?).args(["--locked", "--message-format", format]);
    cargo.args(cross::cargo_options(workspace)?);
    let mut child = cargo.stdout(Stdio::piped()).spawn().context("cannot start cargo")?;
    let messages = child.stdout.take().context("cargo has no standard output")?;
    let build = Build::read(BufReader::new(messages), &mut std::io::stderr());

    let status = child.wait().context("cannot wait for cargo")?;
    anyhow::ensure!(status.success(), "the build failed: cargo ended with {status}");
    build.context("cannot read the messages of cargo")
}
