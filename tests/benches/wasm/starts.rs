//! Starts of Wasm and Linux pods in turn.

use crate::common::cluster_dir::ClusterDir;
use crate::common::pods::{Kind, Pods, State};
use crate::common::table::{Table, progress};

pub(crate) async fn measure(count: usize, guest: &str, busybox: &str, table: &mut Table) -> anyhow::Result<()> {
    let cluster_dir = ClusterDir::new()?;
    let cluster = cluster_dir.up().await?;
    let mut pods = Pods::watch(&cluster.client).await?;
    let kinds = [Kind::wasm(guest), Kind::linux(busybox)];
    let mut times = [Vec::new(), Vec::new()];
    progress(&format!("{count} pods of each kind, in turn"));
    // The first round does not count, because it pulls and compiles.
    for at in 0..=count {
        for (kind, times) in kinds.iter().zip(&mut times) {
            let name = format!("{}-{at}", kind.name);
            times.push(pods.create(&kind.pod(&name), State::Running).await?);
            pods.delete(&name).await?;
        }
    }
    for ((kind, times), goal) in kinds.iter().zip(&times).zip(["15 ms", "60 ms"]) {
        let label = format!("create → Running seen by a watch, {} pods in turn, image present", kind.name);
        table.times(&label, &times[1..], goal);
    }
    Ok(())
}
