//! Benchmark of a control plane of three members over HTTPS: writes through the leader and through a follower, the time without
//! acknowledged writes after the leader is killed, and the delay of the next write for ten thousand watchers of a follower.
//!
//! `cargo xtask bench members` takes some minutes and needs root and an otherwise idle machine: three members and their
//! clients share it. `--quick` is a short run, which only shows that the benchmark works.

use std::time::{Duration, Instant};

use crate::common::disk;
use crate::common::load::{drive, send};
use crate::common::objects;
use crate::common::objects::CONFIG_MAPS;
use crate::common::table::Table;
use crate::common::target::{Request, Target, request};
use crate::common::watchers::Watchers;
use crate::support::control_plane::ControlPlane;
use http::Method;

/// Numbers of concurrent clients.
const CLIENTS: [usize; 3] = [1, 16, 64];
/// Longest wait for a write after the leader is killed.
const FAILOVER_LIMIT: Duration = Duration::from_secs(30);

/// Size of a run.
#[derive(Clone, Copy)]
struct Workload {
    writes: usize,
    kills: usize,
    watchers: usize,
    syncs: usize,
}

/// Runs the benchmark.
pub(crate) fn run(arguments: &[String]) -> anyhow::Result<()> {
    let workload = match arguments {
        [] => Workload { writes: 3_000, kills: 30, watchers: 10_000, syncs: 500 },
        [only] if only == "--quick" => Workload { writes: 100, kills: 2, watchers: 200, syncs: 20 },
        _ => anyhow::bail!("unknown arguments {arguments:?}: the only option is --quick"),
    };
    let tasks = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let mut control_plane = ControlPlane::with_members(3);
    let mut table = Table::default();
    let outcome = measure(&tasks, workload, &mut control_plane, &mut table);
    let syncs = disk::measure_syncs(&control_plane.members[0].data(), workload.syncs)?;
    table.times("4 KiB append + fdatasync on the same disk", &syncs, "");
    // Show the measurements even if a later one failed.
    println!("{table}");
    outcome
}

fn measure(
    tasks: &tokio::runtime::Runtime,
    workload: Workload,
    control_plane: &mut ControlPlane,
    table: &mut Table,
) -> anyhow::Result<()> {
    let leader = control_plane.leader();
    for (role, member) in [("the leader", leader), ("a follower", (leader + 1) % 3)] {
        let target = tasks.block_on(Target::from_kubeconfig(&control_plane.members[member].kubeconfig()))?;
        for clients in CLIENTS {
            eprintln!("  {clients} clients write through {role}");
            let make = move |at| create(&format!("m{member}-{clients}-{at}"));
            let load = tasks.block_on(drive(&target, clients, workload.writes, make))?;
            table.rates(&format!("write through {role}, {clients} clients"), &load.times, load.took, "");
        }
    }
    let mut gaps = Vec::new();
    for kill in 0..workload.kills {
        eprintln!("  kill {} of the leader", kill + 1);
        gaps.push(failover(tasks, control_plane, &format!("kill-{kill}"))?);
    }
    table.times("leader killed → next acknowledged write", &gaps, "");
    let longest = gaps.iter().max().copied().unwrap_or_default();
    table.times(&format!("- the longest of {}", gaps.len()), &[longest], "1.2 s");
    failover_with_watchers(tasks, workload, control_plane, table)
}

fn create(name: &str) -> anyhow::Result<Request> {
    request(Method::POST, CONFIG_MAPS, "application/json", objects::config_map(name))
}

/// Kills the leader, measures the time until a write through another member succeeds, and starts the killed member again.
fn failover(tasks: &tokio::runtime::Runtime, control_plane: &mut ControlPlane, name: &str) -> anyhow::Result<Duration> {
    let leader = control_plane.leader();
    let target = tasks.block_on(Target::from_kubeconfig(&control_plane.members[(leader + 1) % 3].kubeconfig()))?;
    let mut connection = tasks.block_on(target.connect_http1())?;
    control_plane.members[leader].crash();
    let started = Instant::now();
    tasks.block_on(async { tokio::time::timeout(FAILOVER_LIMIT, send(&mut connection, create(name)?)).await? })?;
    let gap = started.elapsed();
    control_plane.members[leader].start(&[]);
    control_plane.wait_for_members(|members| members.iter().all(|member| !member["progress"].is_null()));
    Ok(gap)
}

/// Kills the leader while a follower has many watchers. No watch may end, and all must get the next write.
fn failover_with_watchers(
    tasks: &tokio::runtime::Runtime,
    workload: Workload,
    control_plane: &mut ControlPlane,
    table: &mut Table,
) -> anyhow::Result<()> {
    let leader = control_plane.leader();
    let target = tasks.block_on(Target::from_kubeconfig(&control_plane.members[(leader + 1) % 3].kubeconfig()))?;
    eprintln!("  {} watchers, and a kill of the leader", workload.watchers);
    let started = Instant::now();
    let watchers = tasks.block_on(Watchers::open(&target, workload.watchers, started))?;
    let mut connection = tasks.block_on(target.connect_http1())?;
    control_plane.members[leader].crash();
    let killed = Instant::now();
    tasks.block_on(async {
        send(&mut connection, create("after")?).await?;
        watchers.wait_for_events(1).await
    })?;
    let label = format!("leader killed → all {} watchers have the next write", workload.watchers);
    table.times(&label, &[killed.elapsed()], "");
    Ok(())
}
