//! `cargo xtask pgo`: builds the binary with profile-guided optimization, in `target/pgo`.
//!
//! An instrumented binary runs the benchmark `training`, and counts how often each branch is taken. The second build uses
//! these counts for inlining, and the linker uses them to put the functions that have run next to each other.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

use crate::debug_build::{self, Scope};
use crate::workspace::Workspace;
use crate::{bench, dist_build, packages, process, report};

/// LLVM options that both builds need. The continuous mode of the counters does not support value profiling.
const COMMON_OPTIONS: [&str; 1] = ["-disable-vp"];
/// LLVM options of the instrumented build. Linux needs this one for the continuous mode.
const INSTRUMENTED_OPTIONS: [&str; 1] = ["-runtime-counter-relocation"];
/// LLVM options of the optimized build. By default, code that was rare during the training would be optimized for size,
/// although it may be what a user runs most.
const OPTIMIZED_OPTIONS: [&str; 2] = ["-profile-summary-cold-count=0", "-pgso-cold-code-only"];

/// Directory of the counters. The server's user must reach it, which rules out a clone in root's home directory.
const COUNTERS: &str = "/run/bireme-pgo";
/// Variable that would override that directory.
const PROFILE_VARIABLE: &str = "LLVM_PROFILE_FILE";
/// User that the server runs as.
const SERVER_USER: &str = "60999";
/// A crate of each kind of process: the server, the agent, a Wasm worker and the compiler.
const TRAINED_CRATES: [&str; 4] = ["scheduler", "agent", "wasmtime_wasi_http", "cranelift_codegen"];

/// Builds the optimized binary, and prints its path.
pub(crate) fn run(workspace: &Workspace) -> anyhow::Result<()> {
    anyhow::ensure!(packages::is_root(), "the training runs pods, so it needs root");
    packages::install_missing(&[packages::NFTABLES, packages::BUSYBOX])?;
    let profdata = install_profdata(workspace)?;

    let directory = workspace.target.join("pgo");
    let profile = directory.join("bireme.profdata");
    let (instrumented, optimized) = (directory.join("bireme-instrumented"), directory.join("bireme"));

    // `%c` selects the continuous mode, in which all processes count in a mapped file. Shims and workers could not write
    // their counters when they exit, because they are confined or killed.
    build(workspace, format!("-Cprofile-generate={COUNTERS}/%c"), &INSTRUMENTED_OPTIONS, &instrumented)?;
    create_counters(&instrumented)?;
    train(workspace, &instrumented)?;
    write_profile(&profdata, &profile)?;

    build(workspace, format!("-Cprofile-use={}", profile.display()), &OPTIMIZED_OPTIONS, &optimized)?;

    report(&optimized.display().to_string());
    Ok(())
}

/// Returns the path of the toolchain's `llvm-profdata`, whose version must match the compiler's LLVM.
fn install_profdata(workspace: &Workspace) -> anyhow::Result<PathBuf> {
    let program = Path::new(&ask_compiler(workspace, "target-libdir")?).with_file_name("bin").join("llvm-profdata");
    if !program.is_file() {
        process::run(process::command("rustup", &workspace.root).args(["component", "add", "llvm-tools"]))
            .with_context(|| format!("cannot install {}", program.display()))?;
    }
    Ok(program)
}

fn ask_compiler(workspace: &Workspace, item: &str) -> anyhow::Result<String> {
    process::output(process::command("rustc", &workspace.root).args(["--print", item]))
        .with_context(|| format!("`rustc --print {item}` failed"))
}

/// Builds the binary in the `dist` profile with a compiler flag and LLVM options, and copies it to `output`.
fn build(workspace: &Workspace, flag: String, options: &[&str], output: &Path) -> anyhow::Result<()> {
    let options = options.iter().chain(&COMMON_OPTIONS).map(|option| format!("-Cllvm-args={option}"));
    let flags: Vec<String> = std::iter::once(flag).chain(options).collect();
    let (host, directory) = (ask_compiler(workspace, "host-tuple")?, output.with_file_name("build"));

    let mut cargo = dist_build::command(workspace, &directory);
    // With an explicit target, the flags do not apply to build scripts and macros.
    process::run(cargo.args(["--target", &host]).env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f")))?;

    let built = directory.join(host).join(dist_build::PROFILE).join("bireme");
    fs::copy(&built, output).with_context(|| format!("cannot copy {} to {}", built.display(), output.display()))?;
    Ok(())
}

/// Creates the file of counters, and gives it to the server's user. All other processes open it as root.
fn create_counters(binary: &Path) -> anyhow::Result<()> {
    remove_counters()?;
    process::run(Command::new(binary).arg("--version").env_remove(PROFILE_VARIABLE))?;
    process::run(Command::new("chown").args(["--recursive", SERVER_USER, COUNTERS]))
}

fn remove_counters() -> anyhow::Result<()> {
    if Path::new(COUNTERS).exists() {
        fs::remove_dir_all(COUNTERS).with_context(|| format!("cannot remove {COUNTERS}"))?;
    }
    Ok(())
}

/// Runs the training with an instrumented binary.
fn train(workspace: &Workspace, binary: &Path) -> anyhow::Result<()> {
    // An unoptimized client is fast enough, and saves a third build with link-time optimization.
    let mut benchmarks = Command::new(debug_build::compile(workspace, Scope::Benchmarks)?.executable("benchmarks")?);
    benchmarks.arg("training").current_dir(&workspace.root);
    process::run(benchmarks.env(bench::MEASURED_BINARY, binary).env_remove(PROFILE_VARIABLE))
}

/// Converts the counters to a profile for the compiler.
fn write_profile(profdata: &Path, profile: &Path) -> anyhow::Result<()> {
    // `--sparse` omits the functions that never ran. They are then optimized as usual, and not for size.
    process::run(Command::new(profdata).args(["merge", "--sparse", COUNTERS, "--output"]).arg(profile))?;
    remove_counters()?;

    // A process that cannot open the counters runs without them, so only the profile shows it.
    let functions = process::output(Command::new(profdata).args(["show", "--covered"]).arg(profile));
    match untrained_crate(&functions.with_context(|| format!("cannot read {}", profile.display()))?) {
        Some(name) => {
            anyhow::bail!("the profile has nothing of the crate {name}: its process must be able to write {COUNTERS}")
        }
        None => Ok(()),
    }
}

/// Returns one of [`TRAINED_CRATES`] that no mangled name in a list of functions belongs to.
fn untrained_crate(functions: &str) -> Option<&'static str> {
    TRAINED_CRATES.into_iter().find(|name| !functions.contains(&format!("_ZN{}{name}", name.len())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_without_the_server_is_noticed() {
        let node = "agent.1-cgu.0;_ZN5agent4plan4plan17h1E\n_ZN18wasmtime_wasi_http2p24body17h2E\n\
                    _ZN17cranelift_codegen7context17h3E\n_ZN6bireme5roles9scheduler17h4E\n";
        assert_eq!(untrained_crate(node), Some("scheduler"));
        assert_eq!(untrained_crate(&format!("{node}_ZN9scheduler7cluster17h5E\n")), None);
    }
}
