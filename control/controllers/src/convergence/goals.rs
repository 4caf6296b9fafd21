//! The state that the specifications of workloads demand once all controllers are done.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::json::{integer, items, text};
use api::record::Record;
use api::resource_quota::Quota;
use serde_json::{Value, json};

use super::limits::{is_active, is_ready};
use super::nodes::NODES;
use super::server::Server;
use super::users;
use crate::test_support::at;

/// Checks every object.
pub(super) fn check(server: &Server) {
    let uids: BTreeSet<&str> = server.view.iter().map(|record| record.header.uid.as_str()).collect();
    for record in server.view.iter() {
        let key = &record.key;
        assert_eq!(record.header.deletion, None, "{key} is still being deleted");
        let owners = record.header.owners.iter();
        assert!(owners.clone().all(|owner| uids.contains(owner.uid.as_str())), "an owner of {key} is gone");
        match key.plural() {
            "deployments" => check_deployment(server, record),
            "replicasets" | "replicationcontrollers" => check_replicas(server, record),
            "statefulsets" => check_stateful_set(server, record),
            "daemonsets" => check_daemon_set(server, record),
            "jobs" => check_job(server, record),
            _ => {}
        }
    }
    if server.view.get(&users::quota()).is_some() {
        let quota = Quota::of(&server.read(&users::quota()));
        let used = quota.measure(&server.view, "default", at(server.now), |record| record.decode::<Value>()).unwrap();
        assert_eq!(quota.used, used, "the quota counts something else than there is");
    }
}

/// The objects of a resource that an owner manages.
pub(super) fn owned<'a>(server: &'a Server, owner: &Record, plural: &str) -> Vec<&'a Arc<Record>> {
    let uid = &owner.header.uid;
    let is_managed = |record: &&Arc<Record>| record.controller().is_some_and(|controller| controller.uid == *uid);
    server.view.owned_by(uid).filter(|record| record.key.plural() == plural).filter(is_managed).collect()
}

/// The pods of an owner, which must all be ready.
fn ready_pods<'a>(server: &'a Server, owner: &Record) -> Vec<&'a Arc<Record>> {
    let mut pods = owned(server, owner, "pods");
    pods.retain(|pod| is_active(pod).is_some());
    assert!(pods.iter().all(|pod| is_ready(pod)), "a pod of {} is not ready", owner.key);
    pods
}

fn image(object: &Value, pointer: &str) -> String {
    text(object, &format!("{pointer}/containers/0/image")).to_owned()
}

fn assert_updated(server: &Server, pods: &[&Arc<Record>], owner: &Value) {
    let wanted = image(owner, "/spec/template/spec");
    let outdated = pods.iter().find(|pod| image(&server.read(&pod.key), "/spec") != wanted);
    assert!(outdated.is_none(), "{outdated:?} should have the image {wanted}");
}

/// Compares counts of the status; zeros may be missing.
fn assert_counts(object: &Value, names: &[&str], expected: i64) {
    let counts: Vec<i64> = names.iter().map(|name| integer(object, &format!("/status/{name}"))).collect();
    assert_eq!(counts, vec![expected; names.len()], "{names:?} of {object}");
    assert_eq!(object["status"]["observedGeneration"], object["metadata"]["generation"], "{object}");
}

fn check_deployment(server: &Server, record: &Record) {
    let object = server.read(&record.key);
    let sets = owned(server, record, "replicasets");
    let pods: Vec<_> = sets.iter().flat_map(|set| ready_pods(server, set)).collect();
    let replicas = integer(&object, "/spec/replicas");
    if object["spec"]["paused"] == json!(true) {
        return;
    }
    assert_eq!(i64::try_from(pods.len()).unwrap(), replicas, "pods of {}", record.key);
    assert_updated(server, &pods, &object);
    assert_counts(&object, &["replicas", "updatedReplicas", "readyReplicas", "availableReplicas"], replicas);
}

fn check_replicas(server: &Server, record: &Record) {
    let object = server.read(&record.key);
    let replicas = integer(&object, "/spec/replicas");
    assert_eq!(i64::try_from(ready_pods(server, record).len()).unwrap(), replicas, "pods of {}", record.key);
    assert_counts(&object, &["replicas", "fullyLabeledReplicas", "readyReplicas", "availableReplicas"], replicas);
}

fn check_stateful_set(server: &Server, record: &Record) {
    let object = server.read(&record.key);
    let replicas = integer(&object, "/spec/replicas");
    let pods = ready_pods(server, record);
    let names: Vec<&str> = pods.iter().map(|pod| pod.key.name()).collect();
    let expected: Vec<String> = (0..replicas).map(|ordinal| format!("{}-{ordinal}", record.key.name())).collect();
    assert_eq!(names, expected);
    assert_updated(server, &pods, &object);
    assert_counts(&object, &["replicas", "updatedReplicas", "readyReplicas", "availableReplicas"], replicas);
}

fn check_daemon_set(server: &Server, record: &Record) {
    let object = server.read(&record.key);
    let pods = ready_pods(server, record);
    let mut nodes: Vec<&str> = pods.iter().filter_map(|pod| is_active(pod)?.node.as_deref()).collect();
    nodes.sort_unstable();
    assert_eq!(nodes, NODES);
    assert_updated(server, &pods, &object);
    let counts = ["desiredNumberScheduled", "currentNumberScheduled", "numberReady", "updatedNumberScheduled"];
    assert_counts(&object, &counts, i64::try_from(NODES.len()).unwrap());
}

/// The condition with which a Job has finished.
pub(super) fn outcome(job: &Value) -> Option<&'static str> {
    let conditions = items(job, "/status/conditions");
    ["Complete", "Failed"]
        .into_iter()
        .find(|kind| conditions.iter().any(|one| one["type"] == *kind && one["status"] == "True"))
}

fn check_job(server: &Server, record: &Record) {
    let object = server.read(&record.key);
    let pods = owned(server, record, "pods");
    assert!(pods.iter().all(|pod| is_active(pod).is_none()), "{} still has pods", record.key);
    assert!(pods.iter().all(|pod| !pod.header.finalizers), "a pod of {} is not counted", record.key);
    let is_waiting = object["spec"]["suspend"] == json!(true) || integer(&object, "/spec/parallelism") == 0;
    assert!(is_waiting || outcome(&object).is_some(), "{object}");
    if outcome(&object) == Some("Complete") {
        assert_eq!(integer(&object, "/status/succeeded"), integer(&object, "/spec/completions"), "{object}");
    }
}
