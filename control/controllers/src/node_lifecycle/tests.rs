//! Decisions about unreachable nodes, from plain nodes and leases.

use std::time::Duration;

use api::meta::Resource;
use api::view::View;
use serde_json::{Value, json};

use super::Observations;
use super::outage::Reaction;
use crate::Decision;
use crate::test_support::{NOW, at, key, lines, put, time, view};

fn node(ready: &str, taints: Value) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}, "spec": {"taints": taints},
        "status": {"conditions": [{"type": "Ready", "status": ready}]},
    })
}

fn lease(age: i64) -> Value {
    lease_of("n", age)
}

fn lease_of(node: &str, age: i64) -> Value {
    json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": node, "namespace": "kube-node-lease"},
        "spec": {"renewTime": format!("{}.000000Z", time(NOW - age).trim_end_matches('Z'))},
    })
}

/// Another node, which has been ready for a time and whose Lease has that age.
fn other_node(name: &str, zone: &str, ready_for: i64, lease_age: i64) -> [Value; 2] {
    let node = json!({
        "apiVersion": "v1", "kind": "Node",
        "metadata": {"name": name, "labels": {"topology.kubernetes.io/zone": zone}},
        "status": {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": time(NOW - ready_for)}]},
    });
    [node, lease_of(name, lease_age)]
}

fn pod(name: &str, ready: bool, tolerations: Value) -> Value {
    let status = if ready { "True" } else { "False" };
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": "default"},
        "spec": {"nodeName": "n", "tolerations": tolerations, "containers": [{"name": "c", "image": "i"}]},
        "status": {"conditions": [{"type": "Ready", "status": status}]},
    })
}

/// The observations of a leader that saw everything happen at the times in the objects.
fn observed(view: &View) -> Observations {
    let mut observations = Observations::default();
    observations.set_clock(Duration::from_secs(NOW.unsigned_abs()));
    for record in view.list(&Resource::new("", "nodes"), None) {
        let name = record.key.name();
        observations.observe(view, record, &record.decode().unwrap());
        let seen = observations.nodes.get_mut(name).unwrap();
        let lease: Value = super::lease_of(view, name).unwrap().decode().unwrap();
        seen.heard = api::time::at(&lease, "/spec/renewTime").unwrap().as_millisecond();
        for (taint, since) in &mut seen.taints {
            *since = taint.time_added.as_ref().map_or(*since, |time| time.0.as_millisecond());
        }
        for pod in view.on_node(name) {
            let bound = api::time::at(&pod.decode().unwrap(), "/status/conditions/0/lastTransitionTime");
            seen.pods.insert(pod.header.uid.as_str().to_owned(), bound.map_or(0, |time| time.as_millisecond()));
        }
    }
    observations
}

fn decide(objects: Vec<Value>) -> Decision {
    let view = view(objects);
    super::decide(&view, &key("", "nodes", "", "n"), at(NOW), &mut observed(&view)).unwrap()
}

fn check(objects: Vec<Value>, expected: &[&str], requeue_at: Option<i64>) {
    let decision = decide(objects);
    let changes: Vec<String> =
        lines(&decision).iter().map(|line| line.split(" {").next().unwrap().to_owned()).collect();
    assert_eq!(changes, expected);
    assert_eq!(decision.requeue_at, requeue_at.map(at));
}

#[test]
fn a_live_node_is_checked_again_when_its_lease_expires() {
    check(vec![node("True", json!([])), lease(10)], &[], Some(NOW + 40));
}

#[test]
fn an_unreachable_node_is_tainted_and_gets_no_traffic() {
    let objects = |age| {
        let tolerant = json!([{"operator": "Exists"}]);
        let pods = [pod("ready", true, tolerant.clone()), pod("starting", false, tolerant)];
        let other = other_node("other", "", 100, 5);
        [node("True", json!([])), lease(age)].into_iter().chain(pods).chain(other).collect()
    };
    check(objects(49), &[], Some(NOW + 1));
    check(objects(50), &["patch nodes n", "patch nodes/status n", "patch pods/status ready"], None);
}

#[test]
fn nothing_happens_to_pods_while_no_node_is_heard() {
    let taints =
        json!([{"key": "node.kubernetes.io/unreachable", "effect": "NoExecute", "timeAdded": time(NOW - 900)}]);
    let objects = |others: [Value; 2]| {
        let own = [node("Unknown", taints.clone()), lease(60), pod("p", true, json!([]))];
        own.into_iter().chain(others).collect::<Vec<_>>()
    };
    // The taint that evicts is taken back.
    let no_schedule = format!(
        r#"patch nodes n {{"spec":{{"taints":[{{"effect":"NoSchedule","key":"node.kubernetes.io/unreachable","timeAdded":"{}"}}]}}}}"#,
        time(NOW)
    );
    for others in [other_node("other", "", 100, 30), other_node("returned", "", 49, 1)] {
        let decision = decide(objects(others));
        assert_eq!((lines(&decision), decision.requeue_at), (vec![no_schedule.clone()], Some(at(NOW + 10))));
    }
    check(
        objects(other_node("other", "", 100, 1)),
        &["patch nodes n", "patch pods/status p", "delete pods p Background"],
        None,
    );
}

#[test]
fn a_returning_node_keeps_its_taints_until_its_agent_reports() {
    let taints = json!([{"key": "node.kubernetes.io/unreachable", "effect": "NoSchedule", "timeAdded": time(NOW - 9)}]);
    check(vec![node("Unknown", taints), lease(0), pod("p", false, json!([]))], &[], Some(NOW + 50));
}

/// Says for each of these silent nodes of a zone whether its pods may be evicted now, or when to ask again.
fn reactions(silent: &[(&str, i64)], healthy: usize) -> Vec<(String, Reaction)> {
    let lost = silent.iter().flat_map(|(name, age)| other_node(name, "a", 1000, *age));
    let healthy = (0..healthy).flat_map(|nth| other_node(&format!("healthy-{nth}"), "a", 1000, 1));
    let view = view(lost.chain(healthy).chain(other_node("elsewhere", "b", 1000, 1)).collect());
    let react = |name: &str| {
        let node = view.find("", "nodes", "", name).unwrap();
        (name.to_owned(), super::outage::react(&view, node, observed(&view).at(at(NOW))).unwrap())
    };
    silent.iter().map(|(name, _)| react(name)).collect()
}

#[test]
fn nodes_of_a_zone_are_evicted_one_after_the_other() {
    let later = Reaction::Isolate(NOW + 1);
    let named = |pairs: [(&str, Reaction); 2]| pairs.map(|(name, reaction)| (name.to_owned(), reaction)).to_vec();
    assert_eq!(reactions(&[("x", 55), ("y", 60)], 1), named([("x", later), ("y", Reaction::Evict)]));
    assert_eq!(reactions(&[("x", 55), ("y", 60)], 0), named([("x", later), ("y", Reaction::Evict)]), "a lost zone");
}

#[test]
fn a_small_zone_evicts_nothing_while_most_of_its_nodes_are_silent() {
    let silent = [("x", 55), ("y", 60), ("z", 30)];
    assert!(reactions(&silent, 2).iter().all(|(_, reaction)| *reaction == Reaction::Isolate(NOW + 10)));
    assert!(reactions(&silent, 3).iter().any(|(_, reaction)| *reaction == Reaction::Evict));
}

#[test]
fn a_recovered_node_keeps_only_the_taints_of_others() {
    let taints = json!([
        {"key": "node.kubernetes.io/unreachable", "effect": "NoExecute"}, {"key": "gpu", "effect": "NoSchedule"},
    ]);
    let objects = vec![node("True", taints), lease(1)];
    let decision = decide(objects);
    assert_eq!(lines(&decision), [r#"patch nodes n {"spec":{"taints":[{"effect":"NoSchedule","key":"gpu"}]}}"#]);
}

#[test]
fn pressure_conditions_taint_a_node_while_they_are_true() {
    let under_pressure = json!({
        "apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"},
        "spec": {"taints": [{"key": "node.kubernetes.io/pid-pressure", "effect": "NoSchedule"}]},
        "status": {"conditions": [
            {"type": "MemoryPressure", "status": "True"}, {"type": "DiskPressure", "status": "False"},
            {"type": "PIDPressure", "status": "False"}, {"type": "Ready", "status": "True"},
        ]},
    });
    let decision = decide(vec![under_pressure, lease(1)]);
    let taint =
        format!(r#"{{"effect":"NoSchedule","key":"node.kubernetes.io/memory-pressure","timeAdded":"{}"}}"#, time(NOW));
    assert_eq!(lines(&decision), [format!(r#"patch nodes n {{"spec":{{"taints":[{taint}]}}}}"#)]);
}

#[test]
fn pods_are_evicted_from_an_unreachable_node_when_their_toleration_ends() {
    let taints = json!([
        {"key": "node.kubernetes.io/unreachable", "effect": "NoSchedule", "timeAdded": time(NOW - 100)},
        {"key": "node.kubernetes.io/unreachable", "effect": "NoExecute", "timeAdded": time(NOW - 100)},
    ]);
    let limited = json!([{"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300}]);
    let unlimited = json!([{"operator": "Exists"}]);
    let pods =
        [pod("intolerant", false, json!([])), pod("limited", false, limited), pod("unlimited", false, unlimited)];
    let objects = [node("Unknown", taints), lease(100)].into_iter().chain(pods).chain(other_node("other", "", 100, 1));
    check(objects.collect(), &["patch pods/status intolerant", "delete pods intolerant Background"], Some(NOW + 200));
}

#[test]
fn a_toleration_counts_from_the_taint_or_from_the_arrival_of_its_pod() {
    let limited = || pod("p", true, json!([{"key": "repair", "operator": "Exists", "tolerationSeconds": 30}]));
    let tainted = |added: Value| node("True", json!([{"key": "repair", "effect": "NoExecute", "timeAdded": added}]));
    let decision = decide(vec![tainted(Value::Null), lease(0), limited()]);
    let taint = format!(r#"{{"effect":"NoExecute","key":"repair","timeAdded":"{}"}}"#, time(NOW));
    assert_eq!(lines(&decision), [format!(r#"patch nodes n {{"spec":{{"taints":[{taint}]}}}}"#)]);
    let bound_for = |seconds: i64| {
        let mut pod = limited();
        pod["status"]["conditions"] =
            json!([{"type": "PodScheduled", "status": "True", "lastTransitionTime": time(NOW - seconds)}]);
        vec![tainted(time(NOW - 900).into()), lease(0), pod]
    };
    check(bound_for(29), &[], Some(NOW + 1));
    check(bound_for(30), &["patch pods/status p", "delete pods p Background"], Some(NOW + 50));
}

/// A leader whose wall clock is independent of its monotonic clock.
struct Leader {
    view: View,
    observations: Observations,
    revision: u64,
}

impl Leader {
    fn of(objects: Vec<Value>) -> Self {
        Self { view: view(objects), observations: Observations::default(), revision: 100 }
    }

    fn write(&mut self, object: Value) {
        self.revision += 1;
        put(&mut self.view, object, self.revision);
    }

    /// The changes to the node `n` and its pods, `elapsed` seconds into the term and with the wall clock off by `offset`.
    fn changes(&mut self, elapsed: i64, offset: i64) -> Vec<String> {
        self.observations.set_clock(Duration::from_secs(elapsed.unsigned_abs()));
        let [_, decision] = ["other", "n"].map(|name| {
            let node = key("", "nodes", "", name);
            super::decide(&self.view, &node, at(NOW + elapsed + offset), &mut self.observations).unwrap()
        });
        lines(&decision).iter().map(|line| line.split(" {").next().unwrap().to_owned()).collect()
    }
}

const LOST: [&str; 2] = ["patch nodes n", "patch nodes/status n"];
const UNCHANGED: [&str; 0] = [];

#[test]
fn a_node_is_lost_fifty_seconds_after_its_lease_changed_whatever_the_clocks_show() {
    for (stamped, jump) in [(-90, 0), (3600, 0), (0, 3600), (0, -900)] {
        let mut leader = Leader::of(vec![node("True", json!([])), lease(-stamped)]);
        assert_eq!(leader.changes(0, 0), UNCHANGED);
        let mut renewed = lease(-stamped - 40);
        renewed["metadata"]["managedFields"] = json!([{"time": time(NOW + stamped + 40)}]);
        leader.write(renewed);
        assert_eq!(leader.changes(40, 0), UNCHANGED);
        assert_eq!(leader.changes(89, jump), UNCHANGED);
        assert_eq!(leader.changes(90, jump), LOST);
    }
}

#[test]
fn a_toleration_lasts_its_time_whatever_the_clocks_show() {
    for (stamped, jump) in [(-3600, 0), (3600, 0), (0, 3600), (0, -900)] {
        let taints = json!([{"key": "repair", "effect": "NoExecute", "timeAdded": time(NOW + stamped)}]);
        let limited = pod("p", true, json!([{"key": "repair", "operator": "Exists", "tolerationSeconds": 30}]));
        let mut leader = Leader::of(vec![node("True", taints), lease(0), limited]);
        assert_eq!(leader.changes(0, 0), UNCHANGED);
        assert_eq!(leader.changes(29, jump), UNCHANGED);
        assert_eq!(leader.changes(30, jump), ["patch pods/status p", "delete pods p Background"]);
    }
}

#[test]
fn the_clock_of_a_healthy_node_neither_delays_nor_hastens_evictions() {
    for ahead in [3600, -3600] {
        let other = other_node("other", "", -ahead, -ahead);
        let own = [node("False", json!([])), lease(0), pod("p", false, json!([]))];
        let mut leader = Leader::of(own.into_iter().chain(other).collect());
        assert_eq!(leader.changes(0, 0), ["patch nodes n"], "the other node has only just become ready");
        leader.write(lease(-50));
        leader.write(lease_of("other", -ahead - 50));
        assert_eq!(leader.changes(50, 0), ["patch nodes n", "patch pods/status p", "delete pods p Background"]);
    }
}

#[test]
fn a_new_leader_does_not_take_a_lost_node_for_a_returning_one() {
    let own = [node("Unknown", json!([])), lease(0), pod("p", true, json!([{"operator": "Exists"}]))];
    let mut leader = Leader::of(own.into_iter().chain(other_node("other", "", 100, 0)).collect());
    assert_eq!(leader.changes(0, 0), ["patch nodes n", "patch pods/status p"]);
}

#[test]
fn pods_leave_nodes_that_are_not_ready_at_the_same_rate() {
    let objects =
        |other: [Value; 2]| [node("False", json!([])), lease(0), pod("p", true, json!([]))].into_iter().chain(other);
    let evicted = ["patch nodes n", "patch pods/status p", "delete pods p Background"];
    let healthy = || other_node("healthy", "", 100, 1);
    check(objects(healthy()).collect(), &evicted, Some(NOW + 50));
    let mut failed = other_node("failed", "", 100, 1);
    failed[0]["metadata"]["labels"] = json!({});
    failed[0]["status"]["conditions"][0]["status"] = "False".into();
    check(objects(failed.clone()).collect(), &["patch nodes n"], Some(NOW + 10));
    failed[0]["spec"] =
        json!({"taints": [{"key": "node.kubernetes.io/not-ready", "effect": "NoExecute", "timeAdded": time(NOW - 4)}]});
    check(objects(failed).chain(healthy()).collect(), &["patch nodes n"], Some(NOW + 6));
}

#[test]
fn a_large_zone_evicts_slowly_while_most_of_its_nodes_are_silent() {
    let named = |prefix: &'static str, count: usize, age: i64| {
        (0..count).flat_map(move |nth| other_node(&format!("{prefix}-{nth:02}"), "a", 1000, age))
    };
    let mut objects: Vec<Value> = named("lost", 40, 60).chain(named("healthy", 20, 1)).collect();
    let taint = json!({"key": "node.kubernetes.io/unreachable", "effect": "NoExecute", "timeAdded": time(NOW - 30)});
    objects[0]["spec"] = json!({"taints": [taint]});
    let view = view(objects);
    let next = view.find("", "nodes", "", "lost-01").unwrap();
    assert_eq!(super::outage::react(&view, next, observed(&view).at(at(NOW))).unwrap(), Reaction::Isolate(NOW + 70));
}

#[test]
fn only_conditions_of_the_agent_become_unknown() {
    let node = json!({"metadata": {}, "status": {"conditions": [
        {"type": "KernelDeadlock", "status": "False"}, {"type": "DiskPressure", "status": "False"},
    ]}});
    let conditions = super::unknown_conditions(&serde_json::from_value(node).unwrap(), at(NOW));
    let words =
        |condition: &Value| ["type", "status", "reason"].map(|name| condition[name].as_str().unwrap_or("-")).join(" ");
    let expected = [
        "KernelDeadlock False -",
        "DiskPressure Unknown NodeStatusUnknown",
        "Ready Unknown NodeStatusNeverUpdated",
        "MemoryPressure Unknown NodeStatusNeverUpdated",
        "PIDPressure Unknown NodeStatusNeverUpdated",
    ];
    assert_eq!(conditions.iter().map(words).collect::<Vec<_>>(), expected);
}

#[test]
fn heartbeats_in_the_status_keep_a_node_without_a_lease_alive() {
    let mut leader = Leader::of(vec![node("True", json!([]))]);
    assert_eq!(leader.changes(0, 0), UNCHANGED);
    let mut reported = node("True", json!([]));
    reported["status"]["conditions"][0]["lastHeartbeatTime"] = time(NOW - 900).into();
    leader.write(reported);
    assert_eq!(leader.changes(40, 0), UNCHANGED);
    assert_eq!(leader.changes(89, 0), UNCHANGED);
    assert_eq!(leader.changes(90, 0), LOST);
}

#[test]
fn only_the_loss_of_a_ready_node_is_an_event() {
    for (ready, expected) in [("True", true), ("False", false)] {
        let objects = vec![node(ready, json!([])), lease(50)];
        let decision = decide(objects);
        let mut events = decision.steps.iter().filter_map(|step| step.event.as_ref());
        assert_eq!(events.any(|event| event.on_success.is_some()), expected);
    }
}

#[test]
fn a_new_node_is_announced_once() {
    let objects = |age: i64, announced_uid: &str| {
        let mut node = node("True", json!([]));
        node["metadata"]["creationTimestamp"] = time(NOW - age).into();
        let event = json!({"apiVersion": "v1", "kind": "Event", "metadata": {"name": "n.1", "namespace": "default"},
            "reason": "RegisteredNode", "involvedObject": {"kind": "Node", "name": "n", "uid": announced_uid}});
        vec![node, lease(0), event]
    };
    let event = "event RegisteredNode Node n event: Registered Node n in Controller";
    check(objects(0, "of-its-predecessor"), &[event], Some(NOW + 50));
    check(objects(0, "uid-n"), &[], Some(NOW + 50));
    check(objects(60, "of-its-predecessor"), &[], Some(NOW + 50));
}

#[test]
fn a_pod_that_is_created_on_a_tainted_node_is_evicted_after_a_moment() {
    let objects = |age: i64| {
        let mut pod = pod("new", false, json!([]));
        pod["metadata"]["creationTimestamp"] = time(NOW - age).into();
        vec![
            node("True", json!([{"key": "maintenance", "effect": "NoExecute", "timeAdded": time(NOW - 100)}])),
            lease(1),
            pod,
        ]
    };

    check(objects(0), &[], Some(NOW + 2));
    assert!(lines(&decide(objects(2))).contains(&"delete pods new Background".to_owned()));
}
