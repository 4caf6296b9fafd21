//! Benchmark of Linux containers: single ones compared with runc and crun, many pods at once, and idle pods.
//!
//! `cargo xtask bench sandbox` takes some minutes and needs root, an otherwise idle machine, and Debian's packages `runc` and
//! `crun`. `--quick` is a short run, which only shows that the benchmark works.

mod many_pods;
mod other_runtimes;
mod single_containers;

use std::time::Duration;

use crate::common::table::{Table, load_average};
use crate::support::images::Images;

/// Size of a run.
#[derive(Clone, Copy, Debug)]
struct Workload {
    /// Containers of each runtime.
    runs: usize,
    /// Numbers of pods that are started at once.
    batches: &'static [usize],
    /// Starts of each batch.
    rounds: usize,
    /// Length of the measurement of idle pods.
    idle: Duration,
}

impl Workload {
    /// A full run. A node has at most 110 pods.
    const FULL: Self = Self { runs: 100, batches: &[1, 10, 110], rounds: 5, idle: Duration::from_secs(60) };
    /// A short run, which only shows that the benchmark works.
    const QUICK: Self = Self { runs: 3, batches: &[1, 5], rounds: 1, idle: Duration::from_secs(2) };

    fn from_arguments(arguments: &[String]) -> anyhow::Result<Self> {
        let mut workload = Self::FULL;
        for argument in arguments {
            match argument.as_str() {
                "--quick" => workload = Self::QUICK,
                other => anyhow::bail!("unknown argument {other:?}: there is only --quick"),
            }
        }
        Ok(workload)
    }
}

/// Runs the benchmark.
pub(crate) fn run(arguments: &[String]) -> anyhow::Result<()> {
    let workload = Workload::from_arguments(arguments)?;
    anyhow::ensure!(nix::unistd::geteuid().is_root(), "containers need root: run the bench as root");
    let images = Images::serve();
    let image = images.busybox();
    let tasks = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let before = load_average()?;
    let mut table = Table::default();
    tasks.block_on(async {
        tokio::select! {
            result = measure(workload, &image, &mut table) => result,
            _ = tokio::signal::ctrl_c() => anyhow::bail!("interrupted"),
        }
    })?;
    table.show(&before)?;
    Ok(())
}

async fn measure(workload: Workload, image: &str, table: &mut Table) -> anyhow::Result<()> {
    single_containers::measure(workload.runs, image, table).await?;
    many_pods::measure(workload, image, table).await
}
