//! Faults that are injected into the machines, in an order that the seed determines.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use http::Method;
use nix::sys::signal::{Signal, kill};
use seam::{Random, Timestamp};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::api::{Api, retry};
use super::applications::Applications;
use super::clients::Clients;
use super::disk_faults::DiskFault;
use super::history::History;
use super::machines::{MEMBERS, Machines, node_name};
use super::node_health::LEASES;
use super::pods::Pods;
use crate::support::wait::{self, LIMIT};

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    /// The server, or a worker's agent, is killed and started again.
    Crash,
    /// `bireme` stops in order and is started again.
    Restart,
    /// The server, or a worker's agent, is paused.
    Pause,
    /// All packets between the machine and the others are dropped.
    Cut,
    /// Packets to the machine are dropped; the others still get its packets.
    OneWayCut,
    /// `Cut`, on and off.
    Flapping,
    /// The machine loses power and boots again.
    Reboot,
    /// The same, and it gets another address, which another machine may have had before.
    NewAddress,
    /// The wall clock jumps to a time in the future, and stays ahead.
    ClockAhead,
    /// The wall clock jumps to a time in the past, and stays behind.
    ClockBehind,
    /// The wall clock jumps to the right time.
    ClockCorrected,
    /// The disk with a worker's volumes fails.
    Disk(DiskFault),
}

/// The machines that a fault hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Victim {
    Leader,
    Member,
    Worker,
    AllMembers,
    AllMachines,
}

/// Faults that a long run injects into one machine of each role.
const SINGLE: [Fault; 11] = [
    Fault::Crash,
    Fault::Restart,
    Fault::Pause,
    Fault::Cut,
    Fault::OneWayCut,
    Fault::Flapping,
    Fault::Reboot,
    Fault::NewAddress,
    Fault::ClockAhead,
    Fault::ClockBehind,
    Fault::ClockCorrected,
];
/// Faults that it injects into several machines at once.
const SIMULTANEOUS: [(Fault, Victim); 3] = [
    (Fault::Crash, Victim::AllMembers),
    (Fault::Reboot, Victim::AllMachines),
    (Fault::NewAddress, Victim::AllMachines),
];
/// The faults of the short run. The clocks come first, so that they are wrong during all others.
const SHORT_RUN: [(Fault, Victim); 8] = [
    (Fault::ClockAhead, Victim::Leader),
    (Fault::ClockBehind, Victim::Worker),
    (Fault::Disk(DiskFault::MissingForNewContainers), Victim::Worker),
    (Fault::Disk(DiskFault::Full), Victim::Worker),
    (Fault::Disk(DiskFault::MissingAtBoot), Victim::Worker),
    (Fault::NewAddress, Victim::Leader),
    (Fault::Cut, Victim::Leader),
    (Fault::Crash, Victim::Leader),
];

/// Sizes of clock offsets, in seconds. Two clocks differ by less than the day that certificates tolerate.
const OFFSETS: [i64; 4] = [90, 600, 3_600, 36_000];
/// Age up to which a timestamp shows that a clock has its offset, in seconds. It is below the smallest offset.
const TIMESTAMP_AGE_MAX: i64 = 45;
/// Number of addresses that the machines share.
const ADDRESSES: u8 = 12;
/// Time for which the writers work without pauses before a fault begins, and again after that.
const BURST: Duration = Duration::from_millis(200);
/// Time between two progress reports.
const REPORT: Duration = Duration::from_secs(60);

fn disk_faults() -> [(Fault, Victim); DiskFault::ALL.len()] {
    DiskFault::ALL.map(|fault| (Fault::Disk(fault), Victim::Worker))
}

/// Injects faults, and waits after each one until the cluster has recovered.
pub(crate) struct Injector<'a> {
    pub(crate) machines: &'a mut Machines,
    pub(crate) runtime: &'a Runtime,
    pub(crate) api: &'a Api,
    pub(crate) clients: &'a Clients,
    pub(crate) pods: &'a mut Pods,
    pub(crate) applications: &'a Applications,
    pub(crate) history: &'a History,
    pub(crate) random: Random,
}

impl Injector<'_> {
    /// Injects all kinds of faults for that long, or else those of the short run. Returns a summary.
    pub(crate) fn run(mut self, length: Option<Duration>) -> String {
        let (started, mut reported) = (Instant::now(), Instant::now());
        let mut done: BTreeMap<Fault, BTreeMap<Victim, u32>> = BTreeMap::new();
        // Even on the slowest machine, the run does not end before each of these has happened.
        let required = if length.is_some() { disk_faults().to_vec() } else { SHORT_RUN.to_vec() };
        let mut next: Vec<_> = required.iter().copied().rev().collect();

        while required.iter().any(|(fault, _)| !done.contains_key(fault))
            || length.is_some_and(|length| started.elapsed() < length)
        {
            if next.is_empty() {
                next = self.shuffled_faults();
            }
            let (fault, victim) = next.pop().unwrap();
            let victims = self.choose(victim);
            let names: Vec<String> = victims.iter().copied().map(node_name).collect();
            println!("{} s: {fault:?} of {victim:?} ({})", started.elapsed().as_secs(), names.join(", "));
            *done.entry(fault).or_default().entry(victim).or_default() += 1;

            self.clients.burst(2 * BURST);
            std::thread::sleep(BURST);
            self.inject(fault, &victims);

            // Wait for a write, or the next fault would hit a cluster that has not recovered.
            let writes = self.history.writes();
            let recovered = wait::poll(LIMIT, || (self.history.writes() > writes).then_some(()));
            assert!(recovered.is_some(), "no write succeeds after {fault:?}");
            assert_eq!([self.pods.violations(), self.applications.violations()].concat(), Vec::<String>::new());
            self.pause(200, 2_000);
            if reported.elapsed() > REPORT {
                reported = Instant::now();
                println!("{} s: {}; {}", started.elapsed().as_secs(), self.history.summary(), self.pods.summary());
                println!("{}", self.applications.summary());
            }
        }

        let count: u32 = done.values().flat_map(BTreeMap::values).sum();
        let lines: Vec<String> = done.iter().map(|(fault, victims)| format!("  {fault:?} {victims:?}")).collect();
        format!("{} s: {count}\n{}", started.elapsed().as_secs(), lines.join("\n"))
    }

    /// Every fault once, and those of disks twice.
    fn shuffled_faults(&self) -> Vec<(Fault, Victim)> {
        let single = [Victim::Leader, Victim::Member, Victim::Worker].map(|victim| SINGLE.map(|fault| (fault, victim)));
        let mut faults = [single.as_flattened(), &SIMULTANEOUS, &disk_faults(), &disk_faults()].concat();
        faults.sort_by_cached_key(|_| self.random.u64());
        faults
    }

    fn below(&self, bound: usize) -> usize {
        usize::try_from(self.random.below(bound as u64)).unwrap()
    }

    fn pause(&self, min_millis: u64, max_millis: u64) {
        std::thread::sleep(self.random.between(Duration::from_millis(min_millis), Duration::from_millis(max_millis)));
    }

    /// Returns the machines in the order of their next start, which begins with a member if there is one.
    fn choose(&self, victim: Victim) -> Vec<usize> {
        let first = self.below(MEMBERS);
        let members = (0..MEMBERS).map(|nth| (first + nth) % MEMBERS);
        match victim {
            Victim::Leader => vec![self.machines.testbed.control_plane.leader()],
            Victim::Member => vec![first],
            Victim::Worker => vec![MEMBERS + self.below(self.machines.len() - MEMBERS)],
            Victim::AllMembers => members.collect(),
            Victim::AllMachines => members.chain(MEMBERS..self.machines.len()).collect(),
        }
    }

    fn inject(&mut self, fault: Fault, victims: &[usize]) {
        let victim = victims[0];
        match fault {
            Fault::Crash => {
                victims.iter().for_each(|nth| self.machines.bireme(*nth).crash());
                self.pause(0, 2_000);
                self.start(victims, &[]);
            }
            Fault::Restart => {
                self.machines.bireme(victim).stop();
                self.pause(0, 1_000);
                self.start(victims, &[]);
            }
            Fault::Pause => {
                let process = self.machines.bireme(victim).server();
                kill(process, Signal::SIGSTOP).unwrap();
                self.pause(500, 8_000);
                kill(process, Signal::SIGCONT).unwrap();
            }
            Fault::Cut => self.cut(victim, true, 500, 8_000),
            Fault::OneWayCut => self.cut(victim, false, 500, 8_000),
            Fault::Flapping => (0..8).for_each(|_| {
                self.cut(victim, true, 50, 600);
                self.pause(50, 600);
            }),
            Fault::Reboot => self.reboot(victims, false),
            Fault::NewAddress => self.reboot(victims, true),
            Fault::ClockAhead => self.set_clock(victim, OFFSETS[self.below(OFFSETS.len())]),
            Fault::ClockBehind => self.set_clock(victim, -OFFSETS[self.below(OFFSETS.len())]),
            Fault::ClockCorrected => self.set_clock(victim, 0),
            Fault::Disk(fault) => self.inject_disk_fault(fault, victim),
        }
    }

    /// Starts `bireme` on some machines, with these options on all but the first.
    fn start(&mut self, machines: &[usize], options: &[&str]) {
        // A member is ready only with a majority, so start all before waiting for any.
        self.machines.bireme(machines[0]).spawn(&[]);
        machines[1..].iter().for_each(|nth| self.machines.bireme(*nth).spawn(options));
        machines.iter().for_each(|nth| self.machines.wait_until_ready(*nth));
    }

    fn cut(&self, victim: usize, both_ways: bool, min_millis: u64, max_millis: u64) {
        self.machines.testbed.isolate(victim, both_ways);
        self.pause(min_millis, max_millis);
        self.machines.testbed.reconnect(victim);
    }

    fn reboot(&mut self, victims: &[usize], changes_address: bool) {
        victims.iter().for_each(|nth| self.runtime.block_on(self.pods.wait_for_resident(self.machines, *nth)));
        self.machines.cut_power(victims);
        self.pause(0, 3_000);

        for nth in victims {
            let is_free = |host: &u8| (0..self.machines.len()).all(|other| self.machines.testbed.host(other) != *host);
            let free: Vec<u8> = (1..=ADDRESSES).filter(is_free).collect();
            let host = if changes_address { free[self.below(free.len())] } else { self.machines.testbed.host(*nth) };
            self.machines.boot(*nth, host);
            if changes_address {
                println!("  {} is at {}", node_name(*nth), self.machines.testbed.address(*nth));
            }
        }
        self.applications.follow(self.machines);

        // As in docs/operations/recovery.md: machines that all have new addresses are told that of the first one.
        let first = self.machines.bireme(victims[0]).address.clone();
        let join = ["--join", &first];
        self.start(victims, if changes_address { &join } else { &[] });

        for nth in victims.iter().filter(|nth| **nth < MEMBERS) {
            self.runtime.block_on(self.api.reconnect(*nth, &self.machines.members()[*nth]));
        }
        self.machines.wait_for_voters();
        victims.iter().for_each(|nth| self.runtime.block_on(self.pods.replace_resident(self.machines, *nth)));
    }

    /// Moves a clock, and waits until the machine's server and agent have both written a timestamp by it. An agent that
    /// stopped renewing its Lease after a jump would fail here.
    fn set_clock(&self, victim: usize, offset: i64) {
        println!("  offset {offset:+} s");
        self.machines.set_clock(victim, offset);
        let is_current = |time: &Value| {
            let time = time.as_str().and_then(|text| text.parse::<Timestamp>().ok());
            let age = time.map(|time| Timestamp::now().as_second() + offset - time.as_second());
            age.is_some_and(|age| age.abs() <= TIMESTAMP_AGE_MAX)
        };

        if victim < MEMBERS {
            let (path, object) = ("/api/v1/namespaces?dryRun=All", json!({"metadata": {"name": "clock"}}));
            let create = |_| self.api.send(victim, Method::POST, path, &object);
            let created = retry("the server has the new time", create, |response| {
                response.as_ref().is_ok_and(|object| is_current(&object["metadata"]["creationTimestamp"]))
            });
            self.runtime.block_on(created).unwrap();
        }
        let lease = format!("{LEASES}/{}", node_name(victim));
        let is_renewed = |lease: &Value| is_current(&lease["spec"]["renewTime"]);
        self.runtime.block_on(self.api.wait_for(&lease, "is renewed with the new time", is_renewed));
    }
}
