//! Users who change workloads at random.

use api::change::Propagation;
use api::meta::{Key, Resource};
use serde_json::{Value, json};

use super::cron_jobs;
use super::random::Random;
use super::server::Server;
use crate::objects::pods_resource;
use crate::test_support::key;

/// Group, plural and name of each workload.
const WORKLOADS: [(&str, &str, &str); 6] = [
    ("apps", "deployments", "web"),
    ("apps", "statefulsets", "db"),
    ("apps", "daemonsets", "log"),
    ("apps", "replicasets", "set"),
    ("", "replicationcontrollers", "old"),
    ("batch", "jobs", "task"),
];
const IMAGES: [&str; 3] = ["one", "two", "three"];
/// Label value of pods that belong to no workload.
const NOBODY: &str = "nobody";
/// Most replicas of a workload.
const REPLICAS_MAX: usize = 4;

pub(super) fn quota() -> Key {
    key("", "resourcequotas", "default", "quota")
}

pub(super) fn containers(image: &str) -> Value {
    json!([{"name": "c", "image": image}])
}

/// The changes of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Changes {
    /// Everything that users may do.
    All,
    /// Only other templates, so that no pod ends but those that controllers end.
    Templates,
    /// Changes of a CronJob and of what its Jobs need, while minutes pass.
    Schedules,
}

/// Makes one change, and returns its description.
pub(super) fn change(server: &mut Server, random: &mut Random, changes: Changes) -> String {
    match changes {
        // Without pods a Job is still running when the next one is due.
        Changes::Schedules if random.is_one_in(4) => return limit_pods(server, 0),
        Changes::Schedules if random.is_one_in(8) => return change_pod(server, random),
        Changes::Schedules => return cron_jobs::change(server, random),
        Changes::All if random.is_one_in(10) => return cron_jobs::change(server, random),
        Changes::All | Changes::Templates => {}
    }
    let (group, plural, name) = *random.choose(&WORKLOADS[..if changes == Changes::All { 6 } else { 3 }]).unwrap();
    let workload = key(group, plural, "default", name);
    if server.view.get(&workload).is_none() {
        return create(server, random, &workload);
    }
    if changes == Changes::Templates || random.is_one_in(3) {
        let image = random.choose(&IMAGES).unwrap();
        if plural == "jobs" {
            return patch(server, &workload, &json!({"spec": {"suspend": random.is_one_in(2)}}));
        }
        return patch(server, &workload, &json!({"spec": {"template": {"spec": {"containers": containers(image)}}}}));
    }
    match random.below(8) {
        0..3 => scale(server, random, &workload),
        3 => delete(server, random, &workload),
        4..6 => change_pod(server, random),
        6 => limit_pods(server, random.below(12)),
        _ => patch(
            server,
            &key("apps", "deployments", "default", "web"),
            &json!({"spec": {"paused": random.is_one_in(2)}}),
        ),
    }
}

/// Deletes a workload with any policy.
pub(super) fn delete(server: &mut Server, random: &mut Random, workload: &Key) -> String {
    let policy = *random.choose(&[Propagation::Background, Propagation::Foreground, Propagation::Orphan]).unwrap();
    server.delete(workload, None, None, policy, None).unwrap();
    format!("delete {} {} {policy:?}", workload.plural(), workload.name())
}

/// Applies a patch, if the object exists.
pub(super) fn patch(server: &mut Server, key: &Key, patch: &Value) -> String {
    let is_known = server.view.get(key).is_some_and(|record| record.header.deletion.is_none());
    if is_known {
        server.patch(key, None, None, patch).unwrap();
    }
    format!("patch {} {} {patch}", key.plural(), key.name())
}

fn scale(server: &mut Server, random: &mut Random, workload: &Key) -> String {
    let spec = match workload.plural() {
        "daemonsets" => json!({"updateStrategy": strategy(random, "daemonsets")}),
        "jobs" => json!({"parallelism": random.below(REPLICAS_MAX)}),
        _ => json!({"replicas": random.below(REPLICAS_MAX + 1)}),
    };
    patch(server, workload, &json!({"spec": spec}))
}

/// Deletes a pod, or takes it away from its owner.
fn change_pod(server: &mut Server, random: &mut Random) -> String {
    let pods: Vec<Key> = server.view.list(&pods_resource(), None).map(|pod| pod.key.clone()).collect();
    let Some(pod) = random.choose(&pods) else { return "delete no pod".to_owned() };
    if random.is_one_in(3) {
        return patch(server, pod, &json!({"metadata": {"labels": {"app": NOBODY}}}));
    }
    let grace = random.is_one_in(3).then_some(0);
    server.delete(pod, None, None, Propagation::Background, grace).unwrap();
    format!("delete pod {} {grace:?}", pod.name())
}

/// Limits the pods of the namespace, or lifts the limit.
fn limit_pods(server: &mut Server, most: usize) -> String {
    let hard = json!({"hard": {"pods": most.to_string()}});
    if server.view.get(&quota()).is_some() {
        return patch(server, &quota(), &json!({"spec": hard}));
    }
    let object = json!({"metadata": {"name": "quota", "namespace": "default"}, "spec": hard});
    server.create(&Resource::new("", "resourcequotas"), object).unwrap();
    format!("create resourcequotas quota {hard}")
}

fn create(server: &mut Server, random: &mut Random, workload: &Key) -> String {
    let (plural, name) = (workload.plural(), workload.name());
    let labels = json!({"app": name});
    let mut template = json!({"metadata": {"labels": labels}, "spec": {"containers": containers(IMAGES[0])}});
    let mut spec = json!({"replicas": random.below(REPLICAS_MAX + 1), "selector": {"matchLabels": labels}});
    match plural {
        "replicationcontrollers" => spec["selector"] = labels,
        "deployments" => spec["strategy"] = strategy(random, plural),
        "statefulsets" => {
            spec["serviceName"] = json!(name);
            spec["podManagementPolicy"] = json!(random.choose(&["OrderedReady", "Parallel"]).unwrap());
        }
        "daemonsets" => spec = json!({"selector": spec["selector"], "updateStrategy": strategy(random, plural)}),
        "jobs" => {
            template["spec"]["restartPolicy"] = json!("Never");
            template["metadata"] = json!({});
            let mode = random.choose(&["NonIndexed", "Indexed"]).unwrap();
            let (completions, parallelism) = (random.below(REPLICAS_MAX) + 1, random.below(REPLICAS_MAX));
            spec = json!({"completions": completions, "parallelism": parallelism, "completionMode": mode,
                "backoffLimit": random.below(4)});
        }
        _ => {}
    }
    spec["template"] = template;
    let description = format!("create {plural} {name} {spec}");
    let object = json!({"metadata": {"name": name, "namespace": "default"}, "spec": spec});
    server.create(&workload.resource(), object).unwrap();
    description
}

fn strategy(random: &mut Random, plural: &str) -> Value {
    let limits =
        [(json!(1), json!(0)), (json!(0), json!(1)), (json!("50%"), json!("50%")), (json!("25%"), json!("25%"))];
    let (surge, unavailable) = random.choose(&limits[..if plural == "daemonsets" { 2 } else { 4 }]).unwrap().clone();
    if plural == "deployments" && random.is_one_in(5) {
        return json!({"type": "Recreate"});
    }
    json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}})
}

/// Lifts what keeps the workloads from their goals: the quota, and pods whose names are needed.
pub(super) fn unblock(server: &mut Server) {
    let others = server.view.with_label(&pods_resource(), "default", "app", NOBODY);
    let others: Vec<Key> = others.map(|pod| pod.key.clone()).collect();
    for pod in others {
        server.delete(&pod, None, None, Propagation::Background, None).unwrap();
    }
    if server.view.get(&quota()).is_some() {
        patch(server, &quota(), &json!({"spec": {"hard": {"pods": "100"}}}));
    }
}
