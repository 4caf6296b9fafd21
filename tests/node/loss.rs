//! Pods of a node that is silent, or whose Node object is deleted while it runs.

use crate::support::objects;
use crate::support::testbed::Testbed;
use crate::support::wait::LIMIT;

#[test]
fn pods_of_a_silent_node_get_no_traffic_and_those_of_a_deleted_one_stay() {
    let testbed = Testbed::with_nodes(2);
    let image = testbed.import_busybox();
    let [first, second] = &testbed.control_plane.members[..] else { panic!("there are two members") };
    let kubectl = first.kubectl();
    let container = format!("{{name: main, image: '{image}', args: [sh, -c, 'exec sleep 1000']}}");
    objects::create(&kubectl, &objects::pod("web", &[&container], &["nodeName: node1"]));
    let wait_for = |object: &str, path: &str, expected: &str| {
        if let Err(last) = kubectl.wait_for_field(object, path, LIMIT, |current| current == expected) {
            let description = kubectl.run(&["describe", object]);
            panic!("{object}: {path} is {last:?}, not {expected:?}\n{description}\n{}", testbed.control_plane.logs());
        }
    };
    let is_ready = ".status.conditions[?(@.type==\"Ready\")].status";
    let served = ".subsets[*].addresses[*].targetRef.name";
    wait_for("pod/web", is_ready, "True");
    kubectl.ok(&["expose", "pod", "web", "--port=80"]);
    wait_for("endpoints/web", served, "web");
    let identity = || objects::field(&kubectl, "pod/web", ".metadata.uid} {.status.containerStatuses[0].containerID");
    let before = identity();

    // The agent registers its node again.
    let node = objects::field(&kubectl, "node/node1", ".metadata.uid");
    kubectl.ok(&["delete", "node", "node1"]);
    let registered = kubectl.wait_for_field("node/node1", ".metadata.uid", LIMIT, |uid| uid != node);
    assert!(registered.is_ok(), "{}", testbed.control_plane.logs());
    wait_for("pod/web", is_ready, "True");

    let stopped = second.agent().stop();
    wait_for("endpoints/web", served, "");
    wait_for("pod/web", is_ready, "False");
    drop(stopped);
    wait_for("endpoints/web", served, "web");
    assert_eq!(identity(), before, "the pod was replaced or restarted");
}

#[test]
fn a_deleted_node_gets_its_range_back_or_gives_its_pods_new_addresses() {
    let testbed = Testbed::with_nodes(2);
    let image = testbed.import_busybox();
    let [first, second] = &testbed.control_plane.members[..] else { panic!("there are two members") };
    let kubectl = first.kubectl();
    let container = format!("{{name: main, image: '{image}', args: [sh, -c, 'exec sleep 1000']}}");
    objects::create(&kubectl, &objects::pod("web", &[&container], &["nodeName: node1"]));
    let wait_for = |object: &str, path: &str, start: &str| {
        let result = kubectl.wait_for_field(object, path, LIMIT, |current| current.starts_with(start));
        assert!(result.is_ok(), "{object}: {path} is {result:?}\n{}", testbed.control_plane.logs());
    };
    let settled_range = || {
        wait_for("node/node1", ".spec.podCIDR", "10.");
        let range = objects::field(&kubectl, "node/node1", ".spec.podCIDR");
        wait_for("pod/web", ".status.podIP", range.strip_suffix("0/24").unwrap());
        wait_for("pod/web", ".status.containerStatuses[0].ready", "true");
        range
    };
    let original = settled_range();

    // Another node takes the range before the agent registers again.
    let stopped = second.agent().stop();
    kubectl.ok(&["delete", "node", "node1"]);
    kubectl
        .create(&format!("{{apiVersion: v1, kind: Node, metadata: {{name: other}}, spec: {{podCIDR: {original}}}}}"));
    drop(stopped);
    let changed = settled_range();
    assert_ne!(changed, original);

    // The node keeps its range although a lower one is free.
    kubectl.ok(&["delete", "node", "other", "node1"]);
    assert_eq!(settled_range(), changed);
    assert_eq!(objects::field(&kubectl, "pod/web", ".status.containerStatuses[0].restartCount"), "1");
}
