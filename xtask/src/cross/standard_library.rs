//! Rust's standard library for another architecture: from rustup, or built from source where rustup cannot download it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::Context;
use serde_json::Value;

use crate::tools::Scratch;
use crate::workspace::Workspace;
use crate::{conda, process, report};

/// The options of the published library that affect its users.
const FLAGS: &str = "-Zforce-unstable-if-unmarked -Cembed-bitcode=yes -Cforce-unwind-tables=yes --cap-lints=allow";

/// Installs the library if it is missing. Returns its sysroot, or `None` if the toolchain has it.
pub(super) fn install(workspace: &Workspace) -> anyhow::Result<Option<PathBuf>> {
    let target = workspace.architecture.target();
    let rustc = |arguments: &[&str]| {
        process::output(process::command("rustc", &workspace.root).args(arguments)).context("cannot run rustc")
    };
    if Path::new(&rustc(&["--print", "target-libdir", "--target", &target])?).is_dir() {
        return Ok(None);
    }

    let version = rustc(&["--version"])?;
    let version = version.split(' ').nth(1).context("rustc does not print its version")?;
    let sysroot = workspace.tools().join(format!("sysroot-{version}-{}", workspace.architecture.machine));
    if sysroot.is_dir() {
        return Ok(Some(sysroot));
    }
    if process::succeeds(process::command("rustup", &workspace.root).args(["target", "add", &target])) {
        return Ok(None);
    }

    report(&format!("`rustup target add {target}` failed: building the standard library from source"));
    build(workspace, version, &sysroot).context("cannot build the standard library, which needs micromamba")?;
    Ok(Some(sysroot))
}

fn build(workspace: &Workspace, version: &str, sysroot: &Path) -> anyhow::Result<()> {
    let scratch = Scratch::create(&workspace.tools())?;
    let source = scratch.0.join("source");
    conda::install(&source, &["--no-deps", &format!("rust-src={version}")])?;

    let target = workspace.architecture.target();
    let output = scratch.0.join("build");
    let mut cargo = process::cargo(&workspace.root);
    cargo.env("RUSTC_BOOTSTRAP", "1").env("RUSTFLAGS", FLAGS).stderr(Stdio::inherit());
    cargo.args([
        "build",
        "--locked",
        "--release",
        "--features=backtrace",
        "--message-format=json",
        "--target",
        &target,
    ]);
    cargo.arg(format!("--config=target.{target}.linker='{}'", super::LINKER)).arg("--target-dir").arg(&output);
    cargo.arg("--manifest-path").arg(source.join("lib/rustlib/src/rust/library/sysroot/Cargo.toml"));
    let messages = process::output(&mut cargo).context("cargo failed")?;

    let libraries = scratch.unpacked().join("lib/rustlib").join(&target).join("lib");
    fs::create_dir_all(&libraries).with_context(|| format!("cannot create {}", libraries.display()))?;
    for line in messages.lines() {
        let message: Value = serde_json::from_str(line)?;
        let files = message["filenames"].as_array().into_iter().flatten().filter_map(Value::as_str).map(Path::new);
        for file in files.filter(|file| file.starts_with(output.join(&target))) {
            if file.extension().is_some_and(|extension| extension == "rlib" || extension == "rmeta") {
                let name = file.file_name().unwrap_or_default();
                fs::copy(file, libraries.join(name)).with_context(|| format!("cannot copy {}", file.display()))?;
            }
        }
    }
    fs::rename(scratch.unpacked(), sysroot).context("cannot move the library into the tools")
}
