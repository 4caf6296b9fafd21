//! The dashboard of a cluster with many pods, in a real browser.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use serde_json::json;

use super::cluster::Cluster;
use super::nodes::{Nodes, Starting};
use super::pods::{PODS, create_pod, delete_all};
use super::sizes::Sizes;
use crate::common::load::drive;
use crate::common::table::{Table, progress};
use crate::support::page::{DashboardCommand, Page};

/// Clients that create pods.
const CLIENTS: usize = 32;
/// Times that the page is opened.
const SAMPLES: usize = 9;
/// Returns the milliseconds from the request of the page until its first rows are painted, and until it has all.
const TIMES: &str = "(async () => {
  const frame = () => new Promise(requestAnimationFrame);
  const until = async (isShown) => { while (!isShown()) await frame(); await frame(); return performance.now(); };
  return [await until(() => document.querySelector('.row:not(.head)')),
          await until(() => /objects$/.test(document.querySelector('#status').value))];
})()";
/// Returns the bytes of the page's files.
const SIZE: &str = "performance.getEntries().filter(({ name }) => !name.includes('/api/') && !name.includes('/apis/'))
  .reduce((sum, { decodedBodySize = 0 }) => sum + decodedBodySize, 0)";

/// `kubeconfig` is that in the data directory of the server.
pub(crate) async fn measure(
    sizes: Sizes,
    cluster: &Cluster,
    kubeconfig: PathBuf,
    nodes: &Nodes,
    table: &mut Table,
) -> anyhow::Result<()> {
    progress(&format!("the dashboard with {} pods", sizes.pods));
    nodes.set_starting(Starting::AtOnce);
    drive(&cluster.target, CLIENTS, sizes.pods, |at| create_pod(&format!("shown-{at:06}"))).await?;
    nodes.wait_for("all pods to run", |pods| pods.ready == sizes.pods).await?;
    let (times, size) = tokio::task::spawn_blocking(move || open_often(&DashboardCommand::run(&kubeconfig))).await??;
    let (first, all): (Vec<_>, Vec<_>) = times.into_iter().unzip();
    table.times(&format!("dashboard with {} pods, until the first rows are painted", sizes.pods), &first, "300 ms");
    table.times("- until it has all", &all, "");
    table.size("- its files", size, "300 kB");
    delete_all(cluster, PODS).await?;
    nodes.wait_for("all pods to be deleted", |pods| pods.existing == 0).await
}

/// Returns the two [`TIMES`] of each sample, and the [`SIZE`].
fn open_often(dashboard: &DashboardCommand) -> anyhow::Result<(Vec<(Duration, Duration)>, u64)> {
    // The link signs in, and leads to the overview.
    let mut page = Page::open(&dashboard.link);
    page.shows("#user", &["admin"]);
    let pods = format!("{}#/pods", dashboard.address());

    let mut times = Vec::new();
    for _ in 0..SAMPLES {
        page.call(&json!(["open", "about:blank"]));
        page.call(&json!(["open", pods]));
        let answer = page.eval(TIMES);
        let milliseconds = |nth: usize| answer[nth].as_f64().with_context(|| format!("the page answered {answer}"));
        times.push((Duration::from_secs_f64(milliseconds(0)? / 1e3), Duration::from_secs_f64(milliseconds(1)? / 1e3)));
    }
    Ok((times, page.eval(SIZE).as_u64().context("the page has no size")?))
}
