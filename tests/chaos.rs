//! Three members and their workers, each on a machine of its own and under load, while processes are killed or paused, links are
//! cut, machines lose power or change their addresses, and clocks jump. Every acknowledged write must survive at its revision,
//! every watch must see all events in order, no pod with `restartPolicy: Never` may start twice, and no node that renews its
//! Lease may be marked unreachable.
//!
//! The workers hold PVCs and default stores, while their disks go missing and return, fill up, or are wiped. Every read of that
//! data must return all acknowledged records or an error.
//!
//! The test suite injects a short, fixed list of faults. For a long run with all of them, in an order that the seed repeats:
//! `CHAOS_SECONDS=3600 CHAOS_SEED=7 cargo xtask test -p bireme chaos::torment -- --nocapture`

#![allow(clippy::print_stdout, reason = "a long run reports its progress")]

mod api;
mod applications;
mod clients;
mod disk;
mod disk_faults;
mod faults;
mod history;
mod machines;
mod node_health;
mod pods;
mod records;

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::Api;
use applications::Applications;
use clients::Clients;
use faults::Injector;
use history::{Event, History};
use machines::Machines;
use node_health::NodeHealth;
use pods::Pods;

/// Seed of the short run.
const SEED: u64 = 1;

/// The size of a run.
#[derive(Clone, Copy)]
struct Load {
    workers: usize,
    /// Longest pause between two writes of a writer, except around the start of a fault.
    write_pause_max: Duration,
    /// Longest pause between the creations of two pods.
    pod_pause_max: Duration,
    /// Pause after the client of an application has written a record and read all of them.
    record_pause: Duration,
}

impl Load {
    const SHORT: Self = Self {
        workers: 1,
        write_pause_max: Duration::from_secs(8),
        pod_pause_max: Duration::from_secs(30),
        record_pause: Duration::from_secs(2),
    };
    const LONG: Self = Self {
        workers: 2,
        write_pause_max: Duration::from_secs(1),
        pod_pause_max: Duration::from_secs(6),
        record_pause: Duration::from_millis(300),
    };
}

fn setting(name: &str) -> Option<u64> {
    Some(std::env::var(name).ok()?.parse().unwrap_or_else(|_| panic!("{name} is not a number")))
}

#[test]
fn torment_loses_no_write_repeats_no_pod_and_taints_no_healthy_node() {
    let length = setting("CHAOS_SECONDS").map(Duration::from_secs);
    let seed = setting("CHAOS_SEED").unwrap_or(if length.is_some() { std::process::id().into() } else { SEED });
    println!("CHAOS_SEED={seed}");

    let load = if length.is_some() { Load::LONG } else { Load::SHORT };
    let history = Arc::new(History::default());
    history.committed(0, Instant::now()..Instant::now());
    let runs = tempfile::tempdir().unwrap();
    let mut machines = Machines::start(load.workers);
    // Its threads inherit the network namespace of the machines' bridge.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let api = Arc::new(runtime.block_on(Api::connect(machines.members())));
    let mut pods = runtime.block_on(Pods::start(&api, &machines, runs.path(), load, seed));
    let mut applications = Applications::start(&machines, load);
    let clients = runtime.block_on(Clients::start(&api, &history, load, seed));

    let random = seam::Random::seeded(seed);
    let injector = Injector {
        machines: &mut machines,
        runtime: &runtime,
        api: &api,
        clients: &clients,
        pods: &mut pods,
        applications: &applications,
        history: &history,
        random,
    };
    let faults = injector.run(length);

    applications.finish(&machines);
    runtime.block_on(pods.finish(&machines));
    let first_revision = clients.first_revision;
    let (seen, reference) = runtime.block_on(clients.finish());
    let health = runtime.block_on(NodeHealth::read(&api, first_revision));
    println!("faults in {faults}\nrequests: {}", history.summary());
    println!(
        "events: {} stored, compared on {} members and {} watches",
        reference[0].len(),
        reference.len(),
        seen.len()
    );
    println!("pods: {}\nnodes: {}", pods.summary(), health.summary());
    println!("applications:\n{}", applications.summary());

    let violations = [
        history.violations(&reference, &seen),
        pods.violations(),
        health.violations(&history),
        applications.violations(),
    ]
    .concat();
    assert!(violations.is_empty(), "CHAOS_SEED={seed}: {violations:#?}");
    println!("no violations");
}

/// Tests the checker itself.
#[test]
fn lost_writes_gaps_and_stale_reads_are_reported() {
    let event = |revision, value| Event { revision, key: "a".into(), value };
    let reference = [event(3, 1), event(5, 2), event(9, 3)].to_vec();
    let check = |seen: &[Event], acknowledged: Event, expected: &str| {
        let history = History::default();
        history.acknowledged(acknowledged);
        let violations = history.violations(std::slice::from_ref(&reference), &[seen.to_vec()]).join("; ");
        assert!(
            if expected.is_empty() { violations.is_empty() } else { violations.contains(expected) },
            "{violations:?}, not {expected:?}"
        );
    };
    check(&reference, event(5, 2), "");
    check(&reference[1..], event(5, 2), "");
    check(&reference, event(6, 2), "write Event { revision: 6");
    check(&[event(3, 1), event(9, 3)], event(5, 2), "watch 0 missed Event { revision: 5");
    check(&[event(3, 1), event(9, 3), event(5, 2)], event(5, 2), "watch 0 is out of order");

    let history = History::default();
    history.acknowledged(event(5, 2));
    let floor = history.floor("a");
    history.read("a", floor, 5);
    assert!(history.violations(std::slice::from_ref(&reference), &[]).is_empty());
    history.read("a", floor, 3);
    assert!(history.violations(std::slice::from_ref(&reference), &[])[0].contains("stale"));
    assert!(
        history
            .violations(&[reference.clone(), reference[..2].to_vec()], &[])
            .iter()
            .any(|violation| violation.contains("another history"))
    );
}
