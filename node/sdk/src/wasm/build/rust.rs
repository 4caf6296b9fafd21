//! Builds projects in Rust with cargo.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context;
use serde::Deserialize;

use super::tools::{self, MissingTool};

/// Target of Rust for WASI 0.2.
const TARGET: &str = "wasm32-wasip2";
/// Debian's compiler. It has no standard library for the target, but Debian has the source of one.
const DEBIAN: &str = "/usr/bin/rustc";
const DEBIAN_SOURCE: &str = "/usr/lib/rustlib/src/rust/library/std";
/// Debian's wasi-libc, with which that library is linked.
const LIBC: &str = "/usr/lib/wasm32-wasi";

/// Toolchain, by the origin of its standard library for the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RustToolchain {
    /// The standard library is installed, as after `rustup target add`.
    Installed,
    /// The standard library is built with the project, from Debian's source with Debian's compiler.
    Debian,
}

impl RustToolchain {
    pub(super) fn find(project: &Path) -> Result<Self, MissingTool> {
        tools::find("cargo", None)
            .ok_or(MissingTool { what: "cargo", install: "install Rust from https://rustup.rs" })?;
        let library = |compiler: &Path| {
            let mut command = Command::new(compiler);
            command.current_dir(project).args(["--print", "target-libdir", "--target", TARGET]);
            tools::line(&mut command).map(PathBuf::from)
        };
        let compiler = std::env::var_os("RUSTC").map_or_else(|| "rustc".into(), PathBuf::from);
        if library(&compiler).is_some_and(|dir| dir.is_dir()) {
            return Ok(Self::Installed);
        }
        let requirements =
            [Path::new(DEBIAN_SOURCE).is_dir(), Path::new(LIBC).is_dir(), tools::find("wasm-ld", None).is_some()];
        // A compiler that is too old does not support the target.
        if requirements == [true; 3] && library(Path::new(DEBIAN)).is_some() {
            return Ok(Self::Debian);
        }
        Err(MissingTool {
            what: "Rust's standard library for wasm32-wasip2",
            install: "rustup target add wasm32-wasip2   # or, on Debian: apt-get install rustc-web rust-web-src wasi-libc lld",
        })
    }
}

/// Output of `cargo metadata`.
#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    manifest_path: PathBuf,
    targets: Vec<Target>,
}

#[derive(Deserialize)]
struct Target {
    name: String,
    kind: Vec<String>,
}

impl Target {
    fn is(&self, kind: &str) -> bool {
        self.kind.iter().any(|own| own == kind)
    }
}

/// A line of cargo's JSON output.
#[derive(Deserialize)]
struct Message {
    #[serde(default)]
    filenames: Vec<PathBuf>,
}

impl super::Toolchain for RustToolchain {
    fn build(&self, project: &Path, _scratch: &Path) -> anyhow::Result<Vec<u8>> {
        let target = target(project)?;
        let mut command = Command::new("cargo");
        command.args(["rustc", "--release", "--target", TARGET, "--message-format", "json-render-diagnostics"]);
        match target.is("bin") {
            true => command.args(["--bin", &target.name]),
            false => command.arg("--lib"),
        };
        if *self == Self::Debian {
            // Not crt1-command.o, because with that every export runs the constructors, also exports that the host
            // calls in between.
            debian(&mut command, if target.is("bin") { "crt1.o" } else { "crt1-reactor.o" });
        }
        let messages = output(&mut command, project)?;
        let messages = messages.lines().filter_map(|line| serde_json::from_str::<Message>(line).ok());
        let mut files = messages.flat_map(|message| message.filenames);
        let output = files.rfind(|file| file.extension().is_some_and(|extension| extension == "wasm"));
        let output = output.context("cargo built no .wasm file")?;
        std::fs::read(&output).with_context(|| format!("cannot read {}", output.display()))
    }
}

/// Makes Debian's compiler build the standard library as well, and link everything with Debian's libc.
fn debian(command: &mut Command, start: &str) {
    // Unstable features are used only to build that library; the compiler is a stable release.
    command.env("RUSTC", DEBIAN).env("RUSTC_BOOTSTRAP", "1").env("CARGO_TARGET_WASM32_WASIP2_LINKER", "wasm-ld");
    command.args(["-Z", "build-std=std,panic_abort", "--", "-C", "link-self-contained=no", "-L", LIBC]);
    command.args(["-C", &format!("link-arg={LIBC}/{start}"), "-C", "link-arg=-lc"]);
}

/// Finds the only program or component library of the package.
fn target(project: &Path) -> anyhow::Result<Target> {
    let metadata = output(Command::new("cargo").args(["metadata", "--no-deps", "--format-version", "1"]), project)?;
    let metadata: Metadata = serde_json::from_str(&metadata).context("cannot parse the output of cargo metadata")?;
    let manifest = project.join("Cargo.toml");
    let package = metadata.packages.into_iter().find(|package| package.manifest_path == manifest);
    let package = package
        .with_context(|| format!("{} has no package: specify the directory of a package", manifest.display()))?;
    let mut targets = package.targets;
    targets.retain(|target| target.is("bin") || target.is("cdylib"));
    let names: Vec<&str> = targets.iter().map(|target| target.name.as_str()).collect();
    anyhow::ensure!(
        names.len() == 1,
        "{}: expected one binary or one library with `crate-type = [\"cdylib\"]`, found {}",
        manifest.display(),
        if names.is_empty() { "none".to_owned() } else { names.join(", ") }
    );
    Ok(targets.swap_remove(0))
}

/// Runs cargo and returns its standard output. Its messages for people go to standard error.
fn output(cargo: &mut Command, project: &Path) -> anyhow::Result<String> {
    let output = cargo.current_dir(project).stdin(Stdio::null()).stderr(Stdio::inherit()).output();
    let output = output.context("cannot start cargo")?;
    anyhow::ensure!(output.status.success(), "cargo failed with {}", output.status);
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
