//! `cargo xtask test-release`: installs and runs the files of a whole release. It is too slow for `test`.

use crate::workspace::Workspace;
use crate::{debug_build, packages, process, test};

const SCRIPT: &str = "tests/packaging/packages/release.sh";

/// Runs the checks. Without a binary, the release is made of a debug build.
pub(crate) fn run(workspace: &Workspace, binary: Option<&str>) -> anyhow::Result<()> {
    packages::install_missing(&[packages::BUSYBOX, packages::CURL, packages::NFTABLES])?;
    let binary = match binary {
        Some(binary) => binary.into(),
        None => debug_build::binary(workspace)?,
    };
    let release = super::run(workspace, Some(&binary.to_string_lossy()))?;

    let mut script = process::command("unshare", &workspace.root);
    script.args(["--net", "--mount", "bash", SCRIPT]).arg(release).arg(workspace.tools().join("debian"));
    test::run_script(SCRIPT, &mut script).map(drop)
}
