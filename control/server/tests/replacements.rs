//! Replacements, dry runs and approvals.

use crate::support::Cluster;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::Method;
use serde_json::{Value, json};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// Replaces an object, and returns the code and the message of the answer.
async fn put(cluster: &Cluster, path: &str, object: &Value) -> (u16, String) {
    let (code, answer) = cluster.admin.request(Method::PUT, path, &[], object.to_string()).await;
    (code, answer["message"].as_str().unwrap_or_default().to_owned())
}

#[tokio::test]
async fn only_some_kinds_are_created_by_a_replacement_or_need_no_revision() {
    let cluster = Cluster::start().await;
    let selector = json!({"matchLabels": {"a": "b"}});
    let rows = [
        ("/api/v1", "services", json!({"spec": {"ports": [{"port": 80}]}}), true, false),
        ("/api/v1", "limitranges", json!({"spec": {"limits": []}}), true, false),
        ("/api/v1", "configmaps", json!({}), false, false),
        ("/apis/coordination.k8s.io/v1", "leases", json!({"spec": {}}), true, true),
        ("/apis/policy/v1", "poddisruptionbudgets", json!({"spec": {"selector": selector}}), false, true),
    ];
    for (root, plural, mut object, is_created, needs_revision) in rows {
        let collection = format!("{root}/namespaces/default/{plural}");
        let path = format!("{collection}/a");
        object["metadata"] = json!({"name": "a"});
        let resource = match root.strip_prefix("/apis/").and_then(|root| root.split('/').next()) {
            Some(group) => format!("{plural}.{group}"),
            None => plural.to_owned(),
        };
        if is_created {
            assert_eq!(put(&cluster, &path, &object).await, (201, String::new()), "{plural}");
        } else {
            assert_eq!(put(&cluster, &path, &object).await, (404, format!("{resource} \"a\" not found")));
            assert_eq!(cluster.admin.post(&collection, &object).await.0, 201);
        }
        object["metadata"]["labels"] = json!({"changed": "1"});
        let why = "metadata.resourceVersion: Invalid value: 0: must be specified for an update";
        let refused = (422, format!("{resource} \"a\" is invalid: {why}"));
        let expected = if needs_revision { refused } else { (200, String::new()) };
        assert_eq!(put(&cluster, &path, &object).await, expected);
        assert_eq!(cluster.admin.merge(&path, &json!({"metadata": {"labels": {"x": "y"}}})).await.0, 200);
        let (_, current) = cluster.admin.get(&path).await;
        assert_eq!(put(&cluster, &path, &current).await, (200, String::new()));
    }
    let unnamed = "the name of the object (a based on URL) was undeterminable: name must be provided";
    assert_eq!(put(&cluster, &format!("{CONFIG_MAPS}/a"), &json!({})).await, (400, unnamed.to_owned()));
    cluster.stop().await;
}

#[tokio::test]
async fn an_exported_object_can_be_created_in_a_dry_run_only() {
    let cluster = Cluster::start().await;
    let (_, exported) = cluster.admin.post(CONFIG_MAPS, &json!({"metadata": {"name": "a"}})).await;
    let path = format!("{CONFIG_MAPS}/a");
    cluster.admin.request(Method::DELETE, &path, &[], "").await;
    let (code, dry) = cluster.admin.post(&format!("{CONFIG_MAPS}?dryRun=All"), &exported).await;
    assert_eq!((code, &dry["metadata"]["resourceVersion"]), (201, &exported["metadata"]["resourceVersion"]));
    let (code, status) = cluster.admin.post(CONFIG_MAPS, &exported).await;
    let message = "resourceVersion should not be set on objects to be created";
    assert_eq!((code, status["message"].as_str().unwrap()), (500, message));
    cluster.stop().await;
}

#[tokio::test]
async fn a_replacement_creates_a_deleted_object_again_whatever_its_revision() {
    let cluster = Cluster::start().await;
    let leases = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
    let (_, lease) = cluster.admin.post(leases, &json!({"metadata": {"name": "a"}})).await;
    let path = format!("{leases}/a");
    cluster.admin.request(Method::DELETE, &path, &[], "").await;
    assert_eq!(put(&cluster, &path, &lease).await, (201, String::new()));
    let unknown_revision = json!({"metadata": {"resourceVersion": null}});
    assert_eq!(cluster.admin.merge(&path, &unknown_revision).await.0, 422);
    cluster.stop().await;
}

#[tokio::test]
async fn an_approval_can_label_the_request() {
    let cluster = Cluster::start().await;
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let request = rcgen::CertificateParams::default().serialize_request(&key).unwrap().pem().unwrap();
    let spec = json!({"request": STANDARD.encode(request), "signerName": "a.b/c", "usages": ["digital signature"]});
    let requests = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
    let (code, mut approved) = cluster.admin.post(requests, &json!({"metadata": {"name": "a"}, "spec": spec})).await;
    assert_eq!(code, 201, "{approved}");
    approved["metadata"]["labels"] = json!({"by": "me"});
    approved["spec"]["username"] = "another".into();
    approved["status"]["conditions"] = json!([{"type": "Approved", "status": "True", "reason": "r", "message": "m"}]);
    let path = format!("{requests}/a/approval");
    assert_eq!(put(&cluster, &path, &approved).await, (200, String::new()));
    let (_, stored) = cluster.admin.get(&format!("{requests}/a")).await;
    assert_eq!(stored["metadata"]["labels"], json!({"by": "me"}));
    assert_eq!(stored["status"]["conditions"][0]["type"], "Approved");
    assert_ne!(stored["spec"]["username"], "another");
    cluster.stop().await;
}

#[tokio::test]
async fn the_source_of_an_event_is_the_component_that_reported_it() {
    let cluster = Cluster::start().await;
    let events = "/api/v1/namespaces/default/events";
    for (name, field, value) in
        [("old", "source", json!({"component": "kubelet"})), ("new", "reportingComponent", json!("scheduler"))]
    {
        let mut event = json!({"metadata": {"name": name}, "involvedObject": {"namespace": "default"}});
        event[field] = value;
        event["reportingInstance"] = "i".into();
        assert_eq!(cluster.admin.post(events, &event).await.0, 201);
    }
    for (source, name) in [("kubelet", "old"), ("scheduler", "new")] {
        let (_, list) = cluster.admin.get(&format!("{events}?fieldSelector=source%3D{source}")).await;
        let names: Vec<&Value> =
            list["items"].as_array().unwrap().iter().map(|item| &item["metadata"]["name"]).collect();
        assert_eq!(names, [name]);
    }
    cluster.stop().await;
}
