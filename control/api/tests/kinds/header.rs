//! Headers of objects of the built-in kinds.

use api::header::{extract, unstored_record};
use api::meta::Uid;
use api::selector::required_label;
use serde_json::{Value, json};

#[test]
fn a_header_has_uid_labels_owners_and_deletion() {
    let object = json!({"metadata": {
        "name": "a", "uid": "u1", "labels": {"b": "2", "a": "1"}, "finalizers": ["x.io/f"],
        "deletionTimestamp": "1970-01-01T00:01:00Z",
        "ownerReferences": [{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "r", "uid": "u0", "controller": true}],
    }, "type": "Opaque"});
    let header = extract(api_kinds::find_by_kind("", "v1", "Secret").unwrap(), &object);
    assert_eq!(header.uid, Uid::new("u1"));
    assert_eq!(*header.labels, [("a".into(), "1".into()), ("b".into(), "2".into())]);
    assert_eq!(*header.fields, [("type".into(), "Opaque".into())]);
    assert_eq!((header.deletion, header.finalizers), (Some(60), true));
    assert!(header.owners[0].controller && !header.owners[0].block_owner_deletion);
}

#[test]
fn every_selectable_field_of_every_kind_has_a_value() {
    for kind in api_kinds::all() {
        let header = extract(kind, &json!({"metadata": {"name": "a"}}));
        // A header may have more fields, for our own components.
        let names = header.fields.iter().map(|(name, _)| name).filter(|name| kind.selectable_fields.contains(name));
        assert_eq!(names.collect::<Vec<_>>(), kind.selectable_fields.iter().collect::<Vec<_>>(), "{}", kind.kind);
    }
}

#[test]
fn a_workload_is_ruled_out_only_by_a_label_that_its_selector_requires() {
    let may_select = |group: &str, kind: &str, selector: Value| {
        let object = json!({"metadata": {"namespace": "default", "name": "a"}, "spec": {"selector": selector}});
        let record = unstored_record(api_kinds::find_by_kind(group, "v1", kind).unwrap(), &object).unwrap();
        required_label::may_select(&record, |key| (key == "app").then_some("web"))
    };
    let expression = |operator: &str, values: &[&str]| json!({"matchExpressions": [{"key": "app", "operator": operator, "values": values}]});

    let apps = ["Deployment", "ReplicaSet", "StatefulSet", "DaemonSet"].map(|kind| ("apps", kind));
    for (group, kind) in apps.into_iter().chain([("batch", "Job"), ("policy", "PodDisruptionBudget")]) {
        assert!(may_select(group, kind, json!({"matchLabels": {"app": "web"}})), "{kind}");
        assert!(!may_select(group, kind, json!({"matchLabels": {"app": "db"}})), "{kind}");
        assert!(may_select(group, kind, expression("In", &["db", "web"])), "{kind}");
        assert!(may_select(group, kind, expression("NotIn", &["db"])), "{kind}");
        assert!(may_select(group, kind, json!({})), "{kind}");
    }
    assert!(may_select("", "ReplicationController", json!({"app": "web"})));
    assert!(!may_select("", "ReplicationController", json!({"app": "db"})));
}
