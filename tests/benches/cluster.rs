//! Benchmark of a whole cluster: its start, the creation of pods, memory, and the size of the binary, each with its goal.
//!
//! `cargo xtask bench cluster` takes a few minutes and needs root and an otherwise idle machine. The load average is printed
//! with the results. `--quick` is a short run, which only shows that the benchmark works.

mod on_demand;

use std::time::Duration;

use anyhow::Context;

use crate::common::cluster_dir::ClusterDir;
use crate::common::disk;
use crate::common::measured_binary;
use crate::common::memory;
use crate::common::pods::{Kind, Pods, State};
use crate::common::table::{Table, load_average, progress};
use crate::support::images::Images;

/// Time until a cluster is idle and its memory is read.
const REST: Duration = Duration::from_secs(5);

/// Size of a run.
#[derive(Clone, Copy, Debug)]
struct Workload {
    starts: usize,
    pods: usize,
    /// Pods of each kind that run while memory is read.
    running_pods: usize,
    syncs: usize,
}

impl Workload {
    /// A full run.
    const FULL: Self = Self { starts: 5, pods: 200, running_pods: 50, syncs: 500 };
    /// A short run, which only shows that the benchmark works.
    const QUICK: Self = Self { starts: 1, pods: 5, running_pods: 3, syncs: 20 };

    fn from_arguments(arguments: &[String]) -> anyhow::Result<Self> {
        let mut workload = Self::FULL;
        for argument in arguments {
            match argument.as_str() {
                "--quick" => workload = Self::QUICK,
                other => anyhow::bail!("unknown argument {other:?}: the only one is --quick"),
            }
        }
        Ok(workload)
    }
}

/// Runs the benchmark.
pub(crate) fn run(arguments: &[String]) -> anyhow::Result<()> {
    let workload = Workload::from_arguments(arguments)?;
    anyhow::ensure!(nix::unistd::geteuid().is_root(), "clusters with a node need root: run the bench as root");
    let images = Images::serve();
    let http = images.guest("http-cases");
    let kinds = [Kind::wasm(&http), Kind::linux(&images.busybox())];
    let tasks = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let before = load_average()?;
    let table = tasks.block_on(async {
        tokio::select! {
            table = measure(workload, &http, &kinds) => table,
            _ = tokio::signal::ctrl_c() => anyhow::bail!("interrupted"),
        }
    })?;
    table.show(&before)?;
    Ok(())
}

/// Runs all measurements.
async fn measure(workload: Workload, http: &str, kinds: &[Kind; 2]) -> anyhow::Result<Table> {
    let mut table = Table::default();
    cold_starts(workload, &mut table).await?;
    let cluster_dir = ClusterDir::new()?;
    progress("pulling the images");
    {
        let cluster = cluster_dir.up().await?;
        let mut pods = Pods::watch(&cluster.client).await?;
        for kind in kinds {
            pods.create(&kind.pod("first"), State::Running).await?;
            pods.delete("first").await?;
        }
    }
    starts_to_pods(workload, &cluster_dir, kinds, &mut table).await?;
    let cluster = cluster_dir.up().await?;
    let mut pods = Pods::watch(&cluster.client).await?;
    progress("reading memory with few pods, then with many");
    for kind in kinds {
        pods.create(&kind.pod(kind.name), State::Ready).await?;
    }
    tokio::time::sleep(REST).await;
    let memory = memory::read(cluster.id())?;
    let names: Vec<_> = (0..workload.running_pods)
        .flat_map(|at| kinds.each_ref().map(|kind| (kind, format!("{}-{at}", kind.name))))
        .collect();
    for (kind, name) in &names {
        pods.create(&kind.pod(name), State::Ready).await?;
    }
    tokio::time::sleep(REST).await;
    let with_pods = memory::read(cluster.id())?;
    for (_, name) in &names {
        pods.delete(name).await?;
    }
    serial_pods(workload, &mut pods, kinds, &mut table).await?;
    progress("first connections to a Deployment without pods");
    let first = on_demand::measure(&cluster.client, http, workload.starts * 4).await?;
    table.times("connection to a Wasm Deployment without pods → first byte of the answer", &first, "50 ms");
    tokio::time::sleep(REST).await;
    table.memory(&memory, &with_pods, &memory::read(cluster.id())?);
    table.binary(&std::fs::metadata(measured_binary()).context("cannot read the size of the binary")?);
    table.times(
        "4 KiB append + fdatasync on the same disk",
        &disk::measure_syncs(&cluster_dir.data(), workload.syncs)?,
        "",
    );
    Ok(table)
}

/// Measures starts with empty data directories.
async fn cold_starts(workload: Workload, table: &mut Table) -> anyhow::Result<()> {
    let mut times = Vec::new();
    for at in 1..=workload.starts {
        progress(&format!("start {at} of {} on an empty data directory", workload.starts));
        let cluster_dir = ClusterDir::new()?;
        times.push(cluster_dir.up().await?.api_ready);
    }
    table.times("`bireme up`, empty data directory → /readyz succeeds", &times, "0.3 s");
    Ok(())
}

/// Measures starts with a data directory that has the images, until a pod of each kind is ready.
async fn starts_to_pods(
    workload: Workload,
    cluster_dir: &ClusterDir,
    kinds: &[Kind; 2],
    table: &mut Table,
) -> anyhow::Result<()> {
    let mut restarts = Vec::new();
    let mut rows = Vec::new();
    for (kind, goal) in kinds.iter().zip(["0.5 s", "0.7 s"]) {
        let mut ready = Vec::new();
        for at in 1..=workload.starts {
            progress(&format!("start {at} of {} to a ready {} pod", workload.starts, kind.name));
            let cluster = cluster_dir.up().await?;
            restarts.push(cluster.api_ready);
            let mut pods = Pods::watch(&cluster.client).await?;
            pods.create(&kind.pod("first"), State::Ready).await?;
            ready.push(cluster.started.elapsed());
            pods.delete("first").await?;
        }
        rows.push((format!("… → first {} pod created and Ready, image pulled before", kind.name), ready, goal));
    }
    table.times("`bireme up`, second start of a data directory → /readyz succeeds", &restarts, "0.3 s");
    rows.iter().for_each(|(label, ready, goal)| table.times(label, ready, goal));
    Ok(())
}

/// Measures pods that are created and deleted one after another.
async fn serial_pods(workload: Workload, pods: &mut Pods, kinds: &[Kind; 2], table: &mut Table) -> anyhow::Result<()> {
    for (kind, goal) in kinds.iter().zip(["15 ms", "60 ms"]) {
        progress(&format!("{} {} pods, one after another", workload.pods, kind.name));
        let mut created = Vec::new();
        // The first pod does not count, because it opens connections.
        for at in 0..=workload.pods {
            let name = format!("pod-{at}");
            created.push(pods.create(&kind.pod(&name), State::Running).await?);
            pods.delete(&name).await?;
        }
        let label = format!("create → Running seen by a watch, serial {} pods, image present", kind.name);
        table.times(&label, &created[1..], goal);
    }
    Ok(())
}
