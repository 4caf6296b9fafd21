//! `cargo xtask test-release`: installs and runs the files of a whole release. It is too slow for `test`.

use crate::workspace::Workspace;
use crate::{packages, process};

const RELEASE_TEST: &str = "tests/packages/release.sh";

/// Runs the checks. Without a binary, the release is made of a debug build.
pub(crate) fn run(workspace: &Workspace, binary: Option<&str>) -> anyhow::Result<()> {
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
