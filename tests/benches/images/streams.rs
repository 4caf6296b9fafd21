//! exec, port-forward and logs, measured at the interface of the runtime, without the protocol between client and server.

use std::time::{Duration, Instant};

use anyhow::Context;
use runtime_contract::log_reader::{End, LogReader, Start};
use runtime_contract::{ContainerConfig, ContainerId, Runtime, SandboxId, Session, StreamOptions};
use tokio::io::{AsyncRead, AsyncReadExt};

use super::peak::Peak;
use crate::common::memory;
use crate::common::node::{Node, container};
use crate::common::table::{Table, progress};

const PIPES: StreamOptions = StreamOptions { stdin: true, stdout: true, stderr: true, tty: false };
const TERMINAL: StreamOptions = StreamOptions { stdin: true, stdout: true, stderr: false, tty: true };
/// Pause before reading a log that does not grow, as in the agent.
const POLL: Duration = Duration::from_millis(1);
/// A log line of ordinary length.
const LINE: &str =
    "a line of about one hundred characters, which is what most programs write when they tell of something";

/// Processes whose memory is measured, for labels.
const MEASURED: &str = "shim and agent";

/// Size of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Workload {
    /// Commands, one after another.
    pub(crate) commands: usize,
    /// Idle sessions that are open at once.
    pub(crate) idle: usize,
    /// Bytes for each kind of stream.
    pub(crate) bytes: u64,
}

pub(crate) async fn measure(workload: Workload, image: &str, table: &mut Table) -> anyhow::Result<()> {
    let folder = tempfile::Builder::new().prefix("bireme-bench-").tempdir().context("cannot create a directory")?;
    let mut node = Node::start(folder.path(), image).await?;
    let measured = commands(&node, workload, table).await;
    let measured = match measured {
        Ok(()) => ports(&node, workload, table).await,
        failed => failed,
    };
    let measured = match measured {
        Ok(()) => log(&mut node, workload, table).await,
        failed => failed,
    };
    node.end()?;
    measured
}

/// Starts a container that runs a shell script.
async fn start(node: &Node, attempt: u32, script: &str) -> anyhow::Result<ContainerId> {
    let command = ["/bin/busybox", "sh", "-c", script].map(str::to_owned).to_vec();
    let id = node.runtime.create_container(ContainerConfig { command, ..container(&node.image, attempt) }).await?;
    node.runtime.start_container(&id).await?;
    Ok(id)
}

async fn commands(node: &Node, workload: Workload, table: &mut Table) -> anyhow::Result<()> {
    let id = start(node, 0, "exec /bin/busybox sleep 100000").await?;
    let run = async |command: &str, options| {
        node.runtime.exec(&id, &command.split(' ').map(str::to_owned).collect::<Vec<_>>(), options).await
    };
    progress(&format!("{} idle commands", workload.idle));
    // This comes first, because later sessions reuse freed memory. Even so the growth may be zero, if the memory that the start
    // has freed is enough.
    let before = private_memory(node.shim)?;
    let mut sessions = Vec::new();
    for _ in 0..workload.idle {
        sessions.push(run("/bin/busybox sleep 100000", PIPES).await?);
    }
    let grown = private_memory(node.shim)?.saturating_sub(before);
    table.size(&format!("growth of memory by {} idle exec sessions, {MEASURED}", workload.idle), grown, "");
    drop(sessions);
    for (label, options) in [("pipes", PIPES), ("a terminal", TERMINAL)] {
        progress(&format!("{} commands with {label}", workload.commands));
        let mut times = Vec::new();
        for _ in 0..workload.commands {
            let started = Instant::now();
            let Session { stdout, exit_code: end, .. } = run("/bin/busybox true", options).await?;
            let (read, code) = tokio::join!(discard(stdout.context("no output")?, u64::MAX), end);
            anyhow::ensure!((read?, code?) == (0, 0), "a command failed");
            times.push(started.elapsed());
        }
        table.times(&format!("exec of /bin/true with {label}, until its end"), &times, "");
    }
    progress(&format!("{} bytes out of a command", workload.bytes));
    let growth = Growth::begin(node.shim)?;
    let started = Instant::now();
    let Session { stdout, exit_code: end, .. } =
        run(&format!("/bin/busybox head -c {} /dev/zero", workload.bytes), PIPES).await?;
    let (read, code) = tokio::join!(discard(stdout.context("no output")?, u64::MAX), end);
    anyhow::ensure!((read?, code?) == (workload.bytes, 0), "a command failed");
    table.throughput("exec, output of a command", workload.bytes, started.elapsed());
    growth.end(table)?;
    Ok(node.runtime.stop_container(&id, 0).await?)
}

async fn ports(node: &Node, workload: Workload, table: &mut Table) -> anyhow::Result<()> {
    let port = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
    let script = format!("exec /bin/busybox nc -ll -p {port} -e /bin/busybox cat /dev/zero");
    let id = start(node, 1, &script).await?;
    progress(&format!("{} bytes through a forwarded port", workload.bytes));
    let pod = SandboxId("bench".into());
    let connection = loop {
        match node.runtime.port_forward(&pod, port).await {
            Ok(connection) => break connection,
            Err(error) if error.to_string().contains("refused") => tokio::time::sleep(POLL).await,
            Err(error) => return Err(error.into()),
        }
    };
    let (growth, started) = (Growth::begin(node.shim)?, Instant::now());
    let read = discard(connection, workload.bytes).await?;
    table.throughput("port-forward, out of a pod", read, started.elapsed());
    growth.end(table)?;
    Ok(node.runtime.stop_container(&id, 0).await?)
}

/// Reads and discards the output up to its end or `limit` bytes; returns the number of bytes.
async fn discard(output: impl AsyncRead, limit: u64) -> anyhow::Result<u64> {
    let mut output = std::pin::pin!(output.take(limit));
    Ok(tokio::io::copy(&mut output, &mut tokio::io::sink()).await?)
}

async fn log(node: &mut Node, workload: Workload, table: &mut Table) -> anyhow::Result<()> {
    progress(&format!("{} bytes into a log that is followed", workload.bytes));
    let (growth, started) = (Growth::begin(node.shim)?, Instant::now());
    let id = start(node, 2, &format!("/bin/busybox yes '{LINE}' | /bin/busybox head -c {}", workload.bytes)).await?;
    let containers = node.runtime.list_containers().await?;
    let path = containers.into_iter().find(|container| container.id == id).context("the container is gone")?.log_path;
    let (finished, is_finished) = std::sync::mpsc::channel::<()>();
    let follower = tokio::task::spawn_blocking(move || -> anyhow::Result<u64> {
        let mut reader = LogReader::open(&path, Start::Beginning, End::Open)?;
        let mut read = 0;
        loop {
            // Check this before reading, so that the last lines are read after the end.
            let ended = is_finished.try_recv().is_err_and(|error| error == std::sync::mpsc::TryRecvError::Disconnected);
            while let Some(line) = reader.next_line()? {
                read += line.to_bytes(false).len() as u64;
            }
            if ended {
                return Ok(read);
            }
            std::thread::sleep(POLL);
        }
    });
    node.ended(&id).await?;
    table.throughput("log, written by a container", workload.bytes, started.elapsed());
    drop(finished);
    let read = follower.await??;
    // A follower that is slower than the container misses lines of removed files.
    table.throughput("log, followed while it is written", read, started.elapsed());
    growth.end(table)
}

/// Private memory of a pod's shim and of this process, which acts as the agent, in bytes.
fn private_memory(shim: u32) -> anyhow::Result<u64> {
    Ok((memory::private(shim)? + memory::private(std::process::id())?) * 1024)
}

/// Growth of memory while a stream is used.
struct Growth {
    before: u64,
    peak: Peak,
}

impl Growth {
    fn begin(shim: u32) -> anyhow::Result<Self> {
        Ok(Self { before: private_memory(shim)?, peak: Peak::measure(move || private_memory(shim)) })
    }

    fn end(self, table: &mut Table) -> anyhow::Result<()> {
        let grown = self.peak.end()?.saturating_sub(self.before);
        table.size(&format!("- peak growth of memory, {MEASURED}"), grown, "");
        Ok(())
    }
}
