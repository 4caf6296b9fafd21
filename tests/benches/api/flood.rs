//! Reads of one user while another sends as much as the server can take.

use std::cell::Cell;
use std::process::Command;
use std::time::{Duration, Instant};

use http::{HeaderValue, Method};
use tokio::sync::oneshot;

use super::workload::Workload;
use crate::common::load::{Outcome, drive, send};
use crate::common::table::{Table, progress};
use crate::common::target::{Request, Target, request};

/// Connections of the flooding user.
const CONNECTIONS: usize = 100;
/// Time in which they are opened.
const WARM_UP: Duration = Duration::from_secs(1);
/// A list that nodes may read.
const SERVICES: &str = "/api/v1/services";

/// Measures the reads alone and during the flood. `server` is the start of the labels.
pub(crate) async fn measure(
    workload: Workload,
    target: &Target,
    server: &str,
    table: &mut Table,
) -> anyhow::Result<()> {
    progress(&format!("{server}reads during a flood of another user"));
    let reads = workload.reads / 4;
    let alone = read_quietly(target, reads).await?;
    table.times(&format!("{server}read of a quiet user"), &alone.times, "");
    for (clients, label, goal) in [
        (
            Clients::Elsewhere,
            format!("the same while another user floods over {CONNECTIONS} connections"),
            "p99 + 20 %",
        ),
        (Clients::Beside, "… if that user's clients take the server's CPUs, too".to_owned(), ""),
    ] {
        let (stop, stopped) = oneshot::channel();
        let flooded = target.clone();
        let flooding = tokio::task::spawn_blocking(move || flood(&flooded, clients, stopped));
        tokio::time::sleep(WARM_UP).await;
        let quiet = read_quietly(target, reads).await?;
        drop(stop);
        let (requests, took) = flooding.await??;
        table.times(&format!("{server}{label}"), &quiet.times, if server.is_empty() { goal } else { "" });
        table.rate(&format!("{server}- reads of the flood"), requests, took, "");
    }
    Ok(())
}

/// The place of the flooding clients.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Clients {
    /// As if on another machine: they run only on a processor that nobody else wants.
    Elsewhere,
    /// They push the server's threads off their processors, for milliseconds at a time.
    Beside,
}

/// Sends requests on a thread of its own until it is stopped. Returns their number and the time.
fn flood(target: &Target, clients: Clients, stopped: oneshot::Receiver<()>) -> anyhow::Result<(usize, Duration)> {
    let run = || {
        if clients == Clients::Elsewhere {
            let thread = nix::unistd::gettid().to_string();
            anyhow::ensure!(
                Command::new("chrt").args(["--idle", "--pid", "0", &thread]).status()?.success(),
                "chrt failed"
            );
        }
        let (answered, started) = (Cell::new(0), Instant::now());
        let client = async |_| -> anyhow::Result<()> {
            let mut connection = target.connect_http1().await?;
            loop {
                send(&mut connection, get("busy")?).await?;
                answered.set(answered.get() + 1);
            }
        };
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            tokio::select! {
                failed = futures::future::try_join_all((0..CONNECTIONS).map(client)) => failed.map(drop),
                _ = stopped => Ok(()),
            }
        })?;
        Ok((answered.get(), started.elapsed()))
    };
    std::thread::scope(|scope| scope.spawn(run).join()).map_err(|_| anyhow::anyhow!("the flood panicked"))?
}

/// Reads on a thread of its own: the clients of the flood must not delay the quiet one before the server does.
async fn read_quietly(target: &Target, reads: usize) -> anyhow::Result<Outcome> {
    let target = target.clone();
    let read = move || {
        let thread = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        thread.block_on(drive(&target, 1, reads, |_| get("quiet")))
    };
    tokio::task::spawn_blocking(read).await?
}

/// A read by a node, because the limits do not apply to administrators.
fn get(node: &str) -> anyhow::Result<Request> {
    let mut request = request(Method::GET, SERVICES, "application/json", String::new())?;
    let headers = request.headers_mut();
    headers.insert("impersonate-user", HeaderValue::from_str(&format!("system:node:{node}"))?);
    headers.insert("impersonate-group", HeaderValue::from_static("system:nodes"));
    Ok(request)
}
