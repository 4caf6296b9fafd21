//! Scheduling by the real binary, on nodes that exist only as objects.

use serde_json::{Value, json};

use crate::support::control_plane::ControlPlane;
use crate::support::hollow_nodes;
use crate::support::kubectl::Kubectl;
use crate::support::objects::field;
use crate::support::recorded_events::wait_for_event;
use crate::support::wait::{self, LIMIT};

/// Creates a ready node without an agent.
pub(crate) fn add_node(kubectl: &Kubectl, name: &str, cpu: &str) {
    let labels = json!({"kubernetes.io/hostname": name});
    let room = json!({"cpu": cpu, "memory": "4Gi", "pods": "110"});
    let status = json!({"capacity": room, "allocatable": room,
        "conditions": [{"type": "Ready", "status": "True", "reason": "Test", "message": ""}]});
    // A node that became ready later would have a taint until a controller notices.
    let node =
        json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": labels}, "status": status});
    kubectl.create(&node.to_string());
    hollow_nodes::keep_ready(kubectl.api(), name.to_owned());
}

/// Waits until a command prints what satisfies a condition.
#[track_caller]
pub(crate) fn wait_until(
    control_plane: &ControlPlane,
    kubectl: &Kubectl,
    command: &[&str],
    condition: impl Fn(&str) -> bool,
) -> String {
    let mut last = String::new();
    let reached = wait::poll(LIMIT, || {
        last = kubectl.ok(command);
        condition(&last).then_some(())
    });
    assert!(
        reached.is_some(),
        "{command:?} prints {last:?}\n{}\n{}",
        kubectl.ok(&["get", "events"]),
        control_plane.logs()
    );
    last
}

const POD: &str = "apiVersion: v1\nkind: Pod\nmetadata: {name: NAME}\nspec:\n  priorityClassName: CLASS\n  \
    containers: [{name: c, image: none, resources: {requests: {cpu: 800m}}}]\n";

#[test]
fn replicas_spread_over_nodes_and_important_pods_take_the_room_of_others() {
    let control_plane = ControlPlane::single();
    let kubectl = control_plane.members[0].kubectl();
    for name in ["a", "b", "c"] {
        add_node(&kubectl, name, "1");
    }
    kubectl.ok(&["create", "deployment", "web", "--image=none", "--replicas=6"]);
    let nodes = ["get", "pods", "-l", "app=web", "-o", "jsonpath={.items[*].spec.nodeName}"];
    let nodes = wait_until(&control_plane, &kubectl, &nodes, |nodes| nodes.split_whitespace().count() == 6);
    for name in ["a", "b", "c"] {
        assert_eq!(nodes.split_whitespace().filter(|node| *node == name).count(), 2, "{nodes}");
    }

    kubectl.ok(&["cordon", "a", "b"]);
    kubectl.ok(&["create", "priorityclass", "low", "--value=1"]);
    kubectl.ok(&["create", "priorityclass", "high", "--value=1000"]);
    kubectl.create(&POD.replace("NAME", "old").replace("CLASS", "low"));
    wait_until(&control_plane, &kubectl, &["get", "pod", "old", "-o", "jsonpath={.spec.nodeName}"], |node| node == "c");
    kubectl.create(&POD.replace("NAME", "urgent").replace("CLASS", "high"));
    let nominated = ["get", "pod", "urgent", "-o", "jsonpath={.status.nominatedNodeName}"];
    wait_until(&control_plane, &kubectl, &nominated, |node| node == "c");
    assert_eq!(field(&kubectl, "pod/urgent", ".spec.nodeName"), "");
    wait_for_event(&kubectl, "old", "Preempted Preempted by pod ");

    let why = |options: &[&str]| {
        let output = control_plane.members[0].bireme(&[&["why", "pod/urgent"], options].concat());
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let text = why(&[]);
    assert!(text.starts_with("pod/urgent will be scheduled on c once the preempted pods have terminated."), "{text}");
    assert!(text.contains("a      NodeUnschedulable   were unschedulable"), "{text}");
    let report: Value = serde_json::from_str(&why(&["-o", "json"])).unwrap();
    assert_eq!(report["nodes"][2]["reasons"], json!(["Insufficient cpu (requested 800m, free 200m)"]), "{report:#}");

    // No agent ends the old pod, so the test does.
    kubectl.ok(&["delete", "pod", "old", "--grace-period=0", "--force"]);
    wait_until(&control_plane, &kubectl, &["get", "pod", "urgent", "-o", "jsonpath={.spec.nodeName}"], |node| {
        node == "c"
    });
    assert!(why(&[]).starts_with("pod/urgent is assigned to node c."));
}

#[test]
fn a_profile_packs_pods_and_why_knows_its_weights() {
    let control_plane = ControlPlane::single();
    let kubectl = control_plane.members[0].kubectl();
    for name in ["a", "b"] {
        add_node(&kubectl, name, "2");
    }
    let profile = "--from-literal=pack=NodeResourcesFit=-10, NodeResourcesBalancedAllocation=0";
    kubectl.ok(&["create", "configmap", "scheduler-profiles", "--namespace=kube-system", profile]);
    let pod = |name: &str, field: &str| POD.replace("NAME", name).replace("priorityClassName: CLASS", field);
    kubectl.create(&pod("first", "nodeName: b"));
    kubectl.create(&pod("packed", "schedulerName: pack"));
    let node = ["get", "pod", "packed", "-o", "jsonpath={.spec.nodeName}"];
    assert_eq!(wait_until(&control_plane, &kubectl, &node, |node| !node.is_empty()), "b");

    let why = |pod: &str| String::from_utf8(control_plane.members[0].bireme(&["why", pod]).stdout).unwrap();
    let text = why("pod/packed");
    assert!(text.find("\nb ").unwrap() < text.find("\na ").unwrap(), "the best node comes first:\n{text}");
    kubectl.create(&pod("large", "schedulerName: pack").replace("800m", "3"));
    assert!(why("pod/large").starts_with("pod/large cannot be scheduled: 0 of 2 nodes fit."), "{}", why("pod/large"));
}

const CLAIM: &str = "apiVersion: storage.k8s.io/v1\nkind: StorageClass\nmetadata: {name: disks}\n\
    provisioner: disks.example.com\nvolumeBindingMode: WaitForFirstConsumer\n---\n\
    apiVersion: storage.k8s.io/v1\nkind: CSIDriver\nmetadata: {name: disks.example.com}\nspec: {storageCapacity: true}\n---\n\
    apiVersion: storage.k8s.io/v1\nkind: CSIStorageCapacity\nmetadata: {name: small, namespace: kube-system}\n\
    storageClassName: disks\nnodeTopology: {}\ncapacity: 512Mi\n---\n\
    apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {name: data}\n\
    spec: {storageClassName: disks, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}\n";

#[test]
fn a_pod_says_for_which_generation_it_lacks_storage_and_why_agrees() {
    let control_plane = ControlPlane::single();
    let kubectl = control_plane.members[0].kubectl();
    add_node(&kubectl, "a", "2");
    kubectl.create(CLAIM);
    let volumes = "volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]";
    kubectl.create(&POD.replace("NAME", "database").replace("priorityClassName: CLASS", volumes));
    let condition =
        ["get", "pod", "database", "-o", "jsonpath={.status.conditions[*]['observedGeneration', 'message']}"];
    let expected =
        |generation: u8| format!("{generation} 0/1 nodes are available: 1 node(s) did not have enough free storage");
    wait_until(&control_plane, &kubectl, &condition, |text| text.starts_with(&expected(1)));
    let why = String::from_utf8(control_plane.members[0].bireme(&["why", "pod/database"]).stdout).unwrap();
    assert!(why.contains("\na      VolumeBinding   did not have enough free storage"), "{why}");

    kubectl.ok(&["set", "image", "pod/database", "c=other"]);
    wait_until(&control_plane, &kubectl, &condition, |text| text.starts_with(&expected(2)));
}
