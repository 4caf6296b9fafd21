//! Builds projects in JavaScript with esbuild and componentize-js.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use serde::Deserialize;

use super::tools::{self, MissingTool};

/// Command that installs the packages of a project.
pub(super) const INSTALLATION: &str = "npm install";

/// Added to the error of a project without a bundler.
const BUNDLER_HINT: &str = "a program that imports npm packages must be bundled: run `npm install --save-dev esbuild`";

pub(super) struct ComponentizeJs(PathBuf);

/// Field of `package.json`.
#[derive(Deserialize)]
struct Package {
    /// Module that implements the world in `wit/`.
    main: String,
}

impl ComponentizeJs {
    pub(super) fn find(project: &Path) -> Result<Self, MissingTool> {
        tools::find("node", None).ok_or(MissingTool { what: "Node.js", install: "see https://nodejs.org" })?;
        let program = tools::find("componentize-js", Some(project.join("node_modules/.bin")));
        program.map(Self).ok_or(MissingTool { what: "componentize-js", install: INSTALLATION })
    }
}

impl super::Toolchain for ComponentizeJs {
    fn build(&self, project: &Path, scratch: &Path) -> anyhow::Result<Vec<u8>> {
        let package = std::fs::read(project.join("package.json"))?;
        let package: Package = serde_json::from_slice(&package).context("package.json has no `main` field")?;

        let esbuild = project.join("node_modules/.bin/esbuild");
        let has_bundler = esbuild.is_file();
        let source = if has_bundler { bundle(&esbuild, &package.main, project, scratch)? } else { package.main.into() };

        let output = scratch.join("component.wasm");
        let mut command = Command::new(&self.0);
        let (resolve, world) = super::read_world(&project.join("wit"))?;
        command.arg(source).args(["--wit", "wit", "--world-name", &resolve.worlds[world].name, "--out"]).arg(&output);
        tools::run(&mut command, project)
            .map_err(|error| if has_bundler { error } else { anyhow::anyhow!("{error:#}; {BUNDLER_HINT}") })?;
        Ok(std::fs::read(output)?)
    }
}

/// Joins a module and the packages that it imports in one file, because componentize-js resolves only relative paths.
fn bundle(esbuild: &Path, main: &str, project: &Path, scratch: &Path) -> anyhow::Result<PathBuf> {
    let bundle = scratch.join("bundle.js");
    let mut command = Command::new(esbuild);
    command
        .args([main, "--bundle", "--format=esm", "--log-level=warning"])
        .arg(format!("--outfile={}", bundle.display()));

    // The host provides the imports of the world. A program can name them with or without their version.
    let (resolve, world) = super::read_world(&project.join("wit"))?;
    for name in resolve.worlds[world].imports.keys().map(|key| resolve.name_world_key(key)) {
        command.args(name.split_once('@').map(|(unversioned, _)| format!("--external:{unversioned}")));
        command.arg(format!("--external:{name}"));
    }

    tools::run(&mut command, project)?;
    Ok(bundle)
}
