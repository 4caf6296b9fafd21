//! Benchmark of Wasm containers: starts compared with Linux containers, compilation, requests compared with bare wasmtime and
//! hyper, a thousand idle pods, a busy neighbour, and dense pods.
//!
//! `cargo xtask bench wasm` takes some minutes and needs root and an otherwise idle machine. `--quick` is a short run, which
//! only shows that the benchmark works, and `--dense=10000` measures only that many dense containers.

mod bare_server;
mod compilation;
pub(crate) mod dense;
mod idle_pods;
mod neighbour;
mod requests;
mod starts;

use std::time::Duration;

use anyhow::Context;

use crate::common::table::{Table, load_average};
use crate::support::images::Images;

/// Size of a run.
#[derive(Clone, Copy, Debug)]
struct Workload {
    /// Pods of each kind.
    starts: usize,
    /// Compilations of each artifact.
    compiles: usize,
    /// Requests to each server.
    requests: usize,
    /// Idle pods that run at once.
    idle_pods: usize,
    /// Length of the measurement of idle pods.
    idle: Duration,
    /// Requests of a client beside a busy neighbour.
    latency_requests: usize,
    /// Dense containers.
    dense: usize,
    /// Whether only dense containers are measured.
    only_dense: bool,
}

impl Workload {
    /// A full run.
    const FULL: Self = Self {
        starts: 200,
        compiles: 5,
        requests: 40_000,
        idle_pods: 1000,
        idle: Duration::from_secs(60),
        latency_requests: 3000,
        dense: 1000,
        only_dense: false,
    };
    /// A short run, which only shows that the benchmark works.
    const QUICK: Self = Self {
        starts: 5,
        compiles: 1,
        requests: 500,
        idle_pods: 5,
        idle: Duration::from_secs(2),
        latency_requests: 100,
        dense: 60,
        only_dense: false,
    };

    fn from_arguments(arguments: &[String]) -> anyhow::Result<Self> {
        let mut workload = Self::FULL;
        for argument in arguments {
            match argument.as_str() {
                "--quick" => workload = Self::QUICK,
                other => {
                    let count = other.strip_prefix("--dense=").and_then(|count| count.parse().ok());
                    let unknown = || format!("unknown argument {other:?}: there are --quick and --dense=COUNT");
                    workload = Self {
                        dense: count.filter(|count| *count > 0).with_context(unknown)?,
                        only_dense: true,
                        ..workload
                    };
                }
            }
        }
        Ok(workload)
    }
}

/// Runs the benchmark.
pub(crate) fn run(arguments: &[String]) -> anyhow::Result<()> {
    let workload = Workload::from_arguments(arguments)?;
    anyhow::ensure!(nix::unistd::geteuid().is_root(), "pods need root: run the bench as root");
    let images = Images::serve();
    let tasks = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let before = load_average()?;
    let mut table = Table::default();
    tasks.block_on(async {
        tokio::select! {
            result = measure(workload, &images, &mut table) => result,
            _ = tokio::signal::ctrl_c() => anyhow::bail!("interrupted"),
        }
    })?;
    table.show(&before)?;
    Ok(())
}

async fn measure(workload: Workload, images: &Images, table: &mut Table) -> anyhow::Result<()> {
    let guest = images.guest("http-cases");
    if workload.only_dense {
        return dense::measure(workload, &guest, table).await;
    }
    compilation::measure(workload.compiles, table)?;
    starts::measure(workload.starts, &guest, &images.busybox(), table).await?;
    requests::measure(workload.requests, &guest, table).await?;
    neighbour::measure(workload.latency_requests, &guest, table).await?;
    idle_pods::measure(workload, &guest, table).await?;
    dense::measure(workload, &guest, table).await
}
