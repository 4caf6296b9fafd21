//! Builds projects in JavaScript with componentize-js.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use serde::Deserialize;

use super::tools::{self, MissingTool};

pub(super) struct ComponentizeJs(PathBuf);

/// Field of `package.json`.
#[derive(Deserialize)]
struct Package {
    /// Module that implements the world in `wit/`.
    main: String,
}

impl ComponentizeJs {
    pub(super) fn find(project: &Path) -> Result<Self, MissingTool> {
        tools::find("node", None).ok_or(MissingTool { what: "Node.js", install: "apt-get install nodejs npm" })?;
        let program = tools::find("componentize-js", Some(project.join("node_modules/.bin")));
        program.map(Self).ok_or(MissingTool { what: "componentize-js", install: "npm install" })
    }
}

impl super::Toolchain for ComponentizeJs {
    fn build(&self, project: &Path, scratch: &Path) -> anyhow::Result<Vec<u8>> {
        let package = std::fs::read(project.join("package.json"))?;
        let package: Package = serde_json::from_slice(&package).context("package.json has no `main` field")?;
        let output = scratch.join("component.wasm");
        let mut command = Command::new(&self.0);
        command.arg(&package.main).args(["--wit", "wit", "--out"]).arg(&output);
        tools::run(&mut command, project)?;
        Ok(std::fs::read(output)?)
    }
}
