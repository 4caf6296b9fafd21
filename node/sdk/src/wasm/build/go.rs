//! Builds projects in Go with the compiler of the Go project.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use wit_bindgen_core::Files;
use wit_bindgen_core::wit_parser::Resolve;
use wit_component::StringEncoding;

use super::tools::{self, MissingTool};

/// File that makes a folder a project.
pub(super) const MODULE: &str = "go.mod";
/// Folder for the generated bindings of the project's world.
const BINDINGS: &str = "build";

/// The garbage collector notes the time of day when it has finished. That asks the host, which a component may not do while it
/// gets arguments, and they may be what fills the memory.
const NOTES_TIME: &str = "sec, nsec, _ := time_now()";
/// Replacement of [`NOTES_TIME`].
const NOTES_NOTHING: &str = "sec, nsec := int64(0), int32(0)";

pub(super) struct Go(PathBuf);

impl Go {
    /// Finds `go`. It fetches a newer compiler by itself if a project needs one.
    pub(super) fn find() -> Result<Self, MissingTool> {
        tools::find("go", None).map(Self).ok_or(MissingTool { what: "Go", install: "see https://go.dev/dl" })
    }
}

impl super::Toolchain for Go {
    /// A project with a world exports its interfaces. A project without one is a program with `main`.
    fn build(&self, project: &Path, scratch: &Path) -> anyhow::Result<Vec<u8>> {
        let output = scratch.join("linked.wasm");
        let mut command = Command::new(&self.0);
        command.env("GOOS", "wasip1").env("GOARCH", "wasm");
        // The first build notes the checksums of libraries.
        command.args(["build", "-trimpath", "-mod=mod", "-o"]).arg(&output);
        let wit = project.join("wit");
        if !wit.is_dir() {
            tools::run(command.args(["-ldflags=-s -w", "."]), project)?;
            return Ok(std::fs::read(output)?);
        }
        let (mut resolve, world) = super::read_world(&wit)?;
        write_bindings(&mut resolve, world, &module_name(project)?, &project.join(BINDINGS))?;
        // The bindings allocate memory by a function of Go's runtime before that has started, which the linker checks.
        command.args(["-buildmode=c-shared", "-ldflags=-s -w -checklinkname=0"]).args(self.overlay(scratch)?);
        command.arg(format!("./{BINDINGS}"));
        tools::run(&mut command, project)?;
        let mut linked = std::fs::read(output)?;

        // The generator's types are those of another version of the parser.
        let name = &resolve.worlds[world].name;
        let mut resolve = wit_parser::Resolve::default();
        let (package, _) = resolve.push_path(&wit)?;
        let world = resolve.select_world(&[package], Some(name))?;
        wit_component::embed_component_metadata(&mut linked, &resolve, world, StringEncoding::UTF8, false)?;
        Ok(linked)
    }
}

impl Go {
    /// Replaces the file with [`NOTES_TIME`] for the build. Returns the option that does so.
    fn overlay(&self, scratch: &Path) -> anyhow::Result<Option<String>> {
        let root = tools::line(Command::new(&self.0).args(["env", "GOROOT"])).context("`go env GOROOT` failed")?;
        let original = Path::new(&root).join("src/runtime/mgc.go");
        let source = std::fs::read_to_string(&original).unwrap_or_default();
        if !source.contains(NOTES_TIME) {
            return Ok(None);
        }
        let (changed, overlay) = (scratch.join("mgc.go"), scratch.join("overlay.json"));
        std::fs::write(&changed, source.replace(NOTES_TIME, NOTES_NOTHING))?;
        std::fs::write(
            &overlay,
            serde_json::json!({"Replace": {original.display().to_string(): changed}}).to_string(),
        )?;
        Ok(Some(format!("-overlay={}", overlay.display())))
    }
}

/// Reads the name of the project's module.
fn module_name(project: &Path) -> anyhow::Result<String> {
    let file = project.join(MODULE);
    let text = std::fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))?;
    let name =
        text.lines().find_map(|line| line.trim().strip_prefix("module ")).map(|name| name.trim().trim_matches('"'));
    name.map(str::to_owned).with_context(|| format!("{} has no module directive", file.display()))
}

/// Generates the bindings of a world, which call the packages of the project that are named after its exports.
fn write_bindings(
    resolve: &mut Resolve,
    world: wit_bindgen_core::wit_parser::WorldId,
    module: &str,
    dir: &Path,
) -> anyhow::Result<()> {
    let bindings = format!("{module}/{BINDINGS}");
    let options = wit_bindgen_go::Opts { pkg_name: Some(bindings.clone()), quiet: true, ..Default::default() };
    let mut files = Files::default();
    options.build().generate(resolve, world, &mut files)?;
    let main = format!("package main\n\nimport _ \"{module}/{BINDINGS}/wit_exports\"\n\nfunc main() {{}}\n");
    files.push("main.go", main.as_bytes());

    for (name, bytes) in files.iter() {
        // The generator expects the project's own packages among its files, in directories for imports and exports.
        let bytes = String::from_utf8_lossy(bytes)
            .replace(&format!("\"{bindings}/imports/"), &format!("\"{bindings}/"))
            .replace(&format!("\"{bindings}/exports/"), &format!("\"{module}/"));
        let path = dir.join(name.trim_start_matches("imports/").trim_start_matches("exports/"));
        let write =
            || path.parent().map_or(Ok(()), std::fs::create_dir_all).and_then(|()| std::fs::write(&path, &bytes));
        write().with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}
