//! Objects at the limits of depth and size: whatever is accepted, from anybody, can be read, changed and deleted.

use api::change::Change;
use api::meta::Resource;
use api::record::Body;
use api::requester::Requester;
use api_wire::limits::DEPTH_MAX;
use http::Method;
use http_body_util::BodyExt;
use serde_json::{Value, json};
use store::{Command, Write};

use crate::support::hook::{Hook, configure};
use crate::support::{Client, Cluster};

const TREES: &str = "/apis/example.com/v1/namespaces/default/trees";
const POLICIES: &str = "/apis/admissionregistration.k8s.io/v1/mutatingadmissionpolic";

/// A cluster with the kind `Tree`, which may have any fields.
async fn cluster() -> Cluster {
    let cluster = Cluster::start().await;
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let definition = json!({"metadata": {"name": "trees.example.com"}, "spec": {
        "group": "example.com", "scope": "Namespaced", "names": {"kind": "Tree", "plural": "trees"},
        "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]}});
    assert_eq!(cluster.admin.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition).await.0, 201);
    cluster
}

fn nested(levels: usize, key: &str, leaf: Value) -> Value {
    (0..levels).fold(leaf, |inner, _| json!({key: inner}))
}

/// A tree of this depth, with a finalizer.
fn tree(depth: usize) -> Value {
    let metadata = json!({"name": "t", "namespace": "default", "finalizers": ["example.com/hold"]});
    json!({"apiVersion": "example.com/v1", "kind": "Tree", "metadata": metadata, "spec": nested(depth - 1, "a", json!(1))})
}

/// Reads the tree in every format, changes it in every way, and deletes it.
async fn use_and_delete(admin: &Client) {
    let path = format!("{TREES}/t");
    for accept in ["application/json", "application/yaml", "application/json;as=Table;v=v1;g=meta.k8s.io"] {
        let (code, list) =
            admin.request(Method::GET, &format!("{TREES}?includeObject=Object"), &[("accept", accept)], "").await;
        assert!(code == 200 && list.to_string().contains("example.com/hold"), "{accept}: {code}");
    }
    let mut events = admin.send(Method::GET, &format!("{TREES}?watch=1"), &[], "").await.into_body();
    assert!(events.frame().await.unwrap().unwrap().into_data().unwrap().starts_with(b"{\"type\":\"ADDED\""));

    let applied = json!({"apiVersion": "example.com/v1", "kind": "Tree", "metadata": {"name": "t"}, "applied": 1});
    for (patch_type, patch) in [
        ("application/merge-patch+json", json!({"merged": 1})),
        ("application/json-patch+json", json!([{"op": "add", "path": "/added", "value": 1}])),
        ("application/apply-patch+yaml", applied),
    ] {
        let headers = [("content-type", patch_type)];
        let (code, status) =
            admin.request(Method::PATCH, &format!("{path}?fieldManager=m"), &headers, patch.to_string()).await;
        assert_eq!(code, 200, "{patch_type}: {}", status["message"]);
    }

    assert_eq!(admin.request(Method::DELETE, &path, &[], "").await.0, 200);
    assert_eq!(admin.merge(&path, &json!({"metadata": {"finalizers": null}})).await.0, 200);
    assert_eq!(admin.get(&path).await.0, 404);
}

#[tokio::test]
async fn the_deepest_objects_of_this_and_earlier_releases_work_like_others() {
    let cluster = cluster().await;
    let admin = &cluster.admin;
    let (code, status) = admin.post(&format!("{TREES}?dryRun=All"), &tree(DEPTH_MAX + 1)).await;
    let message = "Request entity too large: the object is nested 116 levels deep, but the limit is 115";
    assert_eq!((code, &status["message"]), (413, &json!(message)));

    assert_eq!(admin.post(TREES, &tree(DEPTH_MAX)).await.0, 201);
    assert_eq!(admin.merge(&format!("{TREES}/t"), &tree(DEPTH_MAX + 1)).await.0, 413);
    assert!(admin.get(TREES).await.1.is_object(), "a parser with the usual limit must read the list");
    use_and_delete(admin).await;

    // Earlier releases accepted whatever the parser did, and added `managedFields`.
    admin.post(TREES, &tree(2)).await;
    let record = cluster.store.view().find("example.com", "trees", "default", "t").unwrap().clone();
    let mut object = record.to_value().unwrap();
    object["spec"] = tree(127)["spec"].take();
    object["metadata"]["managedFields"][0]["fieldsV1"]["f:spec"] = nested(126, "f:a", json!({}));
    let write =
        Write::Put { key: record.key.clone(), header: record.header.clone(), body: Body::encode(&object).unwrap() };
    let request = cluster.store.new_request_id();
    cluster
        .store
        .propose(Command { request, epoch: None, preconditions: Vec::new(), writes: vec![write] })
        .await
        .unwrap();
    use_and_delete(admin).await;
    cluster.stop().await;
}

#[tokio::test]
async fn the_longest_object_has_room_for_the_marks_of_its_deletion() {
    let cluster = cluster().await;
    let (admin, path) = (&cluster.admin, format!("{TREES}/t"));
    let mut object = tree(2);
    object["spec"]["a"] = "".into();
    admin.post(TREES, &object).await;
    let length = cluster.store.view().find("example.com", "trees", "default", "t").unwrap().body.len();
    let fill = |room: usize| json!({"spec": {"a": "x".repeat(Body::LENGTH_MAX - length - room)}});

    assert_eq!(admin.merge(&path, &fill(0)).await.0, 413);
    assert_eq!(admin.merge(&path, &fill(4096)).await.0, 200);
    assert_eq!(admin.request(Method::DELETE, &format!("{path}?propagationPolicy=Foreground"), &[], "").await.0, 200);
    cluster.stop().await;
}

#[tokio::test]
async fn webhooks_and_policies_have_the_limits_of_clients() {
    let cluster = cluster().await;
    let admin = &cluster.admin;
    let create = async || admin.post(&format!("{TREES}?dryRun=All"), &tree(2)).await.1["message"].to_string();
    let rules =
        json!([{"operations": ["CREATE"], "apiGroups": ["example.com"], "apiVersions": ["*"], "resources": ["*"]}]);

    let hook = Hook::start().await;
    configure(admin, "mutating", &[hook.webhook("deep", &json!({"rules": rules}))]).await;
    assert!(create().await.contains("the object is nested 116 levels deep"));

    // Each step doubles the size of the value, but costs almost nothing.
    let doubled = format!("[1]{}", ".map(x, [x, x])".repeat(40));
    let patch = format!("[JSONPatch{{op: 'add', path: '/spec', value: dyn({doubled})}}]");
    let policy = json!({"metadata": {"name": "p"}, "spec": {"matchConstraints": {"resourceRules": rules},
        "reinvocationPolicy": "Never", "mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": patch}}]}});
    let binding = json!({"metadata": {"name": "p"}, "spec": {"policyName": "p"}});
    for (ending, object) in [("ies", policy), ("ybindings", binding)] {
        let (code, status) = admin.post(&format!("{POLICIES}{ending}"), &object).await;
        assert_eq!(code, 201, "{status}");
    }
    let refusal = create().await;
    assert!(refusal.contains("nested too deeply"), "{refusal}");
    cluster.stop().await;
}

#[tokio::test]
async fn new_objects_of_controller_plugins_are_decoded_like_those_of_clients() {
    let cluster = cluster().await;
    let plugin = Requester::new("system:serviceaccount:default:plugin", &[]);
    let create = async |group: &str, plural: &str, object: Value| {
        let change = Change::Create { resource: Resource::new(group, plural), object };
        let result = cluster.running.verbs.apply_changes(&plugin, None, vec![change]).await.remove(0);
        result.err().map(|status| status.message).unwrap_or_default()
    };
    let metadata = json!({"name": "n", "namespace": "default"});

    let wrong = json!({"metadata": metadata, "spec": {"podSelector": 17}});
    assert!(create("networking.k8s.io", "networkpolicies", wrong).await.contains("cannot unmarshal number"));
    assert!(create("example.com", "trees", tree(DEPTH_MAX + 1)).await.contains("levels deep"));
    let class = json!({"metadata": metadata, "value": 1});
    assert!(create("scheduling.k8s.io", "priorityclasses", class).await.contains("cluster-scoped"));

    assert_eq!(create("", "configmaps", json!({"metadata": metadata, "unknown": 1})).await, "");
    assert_eq!(cluster.admin.get("/api/v1/namespaces/default/configmaps/n").await.1.get("unknown"), None);
    cluster.stop().await;
}
