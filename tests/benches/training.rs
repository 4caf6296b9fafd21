//! The workload from which `cargo xtask pgo` takes its profile. Code that runs often here gets faster in a release.

use anyhow::Context;

use crate::common::table::progress;
use crate::support::repository;
use crate::wasm::compilation;
use crate::{api, headline, workloads};

/// Number of times that each guest is compiled, so that the compiler has a share of the profile like the other parts.
const COMPILATIONS: usize = 6;

/// Runs the workload.
pub(crate) fn run(arguments: &[String]) -> anyhow::Result<()> {
    anyhow::ensure!(arguments.is_empty(), "unknown arguments {arguments:?}: the training has no options");

    headline::run(&[])?;
    api::run(&["--quick"].map(String::from))?;
    workloads::run(&["--part=rollout", "--pods=2000", "--nodes=200"].map(String::from))?;

    progress("compiling guests");
    (0..COMPILATIONS).try_for_each(|_| compile_guests())
}

/// Compiles sample guests of different interfaces, with an empty cache.
fn compile_guests() -> anyhow::Result<()> {
    let guests = ["conformance-preview1", "conformance-preview2", "preview3-http", "sql-http", "storage-cli"];
    for guest in guests {
        let folder = tempfile::tempdir().context("cannot create a directory for compiled code")?;
        let artifact = repository(&format!("samples/fixtures/{guest}.wasm"));
        compilation::get_code(&wasm::Cache::open(folder.path())?, &artifact)?;
    }
    Ok(())
}
