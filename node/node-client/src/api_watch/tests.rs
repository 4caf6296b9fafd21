//! Tests of watches, against an API server that gives scripted responses.

use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::{Value, json};

use super::*;
use crate::test_support::{events, expired, failure, list, page, scripted_client};

fn unavailable() -> (u16, String) {
    (503, failure(503, "ServiceUnavailable").to_string())
}

fn object(name: &str, uid: &str) -> Value {
    json!({"metadata": {"namespace": "ns", "name": name, "uid": uid, "resourceVersion": "2"}, "data": {"of": uid}})
}

/// Checks the first batches of a watch. `+NAME:UID` is a created or updated object, and `-NAME:UID` a deleted one.
async fn check<const N: usize>(responses: [(u16, String); N], expected: &[&str]) {
    let seam = Seam::real();
    let changes = ApiWatch::<ConfigMap>::all(&scripted_client(responses)).retry_after(Duration::ZERO).start(&seam);

    let describe = |Change { key: (namespace, name), uid, object }: Change<ConfigMap>| {
        assert_eq!(namespace, "ns");
        match object {
            Some(object) => format!("+{name}:{}", object.data.unwrap()["of"]),
            None => format!("-{name}:{uid}"),
        }
    };
    let batches =
        changes.take(expected.len()).map(|batch| batch.into_iter().map(describe).collect::<Vec<_>>().join(" "));
    assert_eq!(seam.timeout(Duration::from_mins(1), batches.collect::<Vec<_>>()).await.unwrap(), expected);
}

#[tokio::test]
async fn an_empty_initial_list_is_reported_before_the_events() {
    let watched = events(&[("ADDED", object("a", "1")), ("MODIFIED", object("a", "1")), ("DELETED", object("a", "1"))]);
    check([list(&[]), watched, expired(), list(&[])], &["", "+a:1", "+a:1", "-a:1", ""]).await;
}

#[tokio::test]
async fn a_relist_reports_objects_that_were_deleted_during_the_interruption() {
    let responses = [
        list(&[object("gone", "1"), object("kept", "2"), object("recreated", "3")]),
        events(&[("ADDED", object("late", "4"))]),
        expired(),
        list(&[object("kept", "2"), object("recreated", "5")]),
    ];
    let relist = "-gone:1 -late:4 -recreated:3 +kept:2 +recreated:5";
    check(responses, &["+gone:1 +kept:2 +recreated:3", "+late:4", relist]).await;
}

#[tokio::test]
async fn a_list_that_fails_halfway_is_retried_and_reported_only_when_complete() {
    let responses = [
        unavailable(),
        page(&[object("gone", "1")], "next"),
        unavailable(),
        page(&[object("a", "2")], "next"),
        list(&[object("b", "3")]),
    ];
    check(responses, &["+a:2 +b:3"]).await;
}

#[tokio::test]
async fn an_object_that_cannot_be_parsed_does_not_block_the_others() {
    let mut malformed = object("malformed", "1");
    malformed["data"] = json!(7);
    check([list(&[malformed, object("a", "2")])], &["+a:2"]).await;
}
