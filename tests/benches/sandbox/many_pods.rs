//! Many pods at once: their start, and the CPU time and memory of idle ones.

use std::time::{Duration, Instant};

use super::Workload;
use crate::common::cluster_dir::{Cluster, ClusterDir};
use crate::common::cpu_time;
use crate::common::memory;
use crate::common::pods::{Kind, Pods, State};
use crate::common::table::{Table, progress};

/// Time until a cluster is idle.
const REST: Duration = Duration::from_secs(5);

pub(crate) async fn measure(workload: Workload, image: &str, table: &mut Table) -> anyhow::Result<()> {
    let cluster_dir = ClusterDir::new()?;
    let cluster = cluster_dir.up().await?;
    let mut pods = Pods::watch(&cluster.client).await?;
    let kind = Kind::linux(image);
    progress("pulling the image");
    pods.create(&kind.pod("first"), State::Running).await?;
    pods.delete("first").await?;
    for (at, size) in workload.batches.iter().enumerate() {
        let mut times = Vec::new();
        for round in 1..=workload.rounds {
            progress(&format!("{size} pods at once, round {round} of {}", workload.rounds));
            let names: Vec<String> = (0..*size).map(|at| format!("pod-{round}-{at}")).collect();
            let batch: Vec<_> = names.iter().map(|name| kind.pod(name)).collect();
            times.push(pods.create_all(&batch, State::Running).await?);
            if at + 1 == workload.batches.len() && round == workload.rounds {
                measure_idle(workload, &cluster, *size, table).await?;
            }
            pods.delete_all(&names).await?;
        }
        let plural = if *size == 1 { "pod" } else { "pods at once" };
        table.times(&format!("create → all Running seen by a watch, {size} Linux {plural}"), &times, "");
    }
    Ok(())
}

/// Measures the CPU time and memory of a node with idle pods.
async fn measure_idle(workload: Workload, cluster: &Cluster, pods: usize, table: &mut Table) -> anyhow::Result<()> {
    progress(&format!("measuring {pods} idle pods for {:?}", workload.idle));
    tokio::time::sleep(REST).await;
    let agent = memory::child(cluster.id(), "node-role")?;
    let (started, before) = (Instant::now(), cpu_time::of_process(agent)?);
    tokio::time::sleep(workload.idle).await;
    let used = cpu_time::of_process(agent)?.saturating_sub(before).div_f64(started.elapsed().as_secs_f64());
    table.times(&format!("CPU time per second of the agent, {pods} idle pods"), &[used], "");
    let shim = memory::linux_shim(cluster.id())?;
    table.size(&format!("PSS with {pods} pods, Linux pod: its shim"), shim, "0.3 MB");
    Ok(())
}
