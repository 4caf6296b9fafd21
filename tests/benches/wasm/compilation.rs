//! Compilation of artifacts of different sizes, and reads of the code from the cache.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::Context;
use wasm::{Cache, CompileLimits, Digest};

use crate::common::measured_binary;
use crate::common::table::{Table, progress};
use crate::support::repository;

/// Numbers of functions in generated modules, with about 60 bytes each.
const FUNCTIONS: [usize; 3] = [1_000, 10_000, 40_000];

pub(crate) fn measure(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let mut artifacts: Vec<PathBuf> =
        ["hello-module", "http-cases"].map(|name| repository(&format!("samples/fixtures/{name}.wasm"))).into();
    for functions in FUNCTIONS {
        let path = folder.path().join(format!("{functions}.wasm"));
        std::fs::write(&path, wat::parse_str(generate_module(functions)?)?)?;
        artifacts.push(path);
    }
    for artifact in &artifacts {
        let mut compiled = Vec::new();
        let mut cached = Vec::new();
        let size = std::fs::metadata(artifact)?.len();
        progress(&format!("compiling {size} bytes, {rounds} times"));
        for round in 0..rounds {
            let cache = Cache::open(&folder.path().join(format!("cache-{round}")))?;
            compiled.push(time(|| get_code(&cache, artifact))?);
            cached.push(time(|| get_code(&cache, artifact))?);
            std::fs::remove_dir_all(folder.path().join(format!("cache-{round}")))?;
        }
        table.times(&format!("compile {size} bytes in the confined child process"), &compiled, "");
        table.times("- read the code from the cache, with a check of its signature", &cached, "");
    }
    Ok(())
}

fn time(operation: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<std::time::Duration> {
    let started = Instant::now();
    operation()?;
    Ok(started.elapsed())
}

/// Compiles an artifact or reads its code from the cache, as a node does after a pull.
pub(crate) fn get_code(cache: &Cache, artifact: &Path) -> anyhow::Result<()> {
    let digest = Digest::of(&std::fs::read(artifact)?);
    cache
        .get_or_compile(&measured_binary(), artifact, digest, CompileLimits::default())
        .with_context(|| format!("cannot compile {}", artifact.display()))?;
    Ok(())
}

/// Returns a module of functions with a loop, some arithmetic, and a call of the previous one.
fn generate_module(functions: usize) -> anyhow::Result<String> {
    let mut text = String::from("(module (memory 1) (func $f0 (param i32) (result i32) local.get 0)\n");
    for at in 1..functions {
        let before = at - 1;
        writeln!(
            text,
            "(func $f{at} (param i32) (result i32) (local i32) (loop local.get 1 local.get 0 i32.load offset={at} i32.add \
             i32.const {at} i32.xor local.tee 1 local.get 0 i32.lt_u br_if 0) local.get 1 local.get 0 i32.store offset=8 \
             local.get 1 call $f{before})"
        )?;
    }
    write!(text, "(func (export \"_start\") i32.const 1 call $f{} drop))", functions - 1)?;
    Ok(text)
}
