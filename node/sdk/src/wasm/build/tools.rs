//! Finds and runs the programs of a toolchain.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context;

/// A missing program or library of a toolchain.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct MissingTool {
    /// Its name.
    pub(crate) what: &'static str,
    /// Command that installs it.
    pub(crate) install: &'static str,
}

impl std::fmt::Display for MissingTool {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} is missing: {}", self.what, self.install)
    }
}

impl std::error::Error for MissingTool {}

/// Finds a program, first in a folder of the project, then on `PATH`.
pub(super) fn find(program: &str, project_folder: Option<PathBuf>) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    project_folder
        .into_iter()
        .chain(std::env::split_paths(&path))
        .map(|dir| dir.join(program))
        .find(|file| file.is_file())
}

/// Runs a program, and returns its output if it succeeds, without surrounding white space.
pub(super) fn line(command: &mut Command) -> Option<String> {
    let output = command.stdin(Stdio::null()).stderr(Stdio::null()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Runs a program in the project. Its output goes to standard error, because standard output is for the result.
pub(super) fn run(command: &mut Command, project: &Path) -> anyhow::Result<()> {
    let name = name(command);
    let status = command.current_dir(project).stdin(Stdio::null()).stdout(std::io::stderr()).status();
    let status = status.with_context(|| format!("cannot start {name}"))?;
    anyhow::ensure!(status.success(), "{name} failed with {status}");
    Ok(())
}

/// Returns the name of the program without its path.
pub(super) fn name(command: &Command) -> String {
    Path::new(command.get_program()).file_name().unwrap_or_default().to_string_lossy().into_owned()
}
