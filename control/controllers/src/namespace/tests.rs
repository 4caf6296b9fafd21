//! Decisions about namespaces that are being deleted, from plain objects.

use api::change::Change;
use serde_json::{Value, json};

use crate::decision::Decision;
use crate::test_support::{NOW, at, key, lines, time, view};

fn namespace(terminating: bool) -> Value {
    let mut namespace = json!({
        "apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "team"}, "spec": {"finalizers": ["kubernetes"]},
    });
    if terminating {
        namespace["metadata"]["deletionTimestamp"] = json!(time(NOW));
    }
    namespace
}

fn config_map(namespace: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "cm", "namespace": namespace}})
}

fn pod() -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "team"}, "spec": {}})
}

/// An object whose deletion waits for a finalizer.
fn held(mut object: Value) -> Value {
    object["metadata"]["deletionTimestamp"] = json!(time(NOW));
    object["metadata"]["finalizers"] = json!(["example.com/hold"]);
    object
}

fn decide(objects: Vec<Value>) -> Decision {
    super::decide(&view(objects), &key("", "namespaces", "", "team"), at(NOW)).unwrap()
}

fn check(objects: Vec<Value>, expected: &[&str]) {
    assert_eq!(lines(&decide(objects)), expected);
}

/// Writes the status into the namespace, which must be the only change. Returns the messages of the true conditions.
fn write_status(namespace: &mut Value, content: Vec<Value>) -> Vec<String> {
    let decision = decide([vec![namespace.clone()], content.clone()].concat());
    let [step] = decision.steps.as_slice() else { panic!("{:?}", lines(&decision)) };
    let Change::Patch { patch, subresource: Some("status"), .. } = &step.change else { panic!("{step:?}") };
    namespace["status"] = patch["status"].clone();
    check([vec![namespace.clone()], content].concat(), &[]);

    let conditions = namespace["status"]["conditions"].as_array().unwrap();
    assert_eq!(conditions.len(), 5);
    let active = conditions.iter().filter(|condition| condition["status"] == "True");
    active.map(|condition| condition["message"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn pods_are_deleted_first_then_other_content_then_the_namespace() {
    check(vec![namespace(false), pod(), config_map("team")], &[]);
    check(vec![namespace(true), pod(), config_map("team")], &["delete pods p Background"]);
    check(vec![namespace(true), config_map("team"), config_map("other")], &["delete configmaps cm Background"]);
    check(vec![namespace(true), config_map("other")], &["finalize team"]);
}

#[test]
fn conditions_name_what_remains() {
    let mut namespace = namespace(true);
    let finalizers = "Some content in the namespace has finalizers remaining: example.com/hold in 1 resource instances";
    assert_eq!(
        write_status(&mut namespace, vec![held(pod()), config_map("team")]),
        ["Some resources are remaining: pods. has 1 resource instances", finalizers]
    );
    assert_eq!(
        write_status(&mut namespace, vec![held(config_map("team"))]),
        ["Some resources are remaining: configmaps. has 1 resource instances", finalizers]
    );
    namespace["spec"]["finalizers"] = json!(["example.com/other"]);
    assert_eq!(write_status(&mut namespace, Vec::new()), [] as [&str; 0]);
}

#[test]
fn a_refused_deletion_becomes_a_condition() {
    let failure = decide(vec![namespace(true), pod()]).steps.remove(0).failure.unwrap();
    assert_eq!(failure.about.name(), "team");
    assert_eq!(failure.condition["type"], "NamespaceDeletionContentFailure");
    assert_eq!(failure.condition["status"], "True");
}
