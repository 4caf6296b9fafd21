//! Builds projects in Python with componentize-py.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::tools::{self, MissingTool};

/// Module that implements the world of the project.
const MODULE: &str = "app";

/// World of a project without a `wit` directory. Spin's SDK brings its definition.
const SDK_WORLD: &str = "spin:up/http-trigger@4.1.0";

pub(super) struct ComponentizePy(PathBuf);

impl ComponentizePy {
    pub(super) fn find(project: &Path) -> Result<Self, MissingTool> {
        let program = tools::find("componentize-py", Some(project.join(".venv/bin")));
        program.map(Self).ok_or(MissingTool { what: "componentize-py", install: installation(project) })
    }

    /// Returns the directory with the packages of the program's own virtual environment, if Spin's SDK is among them.
    fn packages_with_sdk(&self) -> Option<PathBuf> {
        let program = self.0.canonicalize().ok()?;
        let environment = program.parent()?.parent().filter(|dir| dir.join("pyvenv.cfg").is_file())?;
        let versions = std::fs::read_dir(environment.join("lib")).ok()?.flatten();
        versions.map(|version| version.path().join("site-packages")).find(|dir| dir.join("spin_sdk").is_dir())
    }
}

/// Returns the command that installs the packages of a project. One with its own world does not need Spin's SDK.
pub(super) fn installation(project: &Path) -> &'static str {
    if project.join("wit").is_dir() {
        "python3 -m venv .venv && .venv/bin/pip install componentize-py~=0.26.0"
    } else {
        // spin-sdk 5.0 does not build with componentize-py 0.26, which generates other bindings.
        "python3 -m venv .venv && .venv/bin/pip install componentize-py~=0.25.1 spin-sdk~=5.0.0"
    }
}

/// Returns the full name of the project's world. Without it, componentize-py also considers the worlds of installed packages.
fn world_name(project: &Path) -> anyhow::Result<String> {
    let (resolve, world) = super::read_world(&project.join("wit"))?;
    let world = &resolve.worlds[world];
    Ok(world.package.map_or_else(|| world.name.clone(), |package| resolve.id_of_name(package, &world.name)))
}

impl super::Toolchain for ComponentizePy {
    fn build(&self, project: &Path, scratch: &Path) -> anyhow::Result<Vec<u8>> {
        let module = project.join(MODULE).with_extension("py");
        anyhow::ensure!(module.is_file(), "{} is missing: this file must implement the component", module.display());
        let output = scratch.join("component.wasm");
        let mut command = Command::new(&self.0);
        // Its errors are about the project, and a backtrace of its own code would bury them.
        command.env("RUST_LIB_BACKTRACE", "0");
        let has_wit = project.join("wit").is_dir();
        if has_wit {
            command.args(["--wit-path", "wit", "--world", &world_name(project)?]);
        } else {
            command.args(["--world", SDK_WORLD]);
        }
        command.args(["componentize", MODULE, "--python-path", ".", "--output"]).arg(&output);

        // componentize-py finds packages only in an activated environment, or where it is told to look.
        let environment = project.join(".venv");
        if environment.is_dir() {
            command.env("VIRTUAL_ENV", environment);
        } else if !has_wit && std::env::var_os("VIRTUAL_ENV").is_none() {
            command.args(self.packages_with_sdk().iter().flat_map(|dir| [Path::new("--python-path"), dir]));
        }
        let search_path = std::env::var_os("PYTHONPATH").filter(|_| !has_wit).unwrap_or_default();
        for dir in std::env::split_paths(&search_path).filter(|dir| dir.is_dir()) {
            command.arg("--python-path").arg(dir);
        }

        let hint = if has_wit {
            "if the error names a package that is already present, spin-sdk repeats one of wit/deps: uninstall spin-sdk"
        } else {
            "if the error names a missing package or spin_sdk, activate the environment that has Spin's SDK, or install it: \
             pip install componentize-py~=0.25.1 spin-sdk~=5.0.0"
        };
        tools::run(&mut command, project).map_err(|error| anyhow::anyhow!("{error:#}; {hint}"))?;
        Ok(std::fs::read(output)?)
    }
}
