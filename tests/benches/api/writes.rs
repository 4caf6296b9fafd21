//! Writes, which are on the disk when they are acknowledged.

use std::time::Duration;

use http::Method;

use super::workload::{CLIENTS, Workload};
use crate::common::load::{drive, send};
use crate::common::memory;
use crate::common::objects::{self, CONFIG_MAPS, PODS};
use crate::common::table::{Table, progress};
use crate::common::target::{Target, request};

const JSON: &str = "application/json";
/// Time until the server is idle and its memory is read.
const REST: Duration = Duration::from_secs(3);

/// Creates pods by more and more clients, measures the memory of further ones, and patches some.
pub(crate) async fn pods(workload: Workload, target: &Target, up: u32, table: &mut Table) -> anyhow::Result<()> {
    let mut created = 0;
    for (nth, clients) in CLIENTS.into_iter().enumerate() {
        progress(&format!("creating pods, {clients} clients"));
        let left = workload.pods - created;
        let count = if nth + 1 == CLIENTS.len() { left } else { workload.writes.min(left / 3) };
        let from = created;
        let make = move |at| request(Method::POST, PODS, JSON, objects::pod(&format!("pod-{:06}", from + at)));
        let outcome = drive(target, clients, count, make).await?;
        table.rates(&format!("create Pod, {clients} clients"), &outcome.times, outcome.took, "");
        created += count;
    }
    memory_of_pods(workload, target, up, table).await?;
    let patch = r#"{"metadata":{"annotations":{"bench":"NTH"}}}"#;
    measure_patches(
        workload,
        target,
        "strategic merge patch of a Pod",
        "application/strategic-merge-patch+json",
        table,
        move |at, value| (format!("{PODS}/pod-{:06}", at % created), patch.replace("NTH", &value.to_string())),
    )
    .await
}

/// Memory of a stored pod: the growth of the server by as many pods again, in another namespace. By then the caches and the log,
/// prefix sizes are limited, don't grow any more.
async fn memory_of_pods(workload: Workload, target: &Target, up: u32, table: &mut Table) -> anyhow::Result<()> {
    tokio::time::sleep(REST).await;
    let before = memory::server(up)?;
    progress("creating as many pods again");
    let mut connection = target.connect_http1().await?;
    send(&mut connection, request(Method::POST, objects::NAMESPACES, JSON, objects::namespace())?).await?;
    let make = |at| request(Method::POST, objects::MORE_PODS, JSON, objects::pod(&format!("pod-{at:06}")));
    drive(target, 16, workload.pods, make).await?;
    tokio::time::sleep(REST).await;
    let each = memory::server(up)?.saturating_sub(before) / workload.pods as u64;
    let (_, text) =
        send(&mut connection, request(Method::GET, &format!("{PODS}/pod-000000"), JSON, String::new())?).await?;
    table.size("server's PSS for each stored pod, its history of one event included", each, "2 x its JSON");
    table.size("- the pod's JSON", text.len() as u64, "");
    Ok(())
}

/// Creates and changes ConfigMaps. Labels of other servers than Bireme begin with a `prefix`.
pub(crate) async fn config_maps(
    workload: Workload,
    target: &Target,
    prefix: &str,
    table: &mut Table,
) -> anyhow::Result<()> {
    for clients in CLIENTS {
        progress(&format!("{prefix}creating ConfigMaps, {clients} clients"));
        let make =
            move |at| request(Method::POST, CONFIG_MAPS, JSON, objects::config_map(&format!("map-{clients}-{at:06}")));
        let outcome = drive(target, clients, workload.writes, make).await?;
        let goal = if clients == 64 && prefix.is_empty() { "3 x kube-apiserver + etcd" } else { "" };
        table.rates(
            &format!("{prefix}create ConfigMap of 1 kB, {clients} clients"),
            &outcome.times,
            outcome.took,
            goal,
        );
    }
    let writes = workload.writes;
    let path = move |at: usize| format!("{CONFIG_MAPS}/map-64-{:06}", at % writes);
    measure_patches(
        workload,
        target,
        &format!("{prefix}merge patch of a ConfigMap"),
        "application/merge-patch+json",
        table,
        move |at, value| (path(at), objects::sent(Duration::from_micros(value as u64))),
    )
    .await?;
    measure_patches(
        workload,
        target,
        &format!("{prefix}server-side apply of a ConfigMap"),
        "application/apply-patch+yaml",
        table,
        move |at, value| {
            let name = format!("applied-{:06}", at % writes);
            (format!("{CONFIG_MAPS}/{name}?fieldManager=bench"), objects::applied(&name, value))
        },
    )
    .await
}

/// Changes objects by patches of one media type. `patch` returns a path and a body from the number of the request and a unique
/// value, because a patch without a change writes nothing.
async fn measure_patches(
    workload: Workload,
    target: &Target,
    label: &str,
    media: &'static str,
    table: &mut Table,
    patch: impl Fn(usize, usize) -> (String, String) + Clone + Send + Sync + 'static,
) -> anyhow::Result<()> {
    for (round, clients) in CLIENTS.into_iter().enumerate() {
        progress(&format!("{label}, {clients} clients"));
        let patch = patch.clone();
        let make = move |at| {
            let (path, body) = patch(at, round * workload.writes + at);
            request(Method::PATCH, &path, media, body)
        };
        let outcome = drive(target, clients, workload.writes, make).await?;
        table.rates(&format!("{label}, {clients} clients"), &outcome.times, outcome.took, "");
    }
    Ok(())
}
