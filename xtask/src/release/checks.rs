//! `cargo xtask test-release`: lints the release scripts, and tests a whole release. It is too slow for `test`.

use anyhow::Context;

use crate::workspace::Workspace;
use crate::{packages, process};

const LINTERS: [&str; 2] = ["actionlint=1.7.12", "shellcheck=0.11.0"];
const SCRIPTS: [&str; 8] = [
    "install.sh",
    "packaging/action/install.sh",
    "packaging/action/run.sh",
    "packaging/debian/postinst",
    "packaging/debian/postrm",
    "packaging/debian/prerm",
    "packaging/end-pods",
    RELEASE_TEST,
];
const RELEASE_TEST: &str = "tests/packages/release.sh";

/// Runs the checks. Without a binary, the release is made of a debug build.
pub(crate) fn run(workspace: &Workspace, binary: Option<&str>) -> anyhow::Result<()> {
    lint(workspace)?;

    packages::install_missing(&[packages::BUSYBOX, packages::CURL, packages::NFTABLES])?;
    if binary.is_none() {
        process::run(process::cargo(&workspace.root).args(["build", "--locked", "--bin", "bireme"]))?;
    }
    let debug_build = workspace.target.join("debug/bireme");
    let release = super::run(workspace, Some(binary.unwrap_or(&debug_build.to_string_lossy())))?;

    let mut test = process::command("unshare", &workspace.root);
    test.args(["--net", "--mount", "bash", RELEASE_TEST]).arg(release).arg(workspace.tools().join("debian"));
    process::run(&mut test)
}

fn lint(workspace: &Workspace) -> anyhow::Result<()> {
    let prefix = workspace.tools().join("linters");
    let (actionlint, shellcheck) = (prefix.join("bin/actionlint"), prefix.join("bin/shellcheck"));
    if !actionlint.is_file() || !shellcheck.is_file() {
        let mut install = process::command("micromamba", &workspace.root);
        install.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"]).arg(&prefix);
        process::run(install.args(LINTERS)).context("cannot install the linters, which needs micromamba in the PATH")?;
    }

    let linter = |program: &std::path::Path| process::command(&program.to_string_lossy(), &workspace.root);
    process::run(linter(&shellcheck).args(SCRIPTS))?;
    // This also checks action.yml, because the workflow uses it.
    process::run(linter(&actionlint).arg("-shellcheck").arg(&shellcheck).arg(".github/workflows/release.yml"))
}
