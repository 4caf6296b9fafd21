//! Totals of quotas, and the changes after which they are measured.

use std::sync::Arc;

use api::meta::Revision;

use super::*;
use crate::test_support::{NOW, at, key, lines, put, view};

fn quota(hard: Value, used: Value) -> Value {
    let mut quota = json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "q", "namespace": "team"},
        "spec": {"hard": hard}});
    if !used.is_null() {
        quota["status"] = json!({"hard": hard, "used": used});
    }
    quota
}

fn pod(name: &str, cpu: &str, phase: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": "team"},
        "spec": {"containers": [{"name": "c", "image": "i", "resources": {"requests": {"cpu": cpu}}}]},
        "status": {"phase": phase}})
}

fn decided(view: &View) -> String {
    lines(&decide(view, &key("", "resourcequotas", "team", "q"), at(NOW)).unwrap()).join("\n")
}

#[test]
fn a_new_quota_learns_what_exists() {
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s", "namespace": "other"}});
    let widgets =
        quota(json!({"requests.cpu": "2", "pods": "5", "secrets": "1", "count/widgets.example.com": "1"}), Value::Null);
    let view =
        view(vec![widgets, pod("a", "500m", "Running"), pod("b", "1", "Pending"), pod("c", "1", "Failed"), secret]);
    assert_eq!(
        decided(&view),
        "patch resourcequotas/status q {\"status\":{\"hard\":{\"count/widgets.example.com\":\"1\",\"pods\":\"5\",\
         \"requests.cpu\":\"2\",\"secrets\":\"1\"},\"used\":{\"count/widgets.example.com\":\"0\",\"pods\":\"2\",\
         \"requests.cpu\":\"1500m\",\"secrets\":\"0\"}}}"
    );
}

#[test]
fn a_correct_total_stays() {
    let used = json!({"pods": "1"});
    assert_eq!(decided(&view(vec![quota(json!({"pods": "5"}), used.clone()), pod("a", "1", "Running")])), "");
    let mut changed = quota(json!({"pods": "5"}), json!({"pods": "1", "secrets": "3"}));
    changed["status"]["hard"] = json!({"pods": "4", "secrets": "9"});
    assert_eq!(
        decided(&view(vec![changed, pod("a", "1", "Running")])),
        "patch resourcequotas/status q {\"status\":{\"hard\":{\"pods\":\"5\",\"secrets\":null},\
         \"used\":{\"pods\":\"1\",\"secrets\":null}}}"
    );
}

/// The keys that are due after an object has changed; `None` if it does not exist.
fn due_after(before: Option<Value>, after: Option<Value>, quota_revision: u64) -> usize {
    const REVISION: u64 = 10;
    let record = |object: Value, revision: u64| {
        let mut view = View::new();
        put(&mut view, object, revision);
        view.iter().next().map(Arc::clone)
    };
    let mut view = View::new();
    let mut quota = quota(json!({"pods": "5"}), json!({"pods": "1"}));
    quota["spec"]["scopes"] = json!(["NotTerminating"]);
    put(&mut view, quota, quota_revision);
    let event = Event {
        revision: Revision(REVISION),
        before: before.and_then(|object| record(object, 1)),
        after: after.and_then(|object| record(object, REVISION)),
    };
    due(&view, &event).len()
}

#[test]
fn a_quota_is_measured_when_objects_consume_less() {
    let running = || Some(pod("a", "1", "Running"));
    assert_eq!(due_after(running(), None, 1), 1, "deleted");
    assert_eq!(due_after(running(), None, 11), 1, "deleted before the quota was charged again");
    assert_eq!(due_after(running(), Some(pod("a", "1", "Succeeded")), 1), 1, "ended");
    let mut with_deadline = pod("a", "1", "Running");
    with_deadline["spec"]["activeDeadlineSeconds"] = json!(60);
    assert_eq!(due_after(running(), Some(with_deadline), 1), 1, "left the scope");
    let mut labelled = pod("a", "1", "Running");
    labelled["metadata"]["labels"] = json!({"a": "b"});
    assert_eq!(due_after(running(), Some(labelled), 1), 0, "other change");
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s", "namespace": "team"}});
    assert_eq!(due_after(Some(secret), None, 1), 0, "not counted");
}

#[test]
fn a_new_object_is_measured_only_if_it_was_not_charged() {
    assert_eq!(due_after(None, Some(pod("a", "1", "Pending")), 10), 0);
    assert_eq!(due_after(None, Some(pod("a", "1", "Pending")), 9), 1);
}
