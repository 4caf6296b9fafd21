//! Decisions about PodDisruptionBudgets, from plain objects.

use expect_test::{Expect, expect};
use serde_json::{Value, json};

use super::*;
use crate::test_support::{NOW, at, key, lines, put, time, view};

fn budget(spec: Value, status: Value) -> Value {
    let mut spec = spec;
    spec["selector"] = json!({"matchLabels": {"app": "web"}});
    json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget",
        "metadata": {"namespace": "default", "name": "b", "generation": 1}, "spec": spec, "status": status})
}

fn pod(name: &str, owner: Value, ready: bool) -> Value {
    let references = if owner.is_null() { json!([]) } else { json!([owner]) };
    json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"namespace": "default", "name": name, "labels": {"app": "web"}, "ownerReferences": references},
        "spec": {"containers": [{"name": "c", "image": "i"}]},
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": if ready { "True" } else { "False" }}]}})
}

fn reference(kind: &str, name: &str) -> Value {
    json!({"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": format!("uid-{name}"), "controller": true})
}

fn workload(kind: &str, name: &str, replicas: i64, owner: Value) -> Value {
    let references = if owner.is_null() { json!([]) } else { json!([owner]) };
    let template =
        json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    json!({"apiVersion": "apps/v1", "kind": kind,
        "metadata": {"namespace": "default", "name": name, "ownerReferences": references},
        "spec": {"replicas": replicas, "selector": {"matchLabels": {"app": "web"}}, "template": template}})
}

fn decided(objects: Vec<Value>) -> Decision {
    decide(&view(objects), api_kinds::all(), &key("policy", "poddisruptionbudgets", "default", "b"), at(NOW)).unwrap()
}

fn check(objects: Vec<Value>, expected: &Expect) {
    expected.assert_eq(&lines(&decided(objects)).join("\n"));
}

#[test]
fn min_available_limits_disruptions() {
    let min = budget(json!({"minAvailable": 1}), json!({}));
    let pods = ["a", "b", "c"].map(|name| pod(name, Value::Null, name != "c"));
    check(
        [vec![min], pods.to_vec()].concat(),
        &expect![[
            r#"patch poddisruptionbudgets/status b {"status":{"conditions":[{"lastTransitionTime":"2026-11-23T12:00:00Z","message":"","observedGeneration":1,"reason":"SufficientPods","status":"True","type":"DisruptionAllowed"}],"currentHealthy":2,"desiredHealthy":1,"disruptionsAllowed":1,"expectedPods":3,"observedGeneration":1}}"#
        ]],
    );
}

#[test]
fn percentages_refer_to_the_replicas_of_the_controllers() {
    let max = || budget(json!({"maxUnavailable": "30%"}), json!({}));
    let deployment = workload("Deployment", "d", 10, Value::Null);
    let set = workload("ReplicaSet", "s", 4, reference("Deployment", "d"));
    let pods = (0..8).map(|nth| pod(&format!("p{nth}"), reference("ReplicaSet", "s"), true));
    let decision = decided([max(), deployment, set].into_iter().chain(pods).collect());
    let Change::Patch { patch, .. } = &decision.steps[0].change else { panic!("{decision:?}") };
    let counts = ["expectedPods", "desiredHealthy", "currentHealthy", "disruptionsAllowed"];
    assert_eq!(counts.map(|field| patch["status"][field].as_i64().unwrap()), [10, 7, 8, 1]);
}

#[test]
fn replicas_of_custom_resources_are_where_their_definition_says() {
    let version = |name: &str, subresources: Value| {
        json!({"name": name, "served": true, "storage": name == "v2", "subresources": subresources,
            "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true, "properties": {
                "spec": {"type": "object", "properties": {"spare": {"type": "integer", "default": 2}}}}}}})
    };
    let names = json!({"plural": "ships", "singular": "ship", "kind": "Ship", "listKind": "ShipList"});
    let expected = |scale: Value, fleet: Value| {
        let definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": "ships.example.com"},
            "spec": {"group": "example.com", "scope": "Namespaced", "names": names,
                "versions": [version("v1", json!({})), version("v2", scale)]}});
        let kind = api_kinds::custom::kinds(&definition).unwrap().remove(1);
        let owner =
            json!({"apiVersion": "example.com/v1", "kind": "Ship", "name": "s", "uid": "uid-s", "controller": true});
        let pods = (0..3).map(|nth| pod(&format!("p{nth}"), owner.clone(), true));
        let budget = budget(json!({"maxUnavailable": 1}), json!({}));
        let mut view = view([budget, definition].into_iter().chain(pods).collect());
        let ship = json!({"apiVersion": "example.com/v2", "kind": "Ship", "spec": {"fleet": fleet},
            "metadata": {"namespace": "default", "name": "s", "uid": "uid-s", "creationTimestamp": time(NOW)}});
        let header = api::header::extract(&kind, &ship);
        let body = api::record::Body::encode(&ship).unwrap();
        let key_of_ship = key("example.com", "ships", "default", "s");
        view.put(Arc::new(Record { key: key_of_ship, revision: api::meta::Revision(9), header, body }));
        let key = key("policy", "poddisruptionbudgets", "default", "b");
        let decision = decide(&view, api_kinds::all(), &key, at(NOW)).unwrap();
        let Some(Change::Patch { patch, .. }) = decision.steps.last().map(|step| &step.change) else {
            panic!("{decision:?}")
        };
        let status = &patch["status"];
        (status["expectedPods"].as_i64(), status["conditions"][0]["message"].as_str().unwrap().to_owned())
    };
    let scale = json!({"scale": {"specReplicasPath": ".spec.fleet", "statusReplicasPath": ".status.fleet"}});
    assert_eq!(expected(scale.clone(), json!(5)), (Some(5), String::new()));
    let spare = json!({"scale": {"specReplicasPath": ".spec.spare", "statusReplicasPath": ".status.fleet"}});
    assert_eq!(expected(spare, json!(5)), (Some(2), String::new()), "its default");
    let why = "the spec replicas field \".spec.fleet\" does not exist";
    assert_eq!(expected(scale, Value::Null), (None, why.to_owned()));
    let why = "ships.example.com does not implement the scale subresource";
    assert_eq!(expected(json!({}), json!(5)), (None, why.to_owned()));
}

#[test]
fn an_unknown_controller_allows_no_disruption() {
    let percent = budget(json!({"minAvailable": "50%"}), json!({"disruptionsAllowed": 3, "observedGeneration": 1}));
    check(
        vec![percent, pod("p", reference("ReplicaSet", "gone"), true)],
        &expect![[r#"
        event CalculateExpectedPodCountFailed Failed to calculate the number of expected pods: found no controllers for pod "p"
        patch poddisruptionbudgets/status b {"status":{"conditions":[{"lastTransitionTime":"2026-11-23T12:00:00Z","message":"found no controllers for pod \"p\"","observedGeneration":1,"reason":"SyncFailed","status":"False","type":"DisruptionAllowed"}],"disruptionsAllowed":0,"observedGeneration":1}}"#]],
    );
}

#[test]
fn an_evicted_pod_counts_as_gone_until_a_timeout() {
    let status =
        |since: i64| json!({"disruptedPods": {"a": time(since), "gone": time(since)}, "observedGeneration": 1});
    let pods = || ["a", "b"].map(|name| pod(name, Value::Null, true)).to_vec();
    let fresh = budget(json!({"minAvailable": 1}), status(NOW - 10));
    let decision = decided([vec![fresh], pods()].concat());
    let Change::Patch { patch, .. } = &decision.steps[0].change else { panic!("{decision:?}") };
    assert_eq!(patch["status"]["currentHealthy"], 1);
    assert_eq!(patch["status"]["disruptedPods"], json!({"a": time(NOW - 10), "gone": null}));
    assert_eq!(decision.requeue_at, Some(at(NOW + 111)));
    let stale = budget(json!({"minAvailable": 1}), status(NOW - 200));
    let decision = decided([vec![stale], pods()].concat());
    assert_eq!(lines(&decision)[0], "event NotDeleted Pod was expected by PDB default/b to be deleted but it wasn't");
    let Change::Patch { patch, .. } = &decision.steps[1].change else { panic!("{decision:?}") };
    assert_eq!((&patch["status"]["currentHealthy"], &patch["status"]["disruptedPods"]["a"]), (&json!(2), &Value::Null));
}

#[test]
fn an_unchanged_status_is_not_written_again() {
    let objects = vec![budget(json!({"minAvailable": 1}), json!({})), pod("a", Value::Null, true)];
    let Change::Patch { patch, .. } = decided(objects.clone()).steps.remove(0).change else { panic!("no patch") };
    let unchanged = budget(json!({"minAvailable": 1}), patch["status"].clone());
    assert_eq!(decided(vec![unchanged, objects[1].clone()]), Decision::nothing());
}

#[test]
fn a_pod_that_becomes_ready_affects_its_budgets() {
    let mut view = view(vec![budget(json!({"minAvailable": 1}), json!({})), pod("a", Value::Null, false)]);
    let pod_key = key("", "pods", "default", "a");
    let before = view.get(&pod_key).cloned();
    put(&mut view, pod("a", Value::Null, true), 9);
    let event = Event { revision: api::meta::Revision(9), before, after: view.get(&pod_key).cloned() };
    assert_eq!(due(&view, &event), [key("policy", "poddisruptionbudgets", "default", "b")]);
    let unchanged = Event { before: event.after.clone(), ..event };
    assert_eq!(due(&view, &unchanged), []);
}

#[test]
fn a_pod_affects_exactly_the_budgets_that_select_it() {
    let is_due = |selector: Value| {
        let (mut budget, mut pod) = (budget(json!({}), json!({})), pod("a", Value::Null, true));
        budget["spec"]["selector"] = selector;
        pod["metadata"]["labels"] = json!({"app": "web", "tier": ""});
        let view = view(vec![budget, pod]);
        let after = view.get(&key("", "pods", "default", "a")).cloned();
        !due(&view, &Event { revision: api::meta::Revision(9), before: None, after }).is_empty()
    };
    let expression = |operator: &str, values: &[&str]| json!({"matchExpressions": [{"key": "app", "operator": operator, "values": values}]});

    assert!(is_due(json!({})) && !is_due(Value::Null));
    assert!(is_due(json!({"matchLabels": {"tier": ""}})) && !is_due(json!({"matchLabels": {"app": "db"}})));
    assert!(!is_due(json!({"matchLabels": {"app": "web", "tier": "back"}})));
    assert!(is_due(expression("In", &["db", "web"])) && is_due(expression("NotIn", &["db"])));
}
