//! Limits that hold at every moment, also while controllers work.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use api::facts::PodFacts;
use api::json::{integer, text};
use api::meta::{Resource, Uid};
use api::record::Record;
use api::resource_quota::Quota;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde_json::Value;

use super::cron_jobs::CronJobLimits;
use super::nodes::NODES;
use super::server::Server;
use super::users;
use crate::objects::{managed_by, pods_resource, scaled_value};
use crate::test_support::at;

/// Resources whose objects have pods.
const OWNERS: [(&str, &str); 6] = [
    ("apps", "deployments"),
    ("apps", "replicasets"),
    ("", "replicationcontrollers"),
    ("apps", "statefulsets"),
    ("apps", "daemonsets"),
    ("batch", "jobs"),
];

/// The most that each owner was allowed since the cluster last settled: controllers need time to follow a lower limit.
#[derive(Default)]
pub(super) struct Limits {
    allowed: BTreeMap<Uid, usize>,
    /// Owners of pods and ReplicaSets when they were created; adopted ones do not count for a new owner.
    creators: HashMap<Uid, Option<Uid>>,
    /// Workloads that had all their pods when the cluster last settled.
    complete: BTreeSet<Uid>,
    pub(super) cron_jobs: CronJobLimits,
}

pub(super) fn is_active(pod: &Record) -> Option<&PodFacts> {
    pod.header.facts.pod().filter(|facts| !facts.phase.is_terminal() && pod.header.deletion.is_none())
}

fn number(count: i64) -> usize {
    usize::try_from(count).unwrap()
}

/// `maxSurge` (rounded up) or `maxUnavailable` (rounded down) of a strategy.
fn amount(strategy: &Value, name: &str, total: usize, up: bool) -> usize {
    let amount: IntOrString =
        serde_json::from_value(strategy["rollingUpdate"][name].clone()).unwrap_or(IntOrString::Int(0));
    number(scaled_value(&amount, i32::try_from(total).unwrap(), up).into())
}

/// Most pods that an owner may have at once.
fn allowed(plural: &str, spec: &Value) -> usize {
    let replicas = number(integer(spec, "/replicas"));
    match plural {
        "deployments" => replicas + amount(&spec["strategy"], "maxSurge", replicas, true),
        // Old pods that serve nobody are replaced without a limit.
        "daemonsets" if amount(&spec["updateStrategy"], "maxSurge", NODES.len(), true) > 0 => 2 * NODES.len(),
        "daemonsets" => NODES.len(),
        "jobs" => number(integer(spec, "/parallelism")),
        _ => replicas,
    }
}

impl Limits {
    /// Begins anew with a settled cluster.
    pub(super) fn settle(&mut self, server: &Server) {
        self.allowed.clear();
        self.complete = server.view.iter().map(|record| record.header.uid.clone()).collect();
        self.check(server);
    }

    /// Compares the pods of each owner with its limits, and those of the namespace with the quota.
    pub(super) fn check(&mut self, server: &Server) {
        let view = &server.view;
        let pods: Vec<&Arc<Record>> = view.list(&pods_resource(), None).collect();
        let sets = Resource::new("apps", "replicasets");
        for object in view.list(&pods_resource(), None).chain(view.list(&sets, None)) {
            let creator = || object.controller().map(|owner| owner.uid.clone());
            self.creators.entry(object.header.uid.clone()).or_insert_with(creator);
        }
        for (group, plural) in OWNERS {
            for owner in view.list(&Resource::new(group, plural), None) {
                let spec = server.read(&owner.key)["spec"].take();
                let uid = &owner.header.uid;
                let most = self.allowed.entry(uid.clone()).or_default();
                *most = allowed(plural, &spec).max(*most);
                let count = if plural == "deployments" {
                    let replicas = managed_by(view, owner, &sets)
                        .filter(|set| self.creators[&set.header.uid].as_ref() == Some(uid))
                        .filter_map(|set| set.header.facts.replica_set());
                    number(replicas.map(|set| i64::from(set.replicas)).sum())
                } else {
                    let is_own = |pod: &&&Arc<Record>| {
                        let is_managed = pod.controller().is_some_and(|controller| controller.uid == *uid);
                        is_managed && self.creators[&pod.header.uid].as_ref() == Some(uid) && is_active(pod).is_some()
                    };
                    pods.iter().filter(is_own).count()
                };
                assert!(count <= *most, "{plural} {} has {count} pods, more than {most}", owner.key.name());
            }
        }
        self.check_quota(server);
        self.cron_jobs.check(server);
    }

    fn check_quota(&mut self, server: &Server) {
        let Some(record) = server.view.get(&users::quota()) else { return };
        let quota = Quota::of(&server.read(&record.key));
        let used = quota.measure(&server.view, "default", at(server.now), |record| record.decode::<Value>()).unwrap();
        let [used, hard] = [&used, &quota.hard].map(|list| list["pods"].to_string().parse().unwrap());
        // Pods that existed before it may stay.
        let most = self.allowed.entry(record.header.uid.clone()).or_insert(used);
        *most = (*most).max(hard);
        assert!(used <= *most, "the namespace has {used} pods, more than {most}");
    }

    /// Checks that rollouts leave enough pods available. This holds only if nobody but controllers ends pods.
    pub(super) fn check_availability(&self, server: &Server) {
        let view = &server.view;
        let available = |owner: &Record| managed_by(view, owner, &pods_resource()).filter(|pod| is_ready(pod)).count();
        let sets = Resource::new("apps", "replicasets");
        for plural in ["deployments", "statefulsets", "daemonsets"] {
            let owners = view.list(&Resource::new("apps", plural), None);
            for owner in owners.filter(|owner| self.complete.contains(&owner.header.uid)) {
                let spec = server.read(&owner.key)["spec"].take();
                let strategy = if plural == "deployments" { &spec["strategy"] } else { &spec["updateStrategy"] };
                // As in Kubernetes, the pods of a parallel set are replaced although others are missing.
                if text(strategy, "/type") == "Recreate" || text(&spec, "/podManagementPolicy") == "Parallel" {
                    continue;
                }
                let total = if plural == "daemonsets" { NODES.len() } else { number(integer(&spec, "/replicas")) };
                let surge = amount(strategy, "maxSurge", total, true);
                let missing = amount(strategy, "maxUnavailable", total, plural == "daemonsets");
                // At least one pod has to go, or there would be no progress.
                let missing = if surge == 0 { missing.max(1) } else { missing };
                let count = match plural {
                    "deployments" => managed_by(view, owner, &sets).map(|set| available(set)).sum(),
                    _ => available(owner),
                };
                let name = owner.key.name();
                assert!(
                    count + missing >= total,
                    "{plural} {name} has {count} of {total} pods; {missing} may be missing"
                );
            }
        }
    }
}

pub(super) fn is_ready(pod: &Record) -> bool {
    is_active(pod).is_some_and(|facts| facts.ready)
}
