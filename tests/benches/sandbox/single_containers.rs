//! `/bin/true` in a container, from its creation to its end, compared with runc and crun.

use std::time::{Duration, Instant};

use anyhow::Context;
use nix::sys::resource::{UsageWho, getrusage};
use runtime_contract::Runtime;

use super::other_runtimes::{Cost, OtherRuntime, duration};
use crate::common::cpu_time;
use crate::common::node::{Node, container};
use crate::common::table::{Table, progress};

/// Longest wait for the end of a container. One that takes longer hangs.
const LIMIT: Duration = Duration::from_secs(60);

/// Runs the runtimes in turn, so that disturbances of the machine affect all alike.
pub(crate) async fn measure(runs: usize, image: &str, table: &mut Table) -> anyhow::Result<()> {
    let folder = tempfile::Builder::new().prefix("bireme-bench-").tempdir().context("cannot create a directory")?;
    let others = [OtherRuntime::new("runc", folder.path())?, OtherRuntime::new("crun", folder.path())?];
    let mut node = Node::start(folder.path(), image).await?;
    progress(&format!("{runs} containers each of Bireme, runc and crun, in turn"));
    let mut costs: [Vec<Cost>; 3] = Default::default();
    // The first container of each does not count, because it fills caches.
    for number in 0..=runs {
        let round = [node.run(number).await?, others[0].run(number)?, others[1].run(number)?];
        if number > 0 {
            costs.iter_mut().zip(round).for_each(|(costs, cost)| costs.push(cost));
        }
    }
    node.end()?;
    let names = ["bireme, in a running pod".to_owned(), others[0].version.clone(), others[1].version.clone()];
    for (name, costs) in names.iter().zip(&costs) {
        let walls: Vec<Duration> = costs.iter().map(|cost| cost.wall).collect();
        table.times(&format!("/bin/true, create → end, {name}: wall"), &walls, "");
        // CPU time is counted in clock ticks, which are longer than a container runs; only the mean is exact.
        let mean = costs.iter().map(|cost| cost.cpu).sum::<Duration>() / u32::try_from(costs.len().max(1))?;
        table.times(&format!("/bin/true, create → end, {name}: CPU, mean of {}", costs.len()), &[mean], "");
    }
    Ok(())
}

impl Node {
    /// Runs a container to its end.
    async fn run(&mut self, number: usize) -> anyhow::Result<Cost> {
        let (started, before) = (Instant::now(), self.cpu()?);
        let id = self.runtime.create_container(container(&self.image, u32::try_from(number)?)).await?;
        self.runtime.start_container(&id).await?;
        tokio::time::timeout(LIMIT, self.ended(&id)).await.context("a container did not end")??;
        self.runtime.remove_container(&id).await?;
        Ok(Cost { wall: started.elapsed(), cpu: self.cpu()?.saturating_sub(before) })
    }

    /// CPU time of this process, which acts as the agent, and of the shim with its ended containers.
    fn cpu(&self) -> anyhow::Result<Duration> {
        let usage = getrusage(UsageWho::RUSAGE_SELF)?;
        Ok(duration(usage.user_time()) + duration(usage.system_time()) + cpu_time::with_children(self.shim)?)
    }
}
