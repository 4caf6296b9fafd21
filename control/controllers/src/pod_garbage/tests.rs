//! Decisions about pods without a node, from plain objects.

use serde_json::{Value, json};

use crate::test_support::{NOW, at, key, lines, time, view};

fn pod(ready: Value) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "default"},
        "spec": {"nodeName": "n", "containers": [{"name": "c", "image": "i"}]},
        "status": {"phase": "Running", "conditions": [ready]},
    })
}

/// Decides about the pod. Returns the changes, without their patches, and the time of the next decision.
fn decide(objects: Vec<Value>) -> (Vec<String>, Option<i64>) {
    let decision = super::decide(&view(objects), &key("", "pods", "default", "p"), at(NOW)).unwrap();
    let lines = lines(&decision).iter().map(|line| line.split(" {").next().unwrap().to_owned()).collect();
    (lines, decision.requeue_at.map(|at| at.as_second()))
}

#[test]
fn pods_of_a_deleted_node_are_deleted_unless_it_returns() {
    let ready = json!({"type": "Ready", "status": "True"});
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}});
    assert_eq!(decide(vec![pod(ready.clone())]), (vec!["patch pods/status p".to_owned()], None));
    assert_eq!(decide(vec![pod(ready), node.clone()]), (vec![], None));
    let missing_for = |seconds: i64| {
        let since = time(NOW - seconds);
        pod(json!({"type": "Ready", "status": "False", "reason": "NodeNotFound", "lastTransitionTime": since}))
    };
    assert_eq!(decide(vec![missing_for(39)]), (vec![], Some(NOW + 1)));
    assert_eq!(decide(vec![missing_for(39), node]), (vec![], None));
    let deleted = ["patch pods/status p", "delete pods p Background grace 0"].map(str::to_owned);
    assert_eq!(decide(vec![missing_for(40)]), (deleted.to_vec(), None));
}

#[test]
fn terminating_pods_of_a_node_that_is_out_of_service_are_deleted() {
    let node = |ready: &str, taint: &str| {
        let (taints, conditions) =
            (json!([{"key": taint, "effect": "NoExecute"}]), json!([{"type": "Ready", "status": ready}]));
        json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}, "spec": {"taints": taints},
            "status": {"conditions": conditions}})
    };
    let running = pod(json!({"type": "Ready", "status": "False"}));
    let mut terminating = running.clone();
    terminating["metadata"]["deletionTimestamp"] = time(NOW).into();
    let changes = |pod: &Value, node: Value| decide(vec![pod.clone(), node]).0;
    let off = super::OUT_OF_SERVICE;
    assert_eq!(
        changes(&terminating, node("Unknown", off)),
        ["patch pods/status p", "delete pods p Background grace 0"]
    );
    assert!(changes(&running, node("Unknown", off)).is_empty());
    assert!(changes(&terminating, node("True", off)).is_empty());
    assert!(changes(&terminating, node("Unknown", "other")).is_empty());
}
