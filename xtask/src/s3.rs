//! `cargo xtask test-s3`: tests backups and blobs against SeaweedFS. The server is large, so `test` does not need it.

use anyhow::Context;

use crate::workspace::Workspace;
use crate::{process, setup};

/// Installs the server, builds the binary, and runs the tests.
pub(crate) fn run(workspace: &Workspace) -> anyhow::Result<()> {
    setup::packages_for_tests()?;
    let prefix = workspace.tools().join("seaweedfs");
    let server = prefix.join("bin/weed");
    if !server.exists() {
        crate::conda::install(&prefix, &["seaweedfs"])
            .context("cannot install SeaweedFS, which needs micromamba in the PATH")?;
    }

    process::run(process::cargo(&workspace.root).args(["build", "--locked", "--bin", "bireme"]))?;
    let binary = workspace.target.join("debug/bireme");
    let blob_tests = ["test", "--locked", "--package", "backends", "--lib"];
    process::run(process::cargo(&workspace.root).args(blob_tests).arg("--no-run"))?;

    let cargo = process::cargo(&workspace.root);
    let mut script = process::command("bash", &workspace.root);
    for (removed, _) in cargo.get_envs() {
        script.env_remove(removed);
    }
    script.arg("tests/backup/s3.sh").arg(binary).arg(server);
    script.arg(cargo.get_program()).args(blob_tests).args(["--", "--ignored", "blobs::s3::"]);
    process::run(&mut script)
}
