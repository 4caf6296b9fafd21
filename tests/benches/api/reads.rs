//! Reads of single pods, and lists of all pods, whole and in pages.

use std::time::{Duration, Instant};

use anyhow::Context;
use http::Method;
use http::header::ACCEPT_ENCODING;
use serde_json::Value;

use super::workload::{CLIENTS, Workload};
use crate::common::load::{drive, send};
use crate::common::memory;
use crate::common::objects::PODS;
use crate::common::table::{Table, progress};
use crate::common::target::{Request, Target, request};

/// Objects in a page, as many as client-go requests.
const PAGE: usize = 500;

/// Runs all measurements of reads.
pub(crate) async fn measure(workload: Workload, target: &Target, up: u32, table: &mut Table) -> anyhow::Result<()> {
    for clients in CLIENTS {
        progress(&format!("reading pods, {clients} clients"));
        let pods = workload.pods;
        let make = move |at| get(&format!("{PODS}/pod-{:06}", at % pods));
        let outcome = drive(target, clients, workload.reads, make).await?;
        table.rates(&format!("get Pod, {clients} clients"), &outcome.times, outcome.took, "");
    }
    let pods = workload.pods;
    let before = memory::server(up)?;
    for clients in [1, 16] {
        progress(&format!("listing {pods} pods, {clients} clients"));
        let outcome = drive(target, clients, workload.lists, |_| get(&format!("{PODS}?resourceVersion=0"))).await?;
        let label =
            format!("list of {pods} Pods whole, {} MB, {clients} clients", outcome.bytes / workload.lists / 1_000_000);
        table.rates(&label, &outcome.times, outcome.took, "");
    }
    let grown = memory::server(up)?.saturating_sub(before);
    table.size("growth of the server's PSS by these lists", grown, "");
    let gzip = |_| {
        let mut request = get(&format!("{PODS}?resourceVersion=0"))?;
        request.headers_mut().insert(ACCEPT_ENCODING, http::HeaderValue::from_static("gzip"));
        Ok(request)
    };
    let outcome = drive(target, 1, workload.lists, gzip).await?;
    let label = format!("list of {pods} Pods compressed, {} kB", outcome.bytes / workload.lists / 1_000);
    table.rates(&label, &outcome.times, outcome.took, "");
    let mut times = Vec::new();
    for _ in 0..workload.lists {
        times.push(list_in_pages(target, pods).await?);
    }
    table.times(&format!("list of {pods} Pods in pages of {PAGE}, one client"), &times, "");
    Ok(())
}

/// Lists all pods in pages; returns the time from the first request to the last response.
async fn list_in_pages(target: &Target, pods: usize) -> anyhow::Result<Duration> {
    let mut connection = target.connect_http1().await?;
    let started = Instant::now();
    let (mut seen, mut path) = (0, format!("{PODS}?limit={PAGE}"));
    loop {
        let (_, page) = send(&mut connection, get(&path)?).await?;
        let page: Value = serde_json::from_slice(&page)?;
        seen += page["items"].as_array().context("a list without items")?.len();
        let Some(next) = page["metadata"]["continue"].as_str() else { break };
        path = format!("{PODS}?limit={PAGE}&continue={next}");
    }
    anyhow::ensure!(seen == pods, "the pages hold {seen} of {pods} pods");
    Ok(started.elapsed())
}

fn get(path: &str) -> anyhow::Result<Request> {
    request(Method::GET, path, "application/json", String::new())
}
