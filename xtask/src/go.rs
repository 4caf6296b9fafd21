//! Go for the tests: the compiler, and the module that the bindings of components use.

use std::fs;
use std::path::Path;

use anyhow::Context;

use crate::workspace::Workspace;
use crate::{process, report, tools};

/// The compiler in `conda-forge`. Debian's is too old.
const COMPILER: &str = "go-nocgo=1.26.3";
/// The program below `target/tools`, and the folder of modules there.
const PROGRAM: &str = "go/bin/go";
const MODULES: &str = "go-modules";
/// The module, its version, and the dependency with its sources. The tests need no other module, and so no proxy of modules.
/// Version 0.4 has the same `wit` packages, but needs Go 1.27, which is newer than [`COMPILER`].
const MODULE: (&str, &str) = ("go.bytecodealliance.org/pkg", "v0.2.3");
const SOURCES: &str = "wit-bindgen-go = \"=0.62.0\"";

/// Downloads what is missing.
pub(crate) fn fetch(workspace: &Workspace) -> anyhow::Result<()> {
    let tools = workspace.tools();
    if !tools.join(PROGRAM).is_file() {
        report("fetching Go");
        let remedy = "the tests need Go: install micromamba, or link target/tools/go to a folder with Go 1.26 or newer";
        crate::conda::install(&tools.join("go"), &[COMPILER]).context(remedy)?;
    }
    if !tools.join(MODULES).is_dir() {
        pack_module(workspace, &tools)?;
    }
    Ok(())
}

fn pack_module(workspace: &Workspace, tools: &Path) -> anyhow::Result<()> {
    let scratch = tools::Scratch::create(tools)?;
    let manifest =
        format!("[package]\nname = \"sources\"\nedition = \"2024\"\n\n[workspace]\n\n[dependencies]\n{SOURCES}\n");
    fs::create_dir(scratch.0.join("src"))?;
    fs::write(scratch.0.join("src/lib.rs"), "")?;
    fs::write(scratch.0.join("Cargo.toml"), manifest)?;
    process::run(process::cargo(&scratch.0).args(["vendor", "--quiet"]).stdout(std::process::Stdio::null()))?;
    let mut pack = process::command("python3", &workspace.root);
    pack.arg("xtask/tools/go_module.py").arg(scratch.0.join("vendor/wit-bindgen-go/src/pkg"));
    let modules = scratch.0.join("modules");
    process::run(pack.args([MODULE.0, MODULE.1]).arg(&modules))?;
    fs::rename(modules, tools.join(MODULES)).context("cannot keep the modules of Go")
}
