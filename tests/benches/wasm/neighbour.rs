//! Response times of a component beside one that uses all CPU time that it gets.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::json;
use tokio::task::JoinSet;

use crate::common::cluster_dir::ClusterDir;
use crate::common::load::{self, send};
use crate::common::pods::{Kind, Pods, State};
use crate::common::table::{Table, progress};
use crate::common::target::{Target, request};

/// Concurrent requests that never end: one more than the cores of a machine with two.
const SPINNERS: usize = 3;
/// A timeout that no run reaches, so that these requests last for the whole measurement.
const DEADLINE_MS: &str = "600000";
const DEADLINE: &str = "wasm.bireme.dev/request-timeout-ms.main";
/// Time until these requests compute.
const SPINNING_DELAY: Duration = Duration::from_millis(500);
/// Pause between two requests of the measured client.
const PAUSE: Duration = Duration::from_millis(1);

pub(crate) async fn measure(requests: usize, guest: &str, table: &mut Table) -> anyhow::Result<()> {
    let cluster_dir = ClusterDir::new()?;
    let cluster = cluster_dir.up().await?;
    let mut pods = Pods::watch(&cluster.client).await?;
    let kind = Kind::wasm(guest);
    let deadline = [(DEADLINE, DEADLINE_MS)];
    let pod = |name, resources| {
        let mut pod = kind.annotated(name, &deadline);
        pod["spec"]["containers"][0]["resources"] = resources;
        pod
    };
    pods.create(&pod("measured", json!({ "requests": { "cpu": "500m" } })), State::Ready).await?;
    pods.create(&pod("free", json!({ "requests": { "cpu": "10m" } })), State::Ready).await?;
    pods.create(&pod("limited", json!({ "limits": { "cpu": "100m" } })), State::Ready).await?;
    let mut addresses = Vec::new();
    for name in ["measured", "free", "limited"] {
        addresses.push(SocketAddr::new(pods.address(name).await?, Kind::WASM_PORT));
    }
    let [measured, free, limited] = addresses[..] else { anyhow::bail!("a pod has no address") };
    for (label, spinning) in [
        ("no busy neighbour", None),
        ("a busy pod without a limit", Some(free)),
        ("a busy pod with a limit of 0.1 cores", Some(limited)),
        ("three endless requests to the same component", Some(measured)),
    ] {
        progress(&format!("latency with {label}"));
        let mut spinners = JoinSet::new();
        for target in spinning.into_iter().flat_map(|address| [address; SPINNERS]) {
            spinners.spawn(spin(target));
        }
        tokio::time::sleep(SPINNING_DELAY).await;
        let times = measure_latency(measured, requests).await?;
        anyhow::ensure!(spinners.try_join_next().is_none(), "an endless request ended");
        table.times(&format!("response time, {label}"), &times, "");
    }
    Ok(())
}

/// Sends a request that never ends.
async fn spin(address: SocketAddr) -> anyhow::Result<()> {
    let mut connection = Target::plain(address).connect_http1().await?;
    send(&mut connection, request(http::Method::GET, "/spin", "text/plain", String::new())?).await?;
    Ok(())
}

/// Sends requests on one connection, with pauses, and returns their times.
async fn measure_latency(address: SocketAddr, requests: usize) -> anyhow::Result<Vec<Duration>> {
    let mut connection = Target::plain(address).connect_http1().await?;
    let mut times = Vec::new();
    for _ in 0..requests {
        let request = request(http::Method::GET, "/soon", "text/plain", String::new())?;
        times.push(load::send(&mut connection, request).await?.0);
        tokio::time::sleep(PAUSE).await;
    }
    Ok(times)
}
