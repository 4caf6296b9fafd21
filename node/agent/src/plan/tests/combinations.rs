//! Pods with all combinations of restart policies, init containers, sidecars, restart rules and pod-level limits, under
//! random resizes, exits, failed writes to cgroups and restarts of the agent.

use k8s_openapi::api::core::v1::{PodStatus, ResourceRequirements};
use node_client::quantity;
use seam::Random;

use super::cgroups::{Amounts, Version, amounts};
use super::simulated_node::SimulatedNode;
use super::*;
use crate::allocation::POD_LEVEL;

/// Number of random events in one run.
const EVENTS: usize = 50;
/// Maximum number of rounds from the last event until the pod has converged.
const ROUNDS_MAX: usize = 200;
/// An exit code that matches the rule `RestartAllContainers`.
const TRIGGER: i32 = 42;
const MAIN: [&str; 2] = ["a", "b"];

#[derive(Clone, Copy, Debug)]
struct Combination {
    policy: &'static str,
    init: &'static [&'static str],
    /// The container with the rule `RestartAllContainers`.
    rule: Option<&'static str>,
    /// The sidecar and the container `a` have the resize policy `RestartContainer`.
    restarts_on_resize: bool,
    has_pod_limits: bool,
}

fn combinations() -> Vec<Combination> {
    let init_lists: [&[&str]; 5] = [&[], &["init"], &["side"], &["side", "init"], &["init", "side"]];
    let mut all = Vec::new();
    for policy in ["Always", "OnFailure", "Never"] {
        for init in init_lists {
            for rule in init.iter().copied().map(Some).chain([Some("a"), None]) {
                for (restarts_on_resize, has_pod_limits) in [(false, false), (false, true), (true, false), (true, true)]
                {
                    all.push(Combination { policy, init, rule, restarts_on_resize, has_pod_limits });
                }
            }
        }
    }
    // The API refuses these.
    all.retain(|combination| !(combination.restarts_on_resize && combination.policy == "Never"));
    all
}

struct Run {
    combination: Combination,
    random: Random,
    /// The limits in the specification, by container name.
    limits: BTreeMap<&'static str, Amounts>,
    /// The same before the last resize.
    previous_limits: BTreeMap<&'static str, Amounts>,
    node: SimulatedNode,
    /// A container has exited by its rule, and the restart of all containers has not begun yet.
    must_restart_all: bool,
    /// The agent stopped between a write to a cgroup and its record, and has not completed the resize since.
    missed_a_write: bool,
    events: Vec<String>,
}

impl Drop for Run {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{:?}\n{}\n{:#?}", self.combination, self.events.join("\n"), self.node.observed());
        }
    }
}

impl Run {
    fn new(combination: Combination, version: Version, seed: u64) -> Self {
        let mut run = Self {
            combination,
            random: Random::seeded(seed),
            limits: combination.init.iter().chain(&MAIN).map(|name| (*name, [None; 2])).collect(),
            previous_limits: BTreeMap::new(),
            node: SimulatedNode::new(simple(), version),
            must_restart_all: false,
            missed_a_write: false,
            events: vec![format!("seed {seed}, {version:?}")],
        };
        run.resize(if combination.has_pod_limits { 50 } else { 90 });
        run
    }

    fn below(&self, bound: usize) -> usize {
        usize::try_from(self.random.below(u64::try_from(bound).unwrap())).unwrap()
    }

    /// Changes or adds each limit with this probability in percent. Only those of init containers may exceed the pod's.
    fn resize(&mut self, percent: u64) {
        if self.combination.has_pod_limits {
            self.limits.entry(POD_LEVEL).or_default();
        }
        self.previous_limits = self.limits.clone();
        for (name, limits) in &mut self.limits {
            let (least, choices) = match *name {
                POD_LEVEL => (3, 4),
                "a" | "b" => (1, 3),
                _ => (1, 5),
            };
            for (limit, unit) in limits.iter_mut().zip([100, 16 << 20]) {
                if self.random.below(100) < percent {
                    *limit = Some((least + self.random.below(choices)) * unit);
                }
            }
        }
        self.update_spec();
    }

    /// Takes back the last resize, except for added limits, which cannot be removed.
    fn revert(&mut self) {
        for (name, limits) in &mut self.limits {
            *limits = [0, 1].map(|resource| self.previous_limits[name][resource].or(limits[resource]));
        }
        self.update_spec();
    }

    fn update_spec(&mut self) {
        self.events.push(format!("limits {:?}", self.limits));
        self.node.pod.spec = pod(self.spec()).spec;
    }

    fn spec(&self) -> Value {
        let Combination { policy, init, rule, restarts_on_resize, .. } = self.combination;
        let resources = |name: &str| {
            let [cpu, memory] = self.limits.get(name).copied().unwrap_or_default();
            let limits = [("cpu", cpu.map(|cpu| format!("{cpu}m"))), ("memory", memory.map(|bytes| bytes.to_string()))];
            json!({ "limits": limits.into_iter().filter(|(_, limit)| limit.is_some()).collect::<BTreeMap<_, _>>() })
        };
        let container = |name: &str| {
            let mut container = json!({ "name": name, "image": "i", "resources": resources(name) });
            if rule == Some(name) {
                // The rule also matches the code of a container that the agent stops.
                let codes = json!({ "operator": "NotIn", "values": [0, 1] });
                container["restartPolicyRules"] = json!([{ "action": "RestartAllContainers", "exitCodes": codes }]);
                container["restartPolicy"] = json!(if name == "init" { "Never" } else { policy });
            }
            if name == "side" {
                container["restartPolicy"] = json!("Always");
            }
            if restarts_on_resize && matches!(name, "a" | "side") {
                let resource = if name == "a" { "cpu" } else { "memory" };
                container["resizePolicy"] = json!([{ "resourceName": resource, "restartPolicy": "RestartContainer" }]);
            }
            container
        };
        let init: Vec<Value> = init.iter().copied().map(container).collect();
        json!({ "restartPolicy": policy, "resources": resources(POD_LEVEL), "initContainers": init, "containers": MAIN.map(container) })
    }

    fn random_event(&mut self) {
        self.node.now = later(self.node.now, Duration::from_millis(1 + self.random.below(2000)));
        let steps = self.node.running_steps();
        match self.below(20) {
            0..=2 => self.resize(25),
            3 => self.revert(),
            4..=5 => self.random_exit(),
            6..=7 => {
                let unnoticed = (steps > 0 && self.below(4) > 0).then(|| self.below(steps));
                self.events.push(format!("the agent restarts and misses step {unnoticed:?}"));
                self.missed_a_write |= unnoticed.is_some() && self.node.observed().resize.started_generation.is_some();
                self.node.restart_agent(unnoticed);
                if self.below(2) == 0 {
                    self.revert();
                }
            }
            _ if steps > 0 => {
                let (index, fails) = (self.below(steps), self.below(5) == 0);
                self.events.push(format!("step {index} ends; fails: {fails}"));
                self.node.finish_step(index, fails);
            }
            _ if self.node.cgroups.containers.contains_key("init") => self.exit("init", 0),
            _ => self.random_exit(),
        }
    }

    fn random_exit(&mut self) {
        let running = self.node.cgroups.containers.keys();
        let names: Vec<String> =
            running.filter(|name| self.node.observed().container(name).stopping.is_none()).cloned().collect();
        if let Some(name) = names.get(self.below(names.len())) {
            let has_rule = self.combination.rule == Some(name.as_str());
            let code = [0, 1, TRIGGER, TRIGGER][self.below(if has_rule { 4 } else { 2 })];
            self.exit(name, code);
        }
    }

    fn exit(&mut self, name: &str, code: i32) {
        self.events.push(format!("{name} exits with {code}"));
        let runs =
            desired_state::desired_state(&self.node.pod, self.node.observed(), self.node.now) == DesiredState::Run;
        self.must_restart_all |= code == TRIGGER && runs;
        self.node.exit(name, code);
    }

    /// Runs one round of the worker, and checks the invariants. Returns whether the pod has ended.
    fn round(&mut self) -> bool {
        let round = self.node.round();
        self.must_restart_all &= !round.restarts_all;
        if round.completes_resize {
            self.missed_a_write = false;
            self.check_cgroups();
        }
        if !self.missed_a_write {
            self.check_status(&round.status);
        }

        let has_ended = matches!(round.status.phase.as_deref(), Some("Succeeded" | "Failed"));
        if has_ended {
            assert!(!self.must_restart_all, "the pod ends instead of restarting");
            assert!(self.has_completed("init", &[1]) || MAIN.iter().all(|name| self.has_completed(name, &[0, 1])));
        }
        has_ended
    }

    /// Whether a container has exited by itself with one of these codes, and its restart policy leaves it at that.
    fn has_completed(&self, name: &str, codes: &[i32]) -> bool {
        let Some(latest) = self.node.containers.iter().rfind(|container| container.name == name) else { return false };
        let ContainerState::Exited(exit) = &latest.state else { return false };
        let spec = self.node.pod.spec.as_ref().unwrap();
        let (role, container) = node_client::pod::find_container(spec, name).unwrap();
        codes.contains(&exit.code) && !node_client::pod::should_restart(spec, role, &container, exit.code)
    }

    /// Checks that each limit in the status is the one that applies.
    fn check_status(&self, status: &PodStatus) {
        let cgroups = &self.node.cgroups;
        let Some(pod) = &cgroups.pod else { return };
        let check = |name: &str, reported: Option<&ResourceRequirements>, actual: Amounts| {
            let limits = reported.and_then(|resources| resources.limits.clone()).unwrap_or_default();
            let cpu = limits.get("cpu").and_then(quantity::milli).map(|milli| u64::try_from(milli).unwrap());
            let reported = [cpu, limits.get("memory").and_then(quantity::units)];
            let is_true =
                reported.iter().zip(actual).all(|(reported, actual)| reported.is_none() || *reported == actual);
            assert!(is_true, "the status of {name} reports {reported:?}: {cgroups:?}");
        };

        check("the pod", status.resources.as_ref(), amounts(pod));
        for container in status.init_container_statuses.iter().chain(&status.container_statuses).flatten() {
            if container.state.as_ref().unwrap().running.is_some() {
                check(&container.name, container.resources.as_ref(), cgroups.effective(&container.name));
            }
        }
    }

    /// Checks that all cgroups have the limits of the specification.
    fn check_cgroups(&self) {
        let cgroups = &self.node.cgroups;
        let Some(pod) = &cgroups.pod else { return };
        let pod_level = self.limits.get(POD_LEVEL).copied().unwrap_or_default();
        let init = self.combination.init;
        let with_init = init.iter().position(|name| *name == "init").map_or(&[][..], |index| &init[..=index]);
        let with_main: Vec<&str> = init.iter().copied().filter(|name| *name == "side").chain(MAIN).collect();

        for resource in [0, 1] {
            let sum = |names: &[&str]| names.iter().map(|name| self.limits[name][resource]).sum::<Option<u64>>();
            let of_containers = sum(with_init).zip(sum(&with_main)).map(|(init, main)| init.max(main));
            assert_eq!(amounts(pod)[resource], pod_level[resource].or(of_containers), "{cgroups:?}");
            for (name, actual) in &cgroups.containers {
                let expected = self.limits[name.as_str()][resource].into_iter().chain(pod_level[resource]).min();
                assert_eq!(actual[resource], expected, "{name}: {cgroups:?}");
            }
        }
    }

    fn has_converged(&self) -> bool {
        let is_done =
            |name: &&str| self.node.cgroups.containers.contains_key(*name) || self.has_completed(name, &[0, 1]);
        self.node.observed().resize.started_generation.is_none()
            && !self.must_restart_all
            && self.combination.init.iter().chain(&MAIN).all(is_done)
    }

    fn run(&mut self) {
        for _ in 0..EVENTS {
            if self.round() {
                return;
            }
            self.random_event();
        }

        for _ in 0..ROUNDS_MAX {
            if self.round() {
                return;
            }
            self.node.now = later(self.node.now, Duration::from_millis(1));
            if self.node.running_steps() > 0 {
                self.node.finish_step(0, false);
            } else if self.node.cgroups.containers.contains_key("init") {
                self.exit("init", 0);
            } else if self.has_converged() {
                let count =
                    |name: &&str| self.node.containers.iter().filter(|container| container.name == *name).count();
                assert!(self.limits.keys().all(|name| count(name) <= 2), "old containers are not removed");
                return self.check_cgroups();
            } else {
                self.node.now = later(self.node.now, Duration::from_mins(1));
            }
        }
        panic!("the pod does not converge");
    }
}

fn run_all(seeds_each: usize) {
    let mut seeds = 0..;
    for combination in combinations() {
        for version in [Version::V1, Version::V2] {
            seeds.by_ref().take(seeds_each).for_each(|seed| Run::new(combination, version, seed).run());
        }
    }
}

#[test]
fn pods_converge_and_report_only_limits_that_their_cgroups_have() {
    run_all(1);
}

mod extended {
    #[test]
    fn pods_converge_with_more_seeds() {
        super::run_all(8);
    }
}
