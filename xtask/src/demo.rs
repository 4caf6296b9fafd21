//! `cargo xtask demo`: builds the binary, and runs `bireme demo` in place of this process.

use std::os::unix::process::CommandExt;
use std::process::Command;

use crate::workspace::Workspace;
use crate::{debug_build, report, setup};

/// Runs the demo. Returns only if it cannot be started.
pub(crate) fn run(workspace: &Workspace) -> anyhow::Result<()> {
    setup::for_demo()?;
    report("building bireme (the first build takes some minutes)");
    let mut demo = Command::new(debug_build::binary(workspace)?);
    Err(anyhow::Error::new(demo.arg("demo").exec()).context("cannot start the built binary"))
}
