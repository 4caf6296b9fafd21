//! Builds projects in C with clang and wasi-libc.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use wit_bindgen_core::Files;

use super::tools::{self, MissingTool};

/// Target of clang.
const TARGET: &str = "--target=wasm32-wasi";
/// File with further flags, one per line. Editors read it as well.
const FLAGS: &str = "compile_flags.txt";
/// Folder for the generated bindings of the project's world.
const BINDINGS: &str = "build";

pub(super) struct Clang(PathBuf);

impl Clang {
    /// Finds a clang with everything that WebAssembly needs: libc, the compiler's runtime and a linker.
    pub(super) fn find() -> Result<Self, MissingTool> {
        let is_complete = |clang: &PathBuf| {
            let queries = ["-print-file-name=libc.a", "-print-libgcc-file-name", "-print-prog-name=wasm-ld"];
            queries.iter().all(|query| {
                tools::line(Command::new(clang).args([TARGET, query])).is_some_and(|file| Path::new(&file).is_file())
            })
        };
        tools::find("clang", None).filter(is_complete).map(Self).ok_or(MissingTool {
            what: "clang with wasi-libc",
            install: "apt-get install clang lld wasi-libc libclang-rt-dev-wasm32",
        })
    }
}

impl super::Toolchain for Clang {
    /// A project with a world exports its interfaces. A project without one is a program with `main`.
    fn build(&self, project: &Path, scratch: &Path) -> anyhow::Result<Vec<u8>> {
        let output = scratch.join("linked.wasm");
        let mut command = Command::new(&self.0);
        // Function names are kept, because they make the backtrace of a trap readable.
        command.args([TARGET, "-Wl,--strip-debug", "-o"]).arg(&output);
        if project.join(FLAGS).is_file() {
            command.arg(format!("@{FLAGS}"));
        }
        command.args(sources(project)?);
        let world = project.join("wit");
        if world.is_dir() {
            command.arg("-mexec-model=reactor").args(bindings(&world, &project.join(BINDINGS))?);
        }
        tools::run(&mut command, project)?;
        Ok(std::fs::read(output)?)
    }
}

/// Lists the C files of the project, sorted.
pub(super) fn sources(project: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(project).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let entries = entries.with_context(|| format!("cannot read {}", project.display()))?;
    let mut sources: Vec<PathBuf> = entries.iter().map(|entry| PathBuf::from(entry.file_name())).collect();
    sources.retain(|file| file.extension().is_some_and(|extension| extension == "c"));
    sources.sort();
    Ok(sources)
}

/// Generates the bindings of a world, and returns the files that must be compiled and linked with the project.
fn bindings(world: &Path, dir: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let (mut resolve, world) = super::read_world(world)?;
    let mut files = Files::default();
    wit_bindgen_c::Opts::default().build().generate(&mut resolve, world, &mut files)?;
    std::fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let mut linked = Vec::new();
    for (name, bytes) in files.iter() {
        let path = dir.join(name);
        std::fs::write(&path, bytes).with_context(|| format!("cannot write {}", path.display()))?;
        if path.extension().is_some_and(|extension| extension != "h") {
            linked.push(path);
        }
    }
    Ok(linked)
}
