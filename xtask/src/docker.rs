//! Docker's clients, and `cargo xtask test-docker`, which runs the integration tests of its Python SDK.

use anyhow::Context;

use crate::workspace::Workspace;
use crate::{debug_build, process, report, setup, test};

const SCRIPT: &str = "tests/docker/docker-py.sh";
const CLIENTS: [&str; 3] = ["docker-cli=29.5.2", "docker-buildx=0.34.1", "docker-compose=5.5.1"];

/// Downloads `docker`, buildx and Compose, unless they are there.
pub(crate) fn fetch_clients(workspace: &Workspace) -> anyhow::Result<()> {
    let prefix = workspace.tools().join("docker-clients");
    if prefix.join("bin/docker-buildx").is_file() {
        return Ok(());
    }

    report("fetching docker, buildx and Compose");
    crate::conda::install(&prefix, &CLIENTS)
        .context("install micromamba, or put the three programs into target/tools/docker-clients/bin")
}

/// Builds the binary, and runs the tests.
pub(crate) fn run(workspace: &Workspace) -> anyhow::Result<()> {
    setup::for_tests(workspace)?;
    let binary = debug_build::binary(workspace)?;

    let mut script = process::command("bash", &workspace.root);
    test::run_script(SCRIPT, script.arg(SCRIPT).arg(binary).arg(workspace.tools())).map(drop)
}
