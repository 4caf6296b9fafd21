//! Compilation of the test programs.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::Context;
use serde_json::Value;

use super::program::TestProgram;
use super::selection::Selection;
use crate::process;
use crate::workspace::Workspace;

/// Compiles the test programs as `cargo test --workspace` does.
pub(super) fn without_lints(workspace: &Workspace) -> anyhow::Result<Vec<TestProgram>> {
    compile(process::cargo(&workspace.root).args(["test", "--no-run"]))
}

/// Compiles all targets with clippy as the compiler of the workspace's packages, and returns the test programs.
///
/// `cargo clippy` would first check all dependencies, and then compile them again for the tests.
pub(super) fn with_lints(workspace: &Workspace, selection: Selection<'_>) -> anyhow::Result<Vec<TestProgram>> {
    let mut cargo = process::cargo(&workspace.root);
    cargo.args(["--config", "build.rustc-workspace-wrapper='clippy-driver'"]);
    cargo.env("CLIPPY_ARGS", "--deny__CLIPPY_HACKERY__warnings");

    // The message of a failed test names its line without debug information.
    cargo.args(["--config", "profile.dev.debug=false"]);
    if std::env::var_os("CI").is_some() {
        // The files of incremental builds take longer to write than a single build saves.
        cargo.args(["--config", "build.incremental=false"]);
    }

    if selection == Selection::Gate {
        // It checks all of openraft's state on every access, which takes a tenth of the CPU time of the tests' clusters.
        cargo.args(["--config", "profile.dev.package.validit.debug-assertions=false"]);
    }

    // `cargo test --all-targets` would compile examples as tests, and not as the programs that some tests run.
    compile(cargo.args(["build", "--all-targets"]))
}

fn compile(cargo: &mut Command) -> anyhow::Result<Vec<TestProgram>> {
    if std::env::var_os("MALLOC_CONF").is_none() {
        // The compiler needs about 5 % less CPU time if its allocator, jemalloc, asks for huge pages.
        cargo.env("MALLOC_CONF", "thp:always,metadata_thp:always");
    }

    cargo.args(["--workspace", "--locked", "--message-format=json-render-diagnostics"]);
    let output = cargo.stderr(Stdio::inherit()).output().context("cannot start cargo")?;
    anyhow::ensure!(output.status.success(), "the tests do not compile: cargo ended with {}", output.status);

    let mut programs = Vec::new();
    for message in serde_json::Deserializer::from_slice(&output.stdout).into_iter() {
        programs.extend(test_program(&message.context("cannot read the messages of cargo")?));
    }
    programs.sort_by_key(TestProgram::label);
    Ok(programs)
}

/// Returns the test program that a message of cargo announces. Benchmarks and examples are compiled, but not run.
fn test_program(message: &Value) -> Option<TestProgram> {
    if message["profile"]["test"] != true || message["target"]["test"] != true {
        return None;
    }
    Some(TestProgram {
        target: message["target"]["name"].as_str()?.to_owned(),
        is_unit: message["target"]["kind"][0] != "test",
        executable: message["executable"].as_str()?.into(),
        package: Path::new(message["manifest_path"].as_str()?).parent()?.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn label(kind: &str, has_tests: bool, is_test_build: bool) -> Option<String> {
        let message = json!({
            "manifest_path": "/src/node/dns/Cargo.toml",
            "target": {"kind": [kind], "name": "queries", "test": has_tests},
            "profile": {"test": is_test_build},
            "executable": "/src/target/debug/deps/queries-1",
        });
        test_program(&message).map(|program| program.label())
    }

    #[test]
    fn only_test_builds_of_targets_with_tests_are_run() {
        assert_eq!(label("test", true, true).as_deref(), Some("queries (integration tests)"));
        assert_eq!(label("lib", true, true).as_deref(), Some("queries (unit tests)"));
        assert_eq!(label("bin", true, false), None);
        assert_eq!(label("bench", false, true), None);
        assert!(test_program(&json!({"reason": "build-finished", "success": true})).is_none());
    }
}
