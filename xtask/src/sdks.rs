//! `cargo xtask test-sdks`: tests applications that are built with Spin's SDKs. They take minutes, so `test` skips them.

use crate::debug_build::Scope;
use crate::test::{self, Selection};
use crate::workspace::Workspace;
use crate::{setup, tools};

/// The module of the tests.
pub(crate) const TESTS: &str = "wasm::backends::sdks::";

/// Installs the SDKs, and runs the tests.
pub(crate) fn run(workspace: &Workspace) -> anyhow::Result<()> {
    setup::packages_for_tests()?;
    let manifest = "tests/wasm/backends/javascript/package.json";
    tools::fetch_npm_packages(workspace, "spin-javascript", manifest, "spin-javascript-lock.json")?;

    test::check(workspace, &Selection::ignored(Scope::BINARY_TESTS, TESTS))
}
