//! The suite `upgrade`: clusters begin with the previous release, and continue with this build after each restart.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::debug_build::Scope;
use crate::test::{self, Selection};
use crate::tools::Scratch;
use crate::workspace::Workspace;
use crate::{process, report};

/// The commit of the previous release.
pub(crate) const PREVIOUS_RELEASE: &str = "e8756d1eee59693dcae732a3c50278fd307b8387";

/// Variable that tells the tests which binary to begin with.
pub(crate) const OLD_BINARY: &str = "BIREME_OLD";
/// The tests that restart durable clusters.
const TESTS: [&str; 8] = [
    "control_plane::durability::",
    "control_plane::members::",
    "control_plane::rolling_upgrade::",
    "wasm::store_upgrade::",
    "docker::networks::upgraded",
    "docker::volumes::upgraded",
    "node::volume_upgrade::",
    "network::continuity::extended::",
];

/// Runs the tests.
pub(crate) fn run(workspace: &Workspace) -> anyhow::Result<()> {
    let old = old_binary(workspace)?;
    let (scope, names) = (Scope::BINARY_TESTS, TESTS.to_vec());
    test::check(workspace, &Selection { scope, names, old_binary: Some(&old), ..Selection::default() })
}

/// Returns the binary that [`OLD_BINARY`] names, or else that of the previous release.
pub(crate) fn old_binary(workspace: &Workspace) -> anyhow::Result<PathBuf> {
    match std::env::var_os(OLD_BINARY) {
        Some(path) => fs::canonicalize(&path).with_context(|| format!("cannot find {OLD_BINARY}={}", path.display())),
        None => previous_release(workspace).context("cannot build the previous release"),
    }
}

/// Returns the binary of the previous release, which is built once and kept with the tools.
fn previous_release(workspace: &Workspace) -> anyhow::Result<PathBuf> {
    let directory = workspace.tools().join(format!("bireme-{PREVIOUS_RELEASE}"));
    let binary = directory.join("bireme");
    if binary.is_file() {
        return Ok(binary);
    }

    report(&format!("building the previous release, {PREVIOUS_RELEASE}"));
    let source = Scratch::create(&workspace.tools())?;
    extract(workspace, &source.0)?;
    let built = build(workspace, &source.0)?;

    fs::create_dir_all(&directory)?;
    fs::rename(built, &binary).context("cannot move the binary into the tools")?;
    Ok(binary)
}

/// Writes the source of the previous release into a directory.
fn extract(workspace: &Workspace, directory: &Path) -> anyhow::Result<()> {
    let git = || process::command("git", &workspace.root);
    process::run(git().args(["cat-file", "-e", PREVIOUS_RELEASE])).with_context(|| {
        format!("its commit is missing: run `git fetch --unshallow` in a shallow clone, or set {OLD_BINARY}")
    })?;

    let archive = directory.join("source.tar");
    process::run(git().args(["archive", PREVIOUS_RELEASE, "--output"]).arg(&archive))?;
    // With old timestamps, cargo could take the artifacts of another release for up to date.
    process::run(process::command("tar", directory).args(["--extract", "--touch", "--file"]).arg(&archive))
}

/// Builds the binary of another source tree with the compiled dependencies of the debug build, and returns its path.
fn build(workspace: &Workspace, source: &Path) -> anyhow::Result<PathBuf> {
    let mut cargo = process::cargo(source);
    // `--workspace` gives the dependencies the features of the debug build, so that they are reused.
    cargo.args(["build", "--locked", "--bin=bireme", "--workspace"]).env("CARGO_INCREMENTAL", "0");
    // Only the intermediate artifacts are shared, so `target/debug/bireme` stays the current binary.
    cargo.env("CARGO_BUILD_BUILD_DIR", &workspace.target).arg("--target-dir=target");
    // Cargo hashes the wrapper into the file names of workspace members. One that does nothing keeps the two trees apart
    // even where versions are equal, as that of the patched dirs always is.
    cargo.env("RUSTC_WORKSPACE_WRAPPER", "env");

    process::run(&mut cargo)?;
    Ok(source.join("target/debug/bireme"))
}
