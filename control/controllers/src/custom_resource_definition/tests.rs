//! Decisions about CustomResourceDefinitions, from plain objects.

use std::sync::Arc;

use api::meta::{Revision, Uid};
use api::record::{Body, Header};
use serde_json::json;

use super::*;
use crate::test_support::{NOW, at, damage, key, lines, put, time, unindexed, view};

pub(crate) fn definition(plural: &str, kind: &str) -> Value {
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.example.com")},
        "spec": {
            "group": "example.com", "scope": "Namespaced",
            "names": {"plural": plural, "kind": kind, "singular": kind.to_lowercase(), "listKind": format!("{kind}List")},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}}],
        },
    })
}

fn ship(name: &str) -> Arc<Record> {
    let header = Header::plain(Uid::new(name));
    let body = Body::encode(&json!({"metadata": {"name": name}})).unwrap();
    Arc::new(Record { key: key("example.com", "ships", "default", name), revision: Revision(9), header, body })
}

fn decide_about(view: &View, plural: &str) -> Vec<String> {
    let key = key(custom_definition::GROUP, custom_definition::PLURAL, "", &format!("{plural}.example.com"));
    lines(&decide(view, &key, at(NOW)).unwrap())
}

#[test]
fn a_name_is_free_once_its_definition_is_gone() {
    let mut ships = definition("ships", "Ship");
    ships["status"] = custom_definition::status(&ships, &NamesInUse::default(), at(NOW));
    let boats = definition("boats", "Ship");
    let both = view(vec![ships.clone(), boats.clone()]);
    assert!(decide_about(&both, "boats")[0].contains("ListKindConflict"));
    assert_eq!(decide_about(&both, "ships"), [] as [&str; 0]);
    assert!(decide_about(&view(vec![boats]), "boats")[0].contains("InitialNamesAccepted"));
}

#[test]
fn each_accepted_name_is_taken_in_its_group_until_it_changes() {
    let accepted = |mut object: Value| {
        object["status"] = custom_definition::status(&object, &NamesInUse::default(), at(NOW));
        object
    };
    let reason = |view: &View, group: &str, field: &str, name: &Value| {
        let mut boats = definition("boats", "Boat");
        boats["metadata"]["name"] = format!("boats.{group}").into();
        boats["spec"]["names"][field] = name.clone();
        let status = custom_definition::status(&boats, &NamesInUse::by_others(view, &boats).unwrap(), at(NOW));
        status["conditions"][0]["reason"].clone()
    };
    let mut ships = definition("ships", "Ship");
    ships["spec"]["names"]["shortNames"] = json!(["s", "sh"]);
    let mut view = view(vec![accepted(ships)]);

    for (field, name, expected) in [
        ("plural", json!("ship"), "PluralConflict"),
        ("singular", json!("sh"), "SingularConflict"),
        ("shortNames", json!(["b", "ships"]), "ShortNamesConflict"),
        ("kind", json!("ShipList"), "KindConflict"),
        ("listKind", json!("Ship"), "ListKindConflict"),
        ("kind", json!("ship"), "NoConflicts"),
    ] {
        assert_eq!(reason(&view, "example.com", field, &name), expected);
        assert_eq!(reason(&unindexed(&view), "example.com", field, &name), expected);
        assert_eq!(reason(&view, "example.org", field, &name), "NoConflicts");
    }

    put(&mut view, accepted(definition("ships", "Ship")), 2);
    assert_eq!(reason(&view, "example.com", "singular", &json!("sh")), "NoConflicts");
    assert_eq!(reason(&view, "example.com", "singular", &json!("ship")), "SingularConflict");
}

#[test]
fn a_removed_short_name_is_no_longer_accepted() {
    let mut ships = definition("ships", "Ship");
    ships["status"] = custom_definition::status(&ships, &NamesInUse::default(), at(NOW));
    ships["status"]["acceptedNames"]["shortNames"] = json!(["sh"]);
    let removal =
        r#"patch customresourcedefinitions/status ships.example.com {"status":{"acceptedNames":{"shortNames":null}}}"#;
    assert_eq!(decide_about(&view(vec![ships]), "ships"), [removal]);
}

#[test]
fn objects_are_deleted_before_their_definition() {
    let mut ships = definition("ships", "Ship");
    ships["metadata"]["deletionTimestamp"] = time(NOW).into();
    ships["metadata"]["finalizers"] = json!([CLEANUP_FINALIZER, "other"]);
    let mut view = view(vec![ships]);
    view.put(ship("s1"));
    assert_eq!(decide_about(&view, "ships"), ["delete ships s1 Background"]);
    view.remove(&ship("s1").key, Revision(10));
    let last = "patch customresourcedefinitions ships.example.com {\"metadata\":{\"finalizers\":[\"other\"]}}";
    assert_eq!(decide_about(&view, "ships"), [last]);
}

#[test]
fn a_deletion_concerns_only_the_definitions_that_wait_for_a_name() {
    let mut view = View::new();
    for (revision, (plural, kind)) in (1..).zip([("ships", "Ship"), ("boats", "Ship"), ("rafts", "Raft")]) {
        let mut object = definition(plural, kind);
        let in_use = NamesInUse::by_others(&view, &object).unwrap();
        object["status"] = custom_definition::status(&object, &in_use, at(NOW));
        put(&mut view, object, revision);
    }
    assert_eq!(decide_about(&unindexed(&view), "boats"), [] as [&str; 0], "the name is still taken");

    let ships = key(custom_definition::GROUP, custom_definition::PLURAL, "", "ships.example.com");
    let event = Event { revision: Revision(9), before: view.remove(&ships, Revision(9)), after: None };
    assert_eq!(due(&view, &event).iter().map(Key::name).collect::<Vec<_>>(), ["boats.example.com"]);
    assert_eq!(due(&unindexed(&view), &event).len(), 2, "the header does not tell which of them waits");
}

#[test]
fn the_error_about_a_damaged_definition_names_it() {
    let mut view = unindexed(&view(vec![definition("ships", "Ship"), definition("boats", "Boat")]));
    let [ships, boats] = ["ships.example.com", "boats.example.com"]
        .map(|name| key(custom_definition::GROUP, custom_definition::PLURAL, "", name));
    damage(&mut view, &ships);

    let error = decide(&view, &boats, at(NOW)).unwrap_err().to_string();
    assert!(error.starts_with(&format!("cannot read stored object {ships}: ")), "{error}");
}
