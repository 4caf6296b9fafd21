//! Benchmark of the API over HTTPS: reads, lists, writes and watches by 1, 16 and 64 clients, the memory of a stored pod and of
//! an idle watcher, and syncs of the disk. The same writes go to etcd and to a kube-apiserver, if they are installed;
//! `KUBE_APISERVER` may name the latter.
//!
//! `cargo xtask bench api` takes some minutes and needs root and an otherwise idle machine: clients and server share it. The
//! load average is printed with the results. `--quick` is a short run, which only shows that the benchmark works;
//! `--part=flood` measures one part.

mod admission;
mod comparison;
mod custom;
mod flood;
mod reads;
mod watches;
mod workload;
mod writes;

use crate::common::cluster_dir::ClusterDir;
use crate::common::disk;
use crate::common::memory;
use crate::common::table::{Table, load_average};
use crate::common::target::Target;
use workload::{Part, Workload};

/// Runs the benchmark.
pub(crate) fn run(arguments: &[String]) -> anyhow::Result<()> {
    let workload = Workload::from_arguments(arguments)?;
    anyhow::ensure!(nix::unistd::geteuid().is_root(), "clusters with a node need root: run the bench as root");
    let tasks = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let before = load_average()?;
    let mut table = Table::default();
    let outcome = tasks.block_on(async {
        tokio::select! {
            outcome = measure(workload, &mut table) => outcome,
            _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
        }
    });
    // Show the measurements even if a later one failed.
    table.show(&before)?;
    if let Some(missing) = outcome? {
        println!("{missing}");
    }
    Ok(())
}

/// Runs all measurements. Returns a note about programs that are missing for the comparison.
async fn measure(workload: Workload, table: &mut Table) -> anyhow::Result<Option<String>> {
    let cluster_dir = ClusterDir::new()?;
    let cluster = cluster_dir.up().await?;
    let target = Target::from_kubeconfig(&cluster_dir.kubeconfig()).await?;
    if workload.includes(Part::Pods) {
        writes::pods(workload, &target, cluster.id(), table).await?;
        reads::measure(workload, &target, cluster.id(), table).await?;
    }
    if workload.includes(Part::ConfigMaps) {
        writes::config_maps(workload, &target, "", table).await?;
    }
    if workload.includes(Part::Custom) {
        custom::measure(workload, &target, memory::child(cluster.id(), "server-role")?, "", table).await?;
    }
    if workload.includes(Part::Watches) {
        watches::measure(workload, &target, cluster.id(), table).await?;
    }
    if workload.includes(Part::Flood) {
        flood::measure(workload, &target, "", table).await?;
    }
    if workload.includes(Part::Admission) {
        admission::measure(workload, &target, &cluster_dir.data(), table).await?;
    }
    drop(cluster);
    let missing = comparison::measure(workload, &cluster_dir.data(), table).await?;
    table.times(
        "4 KiB append + fdatasync on the same disk",
        &disk::measure_syncs(&cluster_dir.data(), workload.syncs)?,
        "",
    );
    Ok(missing)
}
