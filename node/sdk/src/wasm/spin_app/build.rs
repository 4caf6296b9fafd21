//! Runs the build commands of a manifest.

use std::path::Path;
use std::process::{Command, ExitCode};

use anyhow::Context;

/// Set for build commands, which can be `bireme wasm build` in the manifest's own directory.
const BUILDING: &str = "BIREME_SPIN_BUILD";

/// Whether `wasm build` in this directory means the build commands of a manifest.
pub(in crate::wasm) fn should_build(dir: &Path) -> bool {
    std::env::var_os(BUILDING).is_none() && dir.join(spin::manifest::FILE_NAME).is_file()
}

/// Runs each component's commands with the shell, and stops at the first that fails.
pub(in crate::wasm) fn build(dir: &Path) -> anyhow::Result<ExitCode> {
    let (manifest, dir) = super::read_manifest(&dir.join(spin::manifest::FILE_NAME))?;
    let builds: Vec<_> = manifest.components.iter().filter_map(|(id, it)| Some((id, it.build.as_ref()?))).collect();
    if builds.is_empty() {
        cli::output::line("no component has a build command").context("cannot print the result")?;
    }

    for (id, build) in builds {
        let workdir = dir.join(build.workdir.as_deref().unwrap_or("."));
        for command in build.commands() {
            cli::output::line(&format!("building {id}: {command}")).context("cannot print the progress")?;
            let status = Command::new("sh").args(["-c", command]).current_dir(&workdir).env(BUILDING, id).status();
            let status = status.with_context(|| format!("cannot run sh in {}", workdir.display()))?;
            anyhow::ensure!(status.success(), "cannot build the component {id}: `{command}` failed ({status})");
        }
    }
    Ok(ExitCode::SUCCESS)
}
