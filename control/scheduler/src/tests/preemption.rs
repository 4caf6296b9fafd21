//! Important pods take the room of others.

use serde_json::{Value, json};

use super::{World, check, node, pod, running};
use crate::Placement;

fn priority(value: i32) -> Value {
    json!({"spec": {"priority": value}})
}

#[test]
fn the_least_important_pods_make_room() {
    let nodes = [node("a", "2", json!({})), node("b", "2", json!({})), node("c", "1", json!({}))];
    let others = [
        running("a1", "1", "a", priority(5)),
        running("a2", "1", "a", priority(1)),
        running("b1", "2", "b", priority(3)),
        running("c1", "1", "c", priority(0)),
    ];
    check(nodes.into_iter().chain(others).chain([pod("p", "2", priority(4))]), &["p on b without [b1]"]);
}

#[test]
fn no_more_pods_leave_than_necessary() {
    let others = ["x", "y", "z"].map(|name| running(name, "1", "a", json!({})));
    let mut newer = running("new", "1", "a", json!({}));
    newer["metadata"]["creationTimestamp"] = json!("2026-11-23T12:00:00Z");
    let objects = [node("a", "4", json!({}))].into_iter().chain(others).chain([newer, pod("p", "1", priority(1))]);
    check(objects, &["p on a without [new]"]);
}

#[test]
fn disruption_budgets_are_respected_if_possible() {
    let app = |name: &str| json!({"metadata": {"labels": {"app": name}}});
    let budget = json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget",
        "metadata": {"name": "web", "namespace": "default"},
        "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": "web"}}}, "status": {"disruptionsAllowed": 0}});
    let nodes = || [node("a", "1", json!({})), node("b", "1", json!({}))];
    let with = |other: &str| {
        let pods = [running("web", "1", "a", app("web")), running("other", "1", "b", app(other))];
        nodes().into_iter().chain(pods).chain([budget.clone(), pod("p", "1", priority(1))])
    };
    check(with("db"), &["p on b without [other]"]);
    let mut world = World::new(with("web"));
    assert!(world.place()[0].starts_with("p on "), "a budget does not keep an important pod waiting");
}

#[test]
fn the_message_says_why_preemption_does_not_help() {
    let tainted = json!({"spec": {"taints": [{"key": "gpu", "effect": "NoSchedule"}]}});
    let nodes = [node("a", "1", json!({})), node("b", "1", json!({})), node("c", "1", tainted)];
    let others = [
        running("x", "1", "a", priority(9)),
        running("y", "500m", "b", priority(9)),
        running("z", "500m", "b", json!({})),
    ];
    let never = json!({"spec": {"priority": 5, "preemptionPolicy": "Never"}});
    let pods = [pod("p1", "1", priority(5)), pod("p2", "1", never)];
    let mut world = World::new(nodes.into_iter().chain(others).chain(pods));
    let placements = world.scheduler.place(&world.view, 2, 1);
    let message = |placement: &Placement| match placement {
        Placement::Unschedulable { message, .. } => message.clone(),
        other => panic!("{other:?}"),
    };
    let nodes = "0/3 nodes are available: 1 node(s) had untolerated taint(s), 2 Insufficient cpu.";
    let preemption = "preemption: 0/3 nodes are available: 1 Insufficient cpu, \
        1 No preemption victims found for incoming pod, 1 Preemption is not helpful for scheduling.";
    assert_eq!(message(&placements[0]), format!("{nodes} {preemption}"));
    assert_eq!(message(&placements[1]), format!("{nodes} preemption: not eligible due to preemptionPolicy=Never."));
}

#[test]
fn the_place_of_the_victims_is_reserved() {
    let mut world =
        World::new([node("a", "1", json!({})), running("old", "1", "a", json!({})), pod("p", "1", priority(9))]);
    assert_eq!(world.place(), ["p on a without [old]"]);
    // The victim still ends, and somebody else is waiting for the same room.
    world.put(running("old", "1", "a", json!({"metadata": {"deletionTimestamp": "2026-11-23T12:00:00Z"}})));
    let mut nominated = pod("p", "1", priority(9));
    nominated["status"]["nominatedNodeName"] = json!("a");
    world.put(nominated.clone());
    assert_eq!(world.place(), [""; 0], "the room is not free yet");
    world.put(pod("q", "1", priority(8)));
    assert_eq!(world.place(), ["q: 0/1 nodes are available: 1 Insufficient cpu."]);
    world.delete("pods", "old");
    assert_eq!(world.place(), ["p on a"]);
    // A still more important pod takes the place.
    let mut world = World::new([node("a", "1", json!({})), running("old", "1", "a", json!({})), nominated]);
    world.place();
    world.put(pod("urgent", "1", priority(10)));
    assert_eq!(world.place()[0], "urgent on a without [old] instead of [p]");
}

#[test]
fn the_pod_that_has_run_shortest_leaves() {
    let times = |created: u8, started: Option<u8>| {
        let time = |hour: u8| format!("2026-11-23T{hour:02}:00:00Z");
        json!({"metadata": {"creationTimestamp": time(created)}, "status": {"startTime": started.map(time)}})
    };
    for started in [Some(9), None] {
        let pods = |other_node: &str| {
            let late = running("late", "1", "a", times(1, started));
            [late, running("early", "1", other_node, times(2, Some(3))), pod("p", "1", priority(1))]
        };
        check([node("a", "2", json!({}))].into_iter().chain(pods("a")), &["p on a without [late]"]);
        let nodes = ["a", "b"].map(|name| node(name, "1", json!({})));
        check(nodes.into_iter().chain(pods("b")), &["p on a without [late]"]);
    }
}
