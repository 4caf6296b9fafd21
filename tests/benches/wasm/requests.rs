//! Requests to a component in a worker, compared with bare wasmtime and hyper, with an instance per request or connection.

use std::net::SocketAddr;

use super::bare_server::{self, BareServer};
use crate::common::cluster_dir::ClusterDir;
use crate::common::cpu_time;
use crate::common::example;
use crate::common::load::drive;
use crate::common::memory;
use crate::common::pods::{Kind, Pods, State};
use crate::common::table::{Table, progress};
use crate::common::target::{Target, request};

/// Open connections, each with one request in flight.
const CONNECTIONS: usize = 16;
/// Port of the bare server, in the network namespace of the pod.
const BARE_PORT: u16 = 9090;
/// A tenth of the requests come first to warm up, and do not count.
const WARM_UP_DIVISOR: usize = 10;

/// Annotation for the lifetime of instances.
const INSTANCES: &str = "wasm.bireme.dev/instances.main";

pub(crate) async fn measure(requests: usize, guest: &str, table: &mut Table) -> anyhow::Result<()> {
    let program = example::build("wasm", "floor")?;
    let cluster_dir = ClusterDir::new()?;
    let cluster = cluster_dir.up().await?;
    let mut pods = Pods::watch(&cluster.client).await?;
    for (lifetime, policy) in bare_server::LIFETIMES.into_iter().zip(["per-request", "per-connection"]) {
        let pod = Kind::wasm(guest).annotated("served", &[(INSTANCES, policy)]);
        pods.create(&pod, State::Ready).await?;
        let address = SocketAddr::new(pods.address("served").await?, Kind::WASM_PORT);
        let worker = memory::only_worker(cluster.id())?;
        {
            let server = BareServer::start(&program, worker, SocketAddr::new(address.ip(), BARE_PORT), lifetime)?;
            let label = format!("requests, an instance per {lifetime}: bare wasmtime and hyper");
            measure_server(requests, server.address, server.id(), &label, table).await?;
        }
        measure_server(requests, address, worker, &format!("requests, an instance per {lifetime}: worker"), table)
            .await?;
        pods.delete("served").await?;
    }
    Ok(())
}

/// Measures requests to a server, and its CPU time for each.
async fn measure_server(
    requests: usize,
    server: SocketAddr,
    process: u32,
    label: &str,
    table: &mut Table,
) -> anyhow::Result<()> {
    progress(label);
    let target = Target::plain(server);
    let make = |_| request(http::Method::GET, "/bench", "text/plain", String::new());
    drive(&target, CONNECTIONS, requests / WARM_UP_DIVISOR, make).await?;
    let before = cpu_time::of_process(process)?;
    let outcome = drive(&target, CONNECTIONS, requests, make).await?;
    let used = cpu_time::of_process(process)?.saturating_sub(before);
    table.rates(label, &outcome.times, outcome.took, "");
    let each = used / u32::try_from(requests)?;
    table.cost("- CPU time of the server for each", requests, each, "");
    Ok(())
}
