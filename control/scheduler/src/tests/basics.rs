//! Plain nodes and pods.

use std::collections::BTreeSet;

use serde_json::json;

use super::{World, check, node, pod, running};

#[test]
fn a_batch_overfills_no_node() {
    let nodes = [node("a", "1", json!({})), node("b", "500m", json!({}))];
    let pods = ["p1", "p2"].map(|name| pod(name, "600m", json!({})));
    check(nodes.into_iter().chain(pods), &["p1 on a", "p2: 0/2 nodes are available: 2 Insufficient cpu."]);
}

#[test]
fn running_pods_use_resources_and_finished_pods_do_not() {
    let objects = |phase: &str| {
        let old = running("old", "900m", "a", json!({"status": {"phase": phase}}));
        [node("a", "1", json!({})), old, pod("p", "200m", json!({}))]
    };
    check(objects("Running"), &["p: 0/1 nodes are available: 1 Insufficient cpu."]);
    check(objects("Succeeded"), &["p on a"]);
}

#[test]
fn equal_nodes_are_chosen_at_random_by_the_seed() {
    let nodes = || ["a", "b", "c"].map(|name| node(name, "1", json!({})));
    let choose = |seed: u64| {
        let mut world = World::new(nodes().into_iter().chain([pod("p", "1m", json!({}))]));
        format!("{:?}", world.scheduler.place(&world.view, 1, seed))
    };
    let chosen: BTreeSet<String> = (0..30).map(choose).collect();
    assert_eq!(chosen.len(), 3, "{chosen:?}");
    assert_eq!(choose(7), choose(7));
}

#[test]
fn huge_pages_and_devices_are_allocated_once() {
    let devices = json!({"status": {"allocatable": {"hugepages-2Mi": "4Mi", "x.io/gpu": "1"}}});
    let asks = |name: &str, amount: &str| {
        let requests = json!({"cpu": "1m", name: amount});
        json!({"spec": {"containers": [{"name": "c", "image": "i", "resources": {"requests": requests}}]}})
    };
    check(
        vec![
            node("a", "1", devices),
            running("old", "1m", "a", asks("hugepages-2Mi", "2Mi")),
            pod("p1", "1m", asks("hugepages-2Mi", "2Mi")),
            pod("p2", "1m", asks("hugepages-2Mi", "2Mi")),
            pod("p3", "1m", asks("x.io/gpu", "1")),
            pod("p4", "1m", asks("x.io/gpu", "1")),
        ],
        &[
            "p1 on a",
            "p2: 0/1 nodes are available: 1 Insufficient hugepages-2Mi.",
            "p3 on a",
            "p4: 0/1 nodes are available: 1 Insufficient x.io/gpu.",
        ],
    );
}

#[test]
fn taints_cordons_and_selectors_are_reported_as_in_kubernetes() {
    let tainted = json!({"spec": {"taints": [{"key": "gpu", "value": "yes", "effect": "NoSchedule"}]}});
    check(
        vec![
            node("a", "1", tainted.clone()),
            node("b", "1", json!({"spec": {"unschedulable": true}})),
            node("c", "1", json!({})),
            pod("p", "1m", json!({"spec": {"nodeSelector": {"zone": "none"}}})),
            pod(
                "q",
                "1m",
                json!({"spec": {"tolerations": [{"key": "gpu", "operator": "Exists"}], "nodeSelector": {"zone": "a"}}}),
            ),
        ],
        &[
            "p: 0/3 nodes are available: 1 node(s) didn't match Pod's node affinity/selector, \
             1 node(s) had untolerated taint(s), 1 node(s) were unschedulable.",
            "q on a",
        ],
    );
}

#[test]
fn pods_with_higher_priority_get_a_host_port_first() {
    let ports = json!([{"containerPort": 80, "hostPort": 80}]);
    let port = json!({"spec": {"containers": [{"name": "c", "image": "i", "ports": ports}]}});
    let mut urgent = port.clone();
    urgent["spec"]["priority"] = json!(10);
    check(
        vec![node("a", "1", json!({})), pod("normal", "1m", port), pod("urgent", "1m", urgent)],
        &[
            "urgent on a",
            "normal: 0/1 nodes are available: 1 node(s) didn't have free ports for the requested pod ports.",
        ],
    );
}

#[test]
fn local_images_and_preferred_affinity_decide_between_nodes() {
    let images = json!([{"names": ["i:latest"], "sizeBytes": 800 << 20}]);
    let nodes = || [node("a", "1", json!({})), node("b", "1", json!({"status": {"images": images}}))];
    check(nodes().into_iter().chain([pod("p", "1m", json!({}))]), &["p on b"]);
    let term = json!({"matchExpressions": [{"key": "zone", "operator": "In", "values": ["a"]}]});
    let preferred = json!([{"weight": 1, "preference": term}]);
    let affinity = json!({"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}});
    check(nodes().into_iter().chain([pod("p", "1m", json!({"spec": {"affinity": affinity}}))]), &["p on a"]);
}

#[test]
fn a_pod_runs_where_its_sandbox_is() {
    let handlers = |name: &str| json!({"status": {"runtimeHandlers": [{"name": name}]}});
    let class = json!({"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", "metadata": {"name": "light"},
        "handler": "wasm"});
    let nodes = || [node("a", "1", handlers("linux")), node("b", "1", handlers("wasm")), class.clone()];
    let of_class = |name: &str| pod("p", "1m", json!({"spec": {"runtimeClassName": name}}));
    check(nodes().into_iter().chain([of_class("light")]), &["p on b"]);
    check(nodes().into_iter().chain([of_class("linux")]), &["p on a"]);
    let missing = "p: 0/2 nodes are available: 2 node(s) didn't have the runtime handler wasm-dense.";
    check(nodes().into_iter().chain([of_class("wasm-dense")]), &[missing]);
}

#[test]
fn a_pod_with_a_device_claim_stays_unscheduled() {
    let claims = json!({"spec": {"resourceClaims": [{"name": "gpu", "resourceClaimName": "gpu"}]}});
    let message = "p: 0/1 nodes are available: 1 node(s) cannot allocate spec.resourceClaims: dynamic resource allocation is \
                   not supported.";
    check([node("a", "1", json!({})), pod("p", "1m", claims)], &[message]);
}

#[test]
fn a_profile_can_fill_nodes_one_after_another() {
    let config = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"pack": "NodeResourcesFit=-10"},
        "metadata": {"name": "scheduler-profiles", "namespace": "kube-system"}});
    let nodes = ["a", "b", "c"].map(|name| node(name, "4", json!({})));
    let packed = json!({"spec": {"schedulerName": "pack"}});
    let pods = ["p1", "p2", "p3"].map(|name| pod(name, "1", packed.clone()));
    let others = [running("old", "1", "b", json!({}))];
    let mut world = World::new(nodes.into_iter().chain(others).chain(pods));
    assert_eq!(world.place(), [""; 0], "without the profile, they belong to another scheduler");
    world.put(config);
    assert_eq!(world.place(), ["p1 on b", "p2 on b", "p3 on b"]);
}

#[test]
fn pods_with_gates_or_another_scheduler_are_ignored() {
    check(
        vec![
            node("a", "1", json!({})),
            pod("gated", "1m", json!({"spec": {"schedulingGates": [{"name": "wait"}]}})),
            pod("foreign", "1m", json!({"spec": {"schedulerName": "other"}})),
        ],
        &[],
    );
    check(vec![pod("p", "1m", json!({}))], &["p: no nodes available to schedule pods"]);
}
