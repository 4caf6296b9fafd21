//! `cargo xtask fuzz`: builds the fuzz targets with coverage counters, and runs libFuzzer on them.
//!
//! It uses the pinned stable toolchain: `-C` options turn on LLVM's coverage pass, and cargo builds libFuzzer, which is C++. The
//! corpus stays in the target directory's `fuzz`. Inputs that fail are printed; add them to the seeds with the fix.

use std::path::PathBuf;

use anyhow::Context;

use crate::workspace::Workspace;
use crate::{process, report};

/// Default time for each target: long enough to find errors of a change.
const SECONDS: &str = "60";
/// Coverage counters at every edge and comparison, as in cargo-fuzz, but without sanitizers, which need a nightly toolchain.
const COVERAGE: &str = "-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares -Ccodegen-units=1";
/// Limits for an input: its length in bytes, the time in seconds, and the memory in megabytes.
const LIMITS: [&str; 3] = ["-max_len=8192", "-timeout=10", "-rss_limit_mb=2048"];
/// Targets that need the node's crates.
const NODE_TARGETS: [&str; 15] = [
    "request-target",
    "forwarded-for",
    "proxy-header",
    "frame",
    "daemon-frame",
    "inspector-message",
    "store-message",
    "sql-script",
    "mysql",
    "log-entries",
    "log-output",
    "docker-body",
    "docker-parameter",
    "policy-metadata",
    "rewinding",
];

/// Runs one target, or all one after another, up to the first input that fails.
pub(crate) fn run(workspace: &Workspace, target: Option<&str>, seconds: Option<&str>) -> anyhow::Result<()> {
    let seconds: u32 = seconds.unwrap_or(SECONDS).parse().context("the time must be a number of seconds")?;
    let seeds = workspace.root.join("tests/fuzz/seeds");
    let mut names = Vec::new();
    for entry in std::fs::read_dir(&seeds).with_context(|| format!("cannot list {}", seeds.display()))? {
        names.push(entry.context("cannot list the targets")?.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    names.retain(|name| target.is_none_or(|target| target == name));
    anyhow::ensure!(!names.is_empty(), "no such target: tests/fuzz/seeds has a folder for each");
    let binary = build(workspace, names.iter().any(|name| NODE_TARGETS.contains(&name.as_str())))?;
    for name in &names {
        let corpus = workspace.target.join("fuzz/corpus").join(name);
        std::fs::create_dir_all(&corpus).with_context(|| format!("cannot create {}", corpus.display()))?;
        report(&format!("{name}: {seconds} seconds"));
        let failures = workspace.target.join("fuzz").join(format!("{name}-"));
        let mut engine = process::command(&binary.to_string_lossy(), &workspace.root);
        engine.env("BIREME_FUZZ_TARGET", name).arg(&corpus).arg(seeds.join(name)).args(LIMITS);
        engine.arg(format!("-max_total_time={seconds}")).arg(format!("-artifact_prefix={}", failures.display()));
        process::run(engine.arg("-print_final_stats=1")).with_context(|| {
            format!("target {name} failed: see above, and add the input to tests/fuzz/seeds/{name}")
        })?;
    }
    Ok(())
}

/// Builds the binary with libFuzzer. The option `--target` keeps the counters out of build scripts and macros.
fn build(workspace: &Workspace, node: bool) -> anyhow::Result<PathBuf> {
    let version = process::output(process::command("rustc", &workspace.root).arg("-vV")).context("cannot run rustc")?;
    let host = version.lines().find_map(|line| line.strip_prefix("host: ")).context("rustc does not print its host")?;
    let folder = workspace.target.join("fuzz/build");
    let mut cargo = process::cargo(&workspace.root);
    cargo.args(["build", "--locked", "--package", "fuzz", "--bin", "fuzz", "--no-default-features", "--target", host]);
    cargo.args(["--features", if node { "engine,node" } else { "engine" }]).arg("--target-dir").arg(&folder);
    // Optimized, but with debug assertions.
    cargo.env("RUSTFLAGS", COVERAGE).env("CARGO_PROFILE_DEV_OPT_LEVEL", "1");
    report("building the fuzz targets (libFuzzer needs a C++ compiler)");
    process::run(&mut cargo)?;
    Ok(folder.join(host).join("debug/fuzz"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_targets_are_those_behind_the_feature() {
        let source = std::fs::read_to_string(Workspace::find().unwrap().root.join("tests/fuzz/src/lib.rs")).unwrap();
        let gated = source.split(r#"#[cfg(feature = "node")]"#);
        let names = gated.filter_map(|item| item.trim_start().strip_prefix("Target {")?.split('"').nth(1));
        assert_eq!(names.collect::<Vec<_>>(), NODE_TARGETS);
    }
}
