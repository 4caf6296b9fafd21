//! A cluster of three or five members in a simulated world: virtual time, and a seed for network, disks, crashes and
//! interleaving.
//!
//! Every run is determined by its seed, bit by bit, and a failure names the seed. To try random seeds for ten minutes:
//! `SIMULATION_SECONDS=600 cargo xtask test -p store clients_see_one_order -- --nocapture`. To repeat one run, set
//! `SIMULATION_SEED=N` instead.
//!
//! Each test with faults has a control: the same run with a deliberate bug must fail.

mod linearizability;
mod clients;
mod disasters;
mod disks;
mod faults;
mod member;
mod membership;
mod restarts;

use std::sync::Arc;
use std::time::Duration;

use api::meta::Revision;
use api::view::Event;
use futures::future::join;
use seam::sim::Simulation;
use seam::{Moment, Random};

use crate::testing::{text, write};
use clients::{Clients, Watcher};
use faults::Faults;
use linearizability::OperationLog;
use member::Machine;

/// A deliberate bug, which proves that a test can fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    None,
    /// Reads skip the read barrier.
    ReadsWithoutBarrier,
    /// A write counts as acknowledged although its outcome is unknown.
    AcknowledgedInDoubt,
    /// A retry has a new request id.
    RetriesForgotten,
    /// Disks report writes as durable that are not.
    SyncsIgnored,
    /// Operations are ordered by wall clocks, which jump.
    WallClocksTrusted,
    /// A watcher skips an event.
    EventsMissed,
}

/// Summary of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Report {
    operations: usize,
    revision: Revision,
    faults: usize,
    /// Checksum of all operations and events.
    digest: u32,
}

/// Creates a cluster on the first machine, and lets the others join it.
async fn start_cluster(world: &Simulation, count: u32) -> Vec<Machine> {
    let machines: Vec<Machine> = (1..=count).map(|nth| Machine::new(world, nth)).collect();
    for machine in &machines {
        machine.start().await.unwrap();
    }
    machines
}

/// Waits until a condition holds, for at most a minute of simulated time.
async fn wait_until(world: &Simulation, description: &str, holds: impl AsyncFn() -> bool) {
    let wait = async {
        while !holds().await {
            world.seam().sleep(Duration::from_millis(100)).await;
        }
    };
    let result = world.seam().timeout(Duration::from_secs(60), wait).await;
    assert!(result.is_ok(), "timeout: {description}");
}

/// Runs clients and faults for the given time, and checks everything the clients saw.
fn run(seed: u64, seconds: u64, bug: Bug) -> Result<Report, String> {
    let world = Simulation::new(seed);
    // Most clusters have three members, some five.
    let count = if seed % 3 == 2 { 5 } else { 3 };
    let report = world.run(run_with_faults(&world, count, seconds, bug)).map_err(|deadlock| deadlock.to_string())?;
    world.kill();
    report.map_err(|error| format!("seed {seed}: {error}"))
}

async fn run_with_faults(world: &Simulation, count: u32, seconds: u64, bug: Bug) -> Result<Report, String> {
    let seam = world.seam();
    let random = Random::seeded(seam.random().u64());
    let machines = start_cluster(world, count).await;
    let end = seam.moment() + Duration::from_secs(seconds);
    let history = OperationLog::default();
    let running = Arc::default();
    let clients = Clients { seam: seam.clone(), random: random.clone(), history, bug, end, running };
    for machine in &machines {
        if bug == Bug::SyncsIgnored {
            machine.host.disk().ignore_syncs();
        }
        clients.start(machine);
    }
    let watcher = Watcher::default();
    let watching = seam.spawn("watcher", watcher.clone().watch(seam.clone(), random.clone(), machines.clone(), bug));

    let is_over = || seam.moment() >= end;
    let faults = Faults { world: world.clone(), random, machines: machines.clone(), clients: clients.clone() };
    let (machine_faults, link_faults) = join(faults.machines(is_over), faults.links(is_over)).await;

    // The faults are over, so the members must find each other again and agree on all events.
    drop(faults);
    wait_until(world, "every client has a response", async || Arc::strong_count(&clients.running) == 1).await;
    let events = agreed_events(world, &machines).await?;
    let seen = || watcher.seen().last().map(|event| event.revision);
    let last = events.last().map(|event| event.revision);
    wait_until(world, "the watcher has seen all events", async || seen() >= last).await;
    watching.abort();
    let operations = clients.history.operations();
    linearizability::check(&operations, &events)?;
    if watcher.seen().get(..events.len()) != Some(&events) {
        return Err("a watcher missed events, or saw them twice or out of order".to_owned());
    }
    let revision = last.unwrap_or_default();
    let digest = crc32fast::hash(format!("{operations:?}{events:?}").as_bytes());
    Ok(Report { operations: operations.len(), revision, faults: machine_faults + link_faults, digest })
}

/// Returns all events up to a revision that every member has reached. They must be the same on all members.
async fn agreed_events(world: &Simulation, machines: &[Machine]) -> Result<Vec<Event>, String> {
    let revision = write(&machines[0].store(), "last", "last").await;
    let mut agreed: Option<Vec<Event>> = None;
    for machine in machines {
        let store = machine.store();
        wait_until(world, "every member has applied all events", async || store.view().revision() >= revision).await;
        let mut events: Vec<Event> = Vec::new();
        while events.last().is_none_or(|last| last.revision < revision) {
            let after = events.last().map_or(Revision::ZERO, |last| last.revision);
            events.extend(store.events(after).await.map_err(|error| error.to_string())?);
        }
        events.retain(|event| event.revision <= revision);
        if agreed.as_ref().is_some_and(|agreed| *agreed != events) {
            return Err(format!("{} has other events than the members before it", machine.address));
        }
        agreed = Some(events);
    }
    agreed.ok_or_else(|| "no members".to_owned())
}

/// A short run with a fixed seed, unless the environment asks for long ones.
#[test]
#[allow(clippy::disallowed_methods, reason = "a run by hand is configured by the environment")]
fn clients_see_one_order_of_events_despite_faults() {
    let number = |name| std::env::var(name).ok().map(|number| number.parse::<u64>().unwrap());
    let seconds = number("SIMULATION_SECONDS");
    let seed = number("SIMULATION_SEED");
    if seconds.or(seed).is_some() {
        let first = seed.unwrap_or_else(|| Random::real().u64() >> 32);
        return run_until(Duration::from_secs(seconds.unwrap_or(0)), first);
    }
    short_run(0);
}

fn short_run(seed: u64) {
    let report = run(seed, 15, Bug::None).unwrap();
    assert!(report.operations > 200 && report.faults > 3, "seed {seed}: {report:?}");
}

/// Long runs from a seed on until the time is up; at least one.
fn run_until(time: Duration, first: u64) {
    let real = seam::Seam::real();
    for seed in first.. {
        println!("seed {seed}");
        println!("{:?}", run(seed, 60, Bug::None).unwrap());
        if real.moment().since(Moment::default()) >= time {
            break;
        }
    }
}

#[test]
fn a_seed_determines_the_whole_run() {
    let runs = [7, 7, 8].map(|seed| run(seed, 3, Bug::None).unwrap());
    assert_eq!(runs[0], runs[1]);
    assert_ne!(runs[0], runs[2]);
}

/// More seeds, and tests of the simulation's own checks, which `cargo xtask test-extended` runs.
mod extended {
    use super::{Bug, run, short_run};

    #[test]
    fn clients_see_one_order_of_events_with_more_seeds() {
        (0..3).for_each(short_run);
    }

    /// Whether any of several seeds reveals the bug.
    fn is_found(bug: Bug) -> bool {
        // redb may panic on a file with missing writes, which counts as a find too.
        (0..48).any(|seed| match std::panic::catch_unwind(|| run(seed, 6, bug)) {
            Ok(Ok(_)) => false,
            Ok(Err(error)) => {
                println!("{bug:?}: {error}");
                true
            }
            Err(_) => {
                println!("{bug:?}: seed {seed}: panic");
                true
            }
        })
    }

    #[test]
    fn every_deliberate_bug_is_detected() {
        for bug in [
            Bug::ReadsWithoutBarrier,
            Bug::AcknowledgedInDoubt,
            Bug::RetriesForgotten,
            Bug::SyncsIgnored,
            Bug::WallClocksTrusted,
            Bug::EventsMissed,
        ] {
            assert!(is_found(bug), "{bug:?}");
        }
    }
}

#[test]
fn three_members_form_a_cluster_and_all_serve_requests() {
    let world = Simulation::new(1);
    world
        .run(async {
            let machines = start_cluster(&world, 3).await;
            for (nth, machine) in machines.iter().enumerate() {
                let store = machine.store();
                let name = format!("n{nth}");
                let revision = write(&store, &name, "1").await;
                for other in &machines {
                    other.store().read_barrier().await.unwrap();
                    let view = other.store().view();
                    assert!(view.revision() >= revision);
                    assert_eq!(text(&view, &name).as_deref(), Some("1"));
                }
            }
        })
        .unwrap();
    world.kill();
}
