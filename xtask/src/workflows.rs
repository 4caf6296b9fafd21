//! The suite `workflows`: checks the GitHub workflows with actionlint, and their scripts with ShellCheck.

use std::process::Command;

use crate::workspace::Workspace;
use crate::{process, tools};

/// Installs the linters, and runs them. actionlint fails if it finds no workflow.
pub(crate) fn check(workspace: &Workspace) -> anyhow::Result<()> {
    let linters = tools::linters(workspace)?;
    let mut actionlint = Command::new(linters.join("actionlint"));
    process::run(actionlint.current_dir(&workspace.root).arg("-shellcheck").arg(linters.join("shellcheck")))
}
