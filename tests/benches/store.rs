//! Compares the store with etcd: the same gRPC calls on the same disk, in turns.
//!
//! `cargo xtask bench store` takes a minute and measures writes and linearizable reads with one and three
//! members. Options: `--part restart` (or `writes`, `reads`, `failover`, `memory`), `--members 3`, `--rounds 9`,
//! `--seconds 5`, `--objects 1000000`, `--kills 30`. It needs Debian's `etcd-server`, and an otherwise idle machine,
//! since clients and members share it.

mod cluster;
mod load;
mod member;
mod table;
mod wire;

use std::io::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;

use cluster::{BOTH, Cluster, Implementation};
use load::RequestKind;
use table::Table;

const CLIENTS: [usize; 4] = [1, 16, 64, 256];
/// Number of writes that measure the disk itself.
const SYNCS: usize = 300;
/// Length of the values of a pod, and of other objects, in bytes.
const POD_BYTES: usize = 3_000;
const OBJECT_BYTES: usize = 1_000;
/// Number of restarts per member.
const RESTARTS: usize = 3;
/// Pause after a cluster has formed: while a member is being made a voter, the majority is larger than what is left
/// after a kill.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// Time for a member to become idle before its memory is measured.
const IDLE_TIME: Duration = Duration::from_secs(5);
/// Time between two attempts to write while there is no leader.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// Command-line options.
#[derive(Debug)]
struct Options {
    parts: Vec<String>,
    members: Vec<usize>,
    rounds: usize,
    time: Duration,
    objects: Option<usize>,
    kills: usize,
}

impl Options {
    fn parse(mut arguments: impl Iterator<Item = String>) -> anyhow::Result<Self> {
        let parts = ["writes", "reads"].map(str::to_owned).to_vec();
        let time = Duration::from_secs(1);
        let mut options = Self { parts, members: vec![1, 3], rounds: 3, time, objects: None, kills: 30 };
        while let Some(name) = arguments.next() {
            let value = arguments.next().with_context(|| format!("{name} needs a value"))?;
            match name.as_str() {
                "--part" => options.parts = vec![value],
                "--members" => options.members = vec![value.parse()?],
                "--rounds" => options.rounds = value.parse()?,
                "--seconds" => options.time = Duration::from_secs_f64(value.parse()?),
                "--objects" => options.objects = Some(value.parse()?),
                "--kills" => options.kills = value.parse()?,
                other => anyhow::bail!("unknown argument {other}: see tests/benches/README.md"),
            }
        }
        Ok(options)
    }
}

/// Runs the benchmark.
#[tokio::main]
pub(crate) async fn run(arguments: &[String]) -> anyhow::Result<()> {
    if let Some((role, arguments)) = arguments.split_first().filter(|(first, _)| *first == "member") {
        return member::run(arguments).await.with_context(|| format!("{role} has failed"));
    }
    let options = Options::parse(arguments.iter().cloned())?;
    let mut table = Table::default();
    let result = measure(&options, &mut table).await;
    println!("{table}");
    println!("load average {}", std::fs::read_to_string("/proc/loadavg")?.trim());
    result
}

async fn measure(options: &Options, table: &mut Table) -> anyhow::Result<()> {
    let folder = tempfile::Builder::new().prefix("bireme-bench-").tempdir()?;
    table.times("append 4 KiB + fdatasync", "disk", "", &measure_syncs(folder.path())?);
    for part in &options.parts {
        match part.as_str() {
            "writes" => measure_requests(options, RequestKind::Write, table).await?,
            "reads" => measure_requests(options, RequestKind::Read, table).await?,
            "restart" => measure_restarts(options.objects.unwrap_or(600_000), table).await?,
            "failover" => measure_failovers(options.kills, table).await?,
            "memory" => measure_memory(options.objects.unwrap_or(100_000), table).await?,
            other => anyhow::bail!("unknown part {other}"),
        }
    }
    table.times("append 4 KiB + fdatasync", "disk", "", &measure_syncs(folder.path())?);
    Ok(())
}

fn print_progress(message: &str) {
    eprintln!("  {message}");
}

/// Measures small durable writes on the disk.
fn measure_syncs(folder: &Path) -> anyhow::Result<Vec<Duration>> {
    let mut file = std::fs::File::create(folder.join("syncs"))?;
    let write = |_| {
        let started = Instant::now();
        file.write_all(&[b'x'; 4096])?;
        file.sync_data()?;
        Ok(started.elapsed())
    };
    (0..SYNCS).map(write).collect()
}

/// Measures both clusters, in turns.
async fn measure_requests(options: &Options, kind: RequestKind, table: &mut Table) -> anyhow::Result<()> {
    for &members in &options.members {
        let folder = tempfile::Builder::new().prefix("bireme-bench-").tempdir()?;
        let mut clusters = Vec::new();
        for implementation in BOTH {
            clusters.push((implementation, Cluster::start(implementation, members, folder.path()).await?));
        }
        for round in 1..=options.rounds {
            print_progress(&format!("{kind:?}s, {members} members, round {round}"));
            for clients in CLIENTS {
                for (implementation, cluster) in &clusters {
                    let outcome = load::run(cluster, kind, clients, options.time).await?;
                    let goal = match (implementation, members) {
                        (Implementation::Etcd, _) => "",
                        (Implementation::Ours, 1) => "etcd's rate",
                        (Implementation::Ours, _) => "ahead of etcd in rate and p99",
                    };
                    table.load(
                        &format!("{kind:?}s, {members} members, {clients} clients"),
                        *implementation,
                        goal,
                        &outcome,
                    );
                }
            }
            clusters.reverse();
        }
    }
    Ok(())
}

/// Measures the time from the restart of a killed single member to its first linearizable read.
async fn measure_restarts(objects: usize, table: &mut Table) -> anyhow::Result<()> {
    for implementation in BOTH {
        let folder = tempfile::Builder::new().prefix("bireme-bench-").tempdir()?;
        let mut cluster = Cluster::start(implementation, 1, folder.path()).await?;
        print_progress(&format!("{} gets {objects} objects", implementation.name()));
        load::fill(&cluster.members[0].channel, objects, OBJECT_BYTES).await?;
        let mut times = Vec::new();
        for _ in 0..RESTARTS {
            let member = &mut cluster.members[0];
            member.kill()?;
            let started = Instant::now();
            member.start()?;
            member.ready().await?;
            times.push(started.elapsed());
        }
        let goal = if implementation == Implementation::Ours { "3 s" } else { "" };
        table.times(&format!("Restart after a kill, {objects} objects of 1 kB"), implementation.name(), goal, &times);
    }
    Ok(())
}

/// Measures the time from the kill of the leader to the next acknowledged write.
async fn measure_failovers(kills: usize, table: &mut Table) -> anyhow::Result<()> {
    for implementation in BOTH {
        let folder = tempfile::Builder::new().prefix("bireme-bench-").tempdir()?;
        let mut cluster = Cluster::start(implementation, 3, folder.path()).await?;
        cluster.leader().await?;
        tokio::time::sleep(SETTLE_TIME).await;
        let mut times = Vec::new();
        for nth in 1..=kills {
            let leader = cluster.leader().await?;
            print_progress(&format!("{}: kill {nth}", implementation.name()));
            cluster.members[leader].kill()?;
            let started = Instant::now();
            first_write(&cluster, leader).await;
            times.push(started.elapsed());
            cluster.members[leader].start()?;
            for member in &mut cluster.members {
                member.ready().await?;
            }
        }
        let goal = if implementation == Implementation::Ours { "at most 1.2 s" } else { "" };
        table.times(&format!("Leader killed {kills} times, until the next write"), implementation.name(), goal, &times);
    }
    Ok(())
}

/// Sends writes to all other members again and again, without waiting for responses to earlier ones.
async fn first_write(cluster: &Cluster, dead: usize) {
    let (written, mut first) = tokio::sync::mpsc::channel(1);
    let alive: Vec<_> = cluster.members.iter().enumerate().filter(|(nth, _)| *nth != dead).collect();
    for (_, member) in alive.iter().cycle() {
        let channel = member.channel.clone();
        let written = written.clone();
        tokio::spawn(async move {
            if load::put(&channel, "after".into(), OBJECT_BYTES).await.is_ok() {
                // Only the first success counts.
                written.try_send(()).ok();
            }
        });
        if matches!(tokio::time::timeout(RETRY_INTERVAL, first.recv()).await, Ok(Some(()))) {
            return;
        }
    }
}

/// Measures the memory per object of a pod's size.
async fn measure_memory(objects: usize, table: &mut Table) -> anyhow::Result<()> {
    for implementation in BOTH {
        let folder = tempfile::Builder::new().prefix("bireme-bench-").tempdir()?;
        let cluster = Cluster::start(implementation, 1, folder.path()).await?;
        let member = &cluster.members[0];
        let before = member.memory()?;
        print_progress(&format!("{} gets {objects} pods", implementation.name()));
        load::fill(&member.channel, objects, POD_BYTES).await?;
        tokio::time::sleep(IDLE_TIME).await;
        let each = (member.memory()? - before) / objects as u64;
        let goal = if implementation == Implementation::Ours { "below 6000 B" } else { "" };
        table.bytes(&format!("Memory of one of {objects} objects of 3 kB"), implementation, goal, each);
    }
    Ok(())
}
