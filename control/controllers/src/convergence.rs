//! All controllers together, while users change workloads at random, other writers come in between, views are stale, and the
//! leader crashes.
//!
//! No limit may be exceeded at any time, and afterwards the cluster must reach what the specifications say. A run
//! follows from its seed. The first runs have few changes, so that the history of a fault is short; `SEED=7` repeats one run,
//! and `RUNS=1000` makes more of them.

mod cron_jobs;
mod goals;
mod limits;
mod manager;
mod nodes;
mod random;
mod server;
mod users;

use crate::Controller;
use crate::test_support::{NOW, time};
use limits::Limits;
use manager::Manager;
use random::Random;
use server::Server;
use users::Changes;

/// Runs of the suite.
const RUNS: u64 = 12;
/// Changes by users in the longest runs.
const CHANGES_MAX: u64 = 12;
/// Times at which the cluster has to settle in each run.
const ROUNDS: usize = 2;
/// Manager, which reads, decides and writes, and nodes.
const ACTORS: usize = 4;
/// The one of them that reads events.
const READER: usize = 0;
/// Most steps for which it stalls, so that decisions see an ever older view.
const STALL_MAX: usize = 30;
/// Most steps of these between two changes by users.
const STEPS_MAX: usize = 40;
/// Steps after which the cluster never settles.
const SETTLING_MAX: usize = 20_000;
/// Time in which a settled cluster must stay as it is, in seconds: longer than any deadline of the workloads.
const QUIET: i64 = 900;
/// Lines of the history that a failure prints.
const HISTORY_MAX: usize = 60;

/// A cluster and its history.
struct Run<'a> {
    seed: u64,
    random: Random,
    server: Server,
    manager: Manager<'a>,
    controllers: &'a [Controller],
    changes: Changes,
    limits: Limits,
    history: Vec<String>,
    /// Steps for which the manager reads no events.
    stall: usize,
    /// Decisions from a view that lacked writes, and that changed something.
    stale_decisions: usize,
}

impl<'a> Run<'a> {
    fn new(seed: u64, changes: Changes, controllers: &'a [Controller]) -> Self {
        let mut server = Server::new(NOW);
        nodes::join(&mut server);
        let manager = Manager::start(controllers, &mut server);
        let (random, limits, history) = (Random::new(seed), Limits::default(), Vec::new());
        Self { seed, random, server, manager, controllers, changes, limits, history, stall: 0, stale_decisions: 0 }
    }

    /// Lets users make changes while everything else goes on, then waits until the cluster has settled.
    fn play(&mut self, changes: u64) {
        for _ in 0..ROUNDS {
            for _ in 0..changes {
                let change = users::change(&mut self.server, &mut self.random, self.changes);
                self.history.push(format!("users: {change}"));
                self.server.now += i64::from(self.random.is_one_in(3));
                if self.changes == Changes::Schedules && self.random.is_one_in(2) {
                    let end = self.server.now + cron_jobs::pause(&mut self.random);
                    self.history.push(format!("the time is {}", time(end)));
                    self.pass_time(end);
                }
                for _ in 0..self.random.below(STEPS_MAX) {
                    self.step();
                }
                if self.random.is_one_in(8) {
                    self.manager = Manager::start(self.controllers, &mut self.server);
                    self.history.push("the leader crashes".to_owned());
                }
            }
            self.settle();
        }
    }

    /// Lets one of the actors do something. Returns whether anybody had anything to do.
    fn step(&mut self) -> bool {
        self.stall = match self.stall {
            0 if self.random.is_one_in(STALL_MAX) => self.random.below(STALL_MAX),
            steps => steps.saturating_sub(1),
        };
        let (first, is_stalled) = (self.random.below(ACTORS), self.stall > 0);
        let actors = (first..first + ACTORS).map(|nth| nth % ACTORS);
        actors.filter(|actor| !is_stalled || *actor != READER).any(|actor| self.act(actor)) || is_stalled
    }

    /// Moves the clock on. No view is stale for as long as that, so the manager sees the new leases.
    fn pass_time(&mut self, end: i64) {
        self.server.now = end;
        nodes::renew_leases(&mut self.server);
        self.manager.read_events(&mut self.server, usize::MAX);
    }

    fn act(&mut self, actor: usize) -> bool {
        let Self { random, server, manager, .. } = self;
        let what = match actor {
            READER => return manager.read_events(server, random.below(8) + 1),
            1 => {
                let has_changes = manager.decide(server, random);
                self.stale_decisions += usize::from(has_changes == Some(true) && !server.events.is_empty());
                return has_changes.is_some();
            }
            2 => manager.write(server, random),
            _ => nodes::act(server, random),
        };
        let Some(line) = what else { return false };
        self.history.push(line);
        self.limits.check(&self.server);
        if self.changes == Changes::Templates {
            self.limits.check_availability(&self.server);
        }
        true
    }

    /// Waits until nothing happens any more, and compares the result with the specifications.
    fn settle(&mut self) {
        users::unblock(&mut self.server);
        self.history.push("users: wait".to_owned());
        let end = self.server.now + QUIET;
        for _ in 0..SETTLING_MAX {
            if self.step() {
                continue;
            }
            let next = self.manager.next().unwrap_or(i64::MAX);
            if next > end {
                goals::check(&self.server);
                self.limits.cron_jobs.check_goals(&self.server);
                let unfinished = self.manager.unfinished(&self.server.view, self.server.now);
                assert_eq!(unfinished, [""; 0], "controllers are not done");
                return self.limits.settle(&self.server);
            }
            self.pass_time(next);
        }
        panic!("the cluster never settles: {:?}", self.manager.due(self.server.now));
    }
}

impl Drop for Run<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let first = self.history.len().saturating_sub(HISTORY_MAX);
            eprintln!("SEED={} repeats this run. Its last events:\n{}", self.seed, self.history[first..].join("\n"));
        }
    }
}

#[allow(clippy::disallowed_methods, reason = "a developer repeats a run")]
fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok()?.parse().ok()
}

fn check(changes: Changes) {
    let controllers = crate::table(api_kinds::all());
    let seeds = number("SEED").map_or(0..number("RUNS").unwrap_or(RUNS), |seed| seed..seed + 1);
    let mut stale_decisions = 0;
    for seed in seeds {
        let mut run = Run::new(seed, changes, &controllers);
        run.play(1 + seed % CHANGES_MAX);
        stale_decisions += run.stale_decisions;
    }
    assert!(stale_decisions > 0, "every decision saw all writes");
}

#[test]
fn workloads_reach_their_goals_after_any_changes() {
    check(Changes::All);
}

#[test]
fn rollouts_keep_enough_pods_available() {
    check(Changes::Templates);
}

#[test]
fn each_time_of_a_schedule_gets_at_most_one_job() {
    check(Changes::Schedules);
}
