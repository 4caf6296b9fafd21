//! Wasm pods beside bare sandboxes, which have the same isolation and do nothing else, and beside pods that each
//! use objects of their own.
//!
//! `cargo xtask bench floor` takes about four minutes and needs root and an otherwise idle machine. The sandboxes are those of
//! the example `sandboxes`.

mod bare_sandboxes;
mod own_objects;

use std::time::Duration;

use kube::Client;
use serde_json::Value;

use crate::common::cluster_dir::ClusterDir;
use crate::common::pods::{Kind, Pods, State};
use crate::common::table::{Table, load_average, progress};
use crate::common::{cpu_time, memory};
use crate::support::images::Images;
use bare_sandboxes::BareSandboxes;

/// Number of pods that are started one after another, and the pause between them.
const SERIAL_PODS: usize = 40;
const PAUSE: Duration = Duration::from_millis(50);
/// Number of pods that are started in batches, and the size of a batch.
const PODS: usize = 1000;
const BATCH: usize = 50;
/// Number of the first and of the last of these pods whose rates are compared.
const EDGE_PODS: usize = 100;
/// Time until the kernel has finished its deferred work.
const REST: Duration = Duration::from_secs(10);

/// Runs the benchmark.
pub(crate) fn run(arguments: &[String]) -> anyhow::Result<()> {
    anyhow::ensure!(arguments.is_empty(), "unknown arguments {arguments:?}: this benchmark has no options");
    anyhow::ensure!(nix::unistd::geteuid().is_root(), "pods need root: run the benchmark as root");
    let images = Images::serve();
    let kind = Kind::wasm(&images.guest("http-cases"));
    let tasks = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let load_before = load_average()?;

    let mut table = Table::default();
    let measurements = async {
        measure_sandboxes(&mut table).await?;
        measure_pods("Wasm pod", async |_, _| Ok(()), &kind, &mut table).await?;
        measure_pods("Wasm pod with its own objects", own_objects::create_for, &kind, &mut table).await
    };
    tasks.block_on(async {
        tokio::select! {
            result = measurements => result,
            _ = tokio::signal::ctrl_c() => anyhow::bail!("interrupted"),
        }
    })?;
    table.show(&load_before)
}

async fn measure_sandboxes(table: &mut Table) -> anyhow::Result<()> {
    let mut sandboxes = BareSandboxes::new()?;
    measure("bare sandbox", async |count| sandboxes.start(count), table).await
}

/// Measures pods on a new cluster. `prepare` runs for each pod before the time of its start is taken.
async fn measure_pods(
    name: &str,
    prepare: impl AsyncFn(&mut Value, &Client) -> anyhow::Result<()>,
    kind: &Kind,
    table: &mut Table,
) -> anyhow::Result<()> {
    let dir = ClusterDir::new()?;
    dir.configure(&format!("node: {{maxPods: {}}}", SERIAL_PODS + PODS + BATCH))?;
    let cluster = dir.up().await?;
    let mut pods = Pods::watch(&cluster.client).await?;
    let server = memory::child(cluster.id(), "server-role")?;

    let (mut numbers, mut server_time) = (0.., Duration::ZERO);
    let start = async |count| {
        let before = cpu_time::of_process(server)?;
        let mut batch: Vec<_> =
            numbers.by_ref().take(count).map(|number| kind.pod(&format!("pod-{number:04}"))).collect();
        for pod in &mut batch {
            prepare(pod, &cluster.client).await?;
        }

        let took = pods.create_all(&batch, State::Running).await?;
        if count == BATCH {
            server_time += cpu_time::of_process(server)?.saturating_sub(before);
        }
        Ok(took)
    };
    measure(name, start, table).await?;
    table.times("- CPU time for each in the server", &[server_time / u32::try_from(PODS)?], "");
    Ok(())
}

/// Adds the rows for one kind of pod. `start` starts a number of them at once, and returns the time until all run.
async fn measure(
    name: &str,
    mut start: impl AsyncFnMut(usize) -> anyhow::Result<Duration>,
    table: &mut Table,
) -> anyhow::Result<()> {
    progress(&format!("starting one {name} at a time"));
    // The first start may pull and compile.
    start(1).await?;
    tokio::time::sleep(REST).await;
    let mut serial = Vec::new();
    for _ in 0..SERIAL_PODS {
        serial.push(start(1).await?);
        tokio::time::sleep(PAUSE).await;
    }
    table.times(&format!("one {name}"), &serial, "10 ms");

    progress(&format!("starting {PODS} more"));
    let (free, before) = (memory::available()?, cpu_time::of_machine()?);
    let mut batches = Vec::new();
    for _ in 0..PODS / BATCH {
        batches.push(start(BATCH).await?);
    }
    let after = cpu_time::of_machine()?;
    tokio::time::sleep(REST).await;
    let used_memory = free.saturating_sub(memory::available()?);

    let (count, edge) = (u32::try_from(PODS)?, EDGE_PODS / BATCH);
    table.rate(&format!("- {PODS} more, {BATCH} at once"), PODS, batches.iter().sum(), "200/s");
    table.rate(&format!("- the first {EDGE_PODS}"), EDGE_PODS, batches.iter().take(edge).sum(), "");
    table.rate(&format!("- the last {EDGE_PODS}"), EDGE_PODS, batches.iter().rev().take(edge).sum(), "");
    table.size("- decrease of the machine's free memory for each", used_memory / u64::from(count), "0.9 MB");
    table.times("- CPU time for each in the kernel", &[after.kernel.saturating_sub(before.kernel) / count], "");
    table.times("- CPU time for each in user space", &[after.user.saturating_sub(before.user) / count], "");
    Ok(())
}
