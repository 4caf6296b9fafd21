//! `cargo xtask test-sdks`: tests applications that are built with Spin's SDKs. They take minutes, so `test` skips them.

use crate::workspace::Workspace;
use crate::{process, setup, tools};

/// Installs the SDKs, and runs the tests.
pub(crate) fn run(workspace: &Workspace) -> anyhow::Result<()> {
    setup::for_tests(workspace)?;
    let manifest = "tests/wasm_backends/javascript/package.json";
    tools::fetch_npm_packages(workspace, "spin-javascript", manifest, "spin-javascript-lock.json")?;

    let tests = ["test", "--locked", "--test", "e2e", "--", "--ignored", "--test-threads=1", "wasm_backends::sdks::"];
    process::run(process::cargo(&workspace.root).args(tests))
}
