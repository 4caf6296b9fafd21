//! A running control plane, and what it spends on its work.

use std::path::PathBuf;
use std::time::Duration;

use http::Method;

use super::nodes::Nodes;
use crate::common::cpu_time;
use crate::common::load::send;
use crate::common::memory;
use crate::common::table::Table;
use crate::common::target::{Target, request};
use crate::support::control_plane::Member;

/// Metrics that count the writes and deletions of objects, in Bireme's store and in etcd.
const WRITES: [&str; 2] = ["etcd_mvcc_put_total", "etcd_mvcc_delete_total"];

/// A control plane without nodes.
pub(crate) struct Cluster {
    /// Start of the labels in the table; empty for Bireme.
    pub(crate) prefix: &'static str,
    pub(crate) target: Target,
    /// Server whose metrics count the writes.
    pub(crate) store: Target,
    /// Ids of its processes.
    pub(crate) processes: Vec<u32>,
    /// Data directory of Bireme's server.
    pub(crate) data: Option<PathBuf>,
}

/// Writes and CPU time since the start of the cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Expense {
    /// Writes other than those of leases; `None` if the release does not count them.
    writes: Option<usize>,
    processor: Duration,
}

impl Cluster {
    /// Bireme's server.
    pub(crate) async fn of_member(member: &Member) -> anyhow::Result<Self> {
        let target = Target::from_kubeconfig(&member.kubeconfig()).await?;
        let server = u32::try_from(member.server().as_raw())?;
        Ok(Self { prefix: "", store: target.clone(), target, processes: vec![server], data: Some(member.data()) })
    }

    /// PSS of all processes, in bytes.
    pub(crate) fn memory(&self) -> anyhow::Result<u64> {
        let sum: u64 = self.processes.iter().map(|id| memory::pss(*id)).sum::<anyhow::Result<_>>()?;
        Ok(sum * 1024)
    }

    /// Reads the expense until now.
    pub(crate) async fn expense(&self, nodes: &Nodes) -> anyhow::Result<Expense> {
        let mut connection = self.store.connect_http1().await?;
        let metrics = request(Method::GET, "/metrics", "application/json", String::new())?;
        let (_, text) = send(&mut connection, metrics).await?;
        let text = std::str::from_utf8(&text)?;
        let value = |name: &&str| {
            let number = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
            #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a count far below 2^52")]
            number.parse().ok().map(|number: f64| number as usize)
        };
        let writes: Option<usize> = WRITES.iter().map(value).sum();
        let writes = writes.map(|writes| writes.saturating_sub(nodes.renewals()));
        let processor = self.processes.iter().map(|id| cpu_time::of_process(*id)).sum::<anyhow::Result<_>>()?;
        Ok(Expense { writes, processor })
    }

    /// Adds what the work since `before` has cost for each pod.
    pub(crate) async fn add_expense(
        &self,
        before: Expense,
        pods: usize,
        nodes: &Nodes,
        table: &mut Table,
    ) -> anyhow::Result<()> {
        let (prefix, after) = (self.prefix, self.expense(nodes).await?);
        if let Some((before, after)) = before.writes.zip(after.writes) {
            table.ratio(&format!("{prefix}- writes for each pod"), after - before, pods);
        }
        let processor = (after.processor - before.processor) / u32::try_from(pods)?;
        table.cost(&format!("{prefix}- CPU time for each pod"), pods, processor, "");
        Ok(())
    }
}
