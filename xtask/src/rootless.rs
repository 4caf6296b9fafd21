//! `cargo xtask test-rootless`: runs the tests of workloads, the network and Docker, and the tutorial, in rootless mode.

use anyhow::Context;

use crate::debug_build::{self, Scope};
use crate::workspace::Workspace;
use crate::{process, setup, test};

const MACHINE: &str = "tests/support/rootless-machine.sh";
const TESTS: [&str; 4] = ["workloads::", "network::", "docker::", "manual::tutorial::"];
/// Tests of features that need root, which `docs/rootless.md` lists.
const SKIPPED: &[&str] = &["extended::"];

/// Runs the tests whose names contain one of `names`, or all if there are no names.
pub(crate) fn run(workspace: &Workspace, names: &[&str]) -> anyhow::Result<()> {
    setup::packages_for_tests()?;
    setup::tools_for_gate(workspace)?;
    let programs = debug_build::compile(workspace, Scope::BINARY_TESTS)?.tests;
    let program = programs.iter().find(|program| program.target == test::END_TO_END);

    let mut tests = process::command("bash", &workspace.root);
    tests.arg(MACHINE).arg(&program.context("cargo did not build the end-to-end tests")?.executable);
    // All clusters publish their ports on the same loopback interface.
    tests.arg("--test-threads=1").args(if names.is_empty() { &TESTS } else { names });
    tests.args(SKIPPED.iter().map(|name| format!("--skip={name}")));
    test::run_script("rootless", &mut tests)?.check()
}
