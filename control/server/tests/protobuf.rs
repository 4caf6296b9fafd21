//! Requests and responses in protobuf, as Go clients send and read them.

use crate::support::{Client, Cluster, pod};
use api::schema::{Schema, with_zero_values};
use api_wire::protobuf::{Envelope, decode_message};
use bytes::Bytes;
use http::Method;
use http_body_util::BodyExt;
use serde_json::{Value, json};

const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const PODS: &str = "/api/v1/namespaces/default/pods";

/// The body that kubectl 1.37.1 sends for `create deployment web --image=nginx:1.27 --port=80 --replicas=0`.
const DEPLOYMENT: &[u8] = include_bytes!("../../api-wire/src/protobuf/recorded/deployment.bin");

/// Encodes a field: bytes, text or a message of fewer than 128 bytes.
fn part(number: u8, content: &[u8]) -> Vec<u8> {
    assert!(number < 16 && content.len() < 128);
    [&[number << 3 | 2, content.len().to_le_bytes()[0]], content].concat()
}

/// A body without a type, which is the one of the endpoint.
fn body(message: &[u8]) -> Vec<u8> {
    [b"k8s\0".as_slice(), &part(2, message)].concat()
}

async fn send(client: &Client, method: Method, path: &str, body: &[u8]) -> (u16, Value) {
    let headers = [
        ("content-type", "application/vnd.kubernetes.protobuf"),
        ("accept", "application/vnd.kubernetes.protobuf,application/json"),
    ];
    client.request(method, path, &headers, body).await
}

/// Sends a request that accepts only protobuf, and returns the status code and the body.
pub async fn get_protobuf(client: &Client, path: &str) -> (u16, Bytes) {
    let media_type = "application/vnd.kubernetes.protobuf";
    let (parts, body) = client.send(Method::GET, path, &[("accept", media_type)], "").await.into_parts();
    let suffix = if path.contains("watch=") { ";stream=watch" } else { "" };
    assert_eq!(parts.headers["content-type"], format!("{media_type}{suffix}"), "{path}");
    (parts.status.as_u16(), body.collect().await.unwrap().to_bytes())
}

/// Decodes a response to the JSON that Go would write for it.
pub fn decode(body: &[u8]) -> Value {
    let Envelope { api_version, kind, raw, .. } = Envelope::decode(body).unwrap();
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let ty = Schema::find_kind(group, version, kind).unwrap();
    let mut object = json!({"apiVersion": api_version, "kind": kind});
    let mut unknown = Vec::new();
    decode_message(raw, 0, ty, object.as_object_mut().unwrap(), &mut unknown).unwrap();
    assert_eq!(unknown, [] as [&str; 0]);
    with_zero_values(object, Some(ty))
}

/// An object without the fields that differ between any two.
fn comparable(mut object: Value) -> Value {
    for field in ["uid", "name", "resourceVersion", "creationTimestamp", "managedFields"] {
        object["metadata"].as_object_mut().unwrap().remove(field);
    }
    object
}

#[tokio::test]
async fn an_object_in_protobuf_equals_the_same_object_in_json() {
    let cluster = Cluster::start().await;
    let admin = &cluster.admin;
    let strict = format!("{DEPLOYMENTS}?fieldManager=kubectl-create&fieldValidation=Strict");
    let (code, created) = send(admin, Method::POST, &strict, DEPLOYMENT).await;
    assert_eq!((code, &created["metadata"]["name"]), (201, &json!("web")), "{created}");
    let same = json!({
        "metadata": {"name": "same", "labels": {"app": "web"}},
        "spec": {
            "replicas": 0,
            "selector": {"matchLabels": {"app": "web"}},
            "template": {
                "metadata": {"labels": {"app": "web"}},
                "spec": {"containers": [{"name": "nginx", "image": "nginx:1.27", "ports": [{"containerPort": 80}]}]},
            },
        },
    });
    assert_eq!(comparable(created), comparable(admin.post(DEPLOYMENTS, &same).await.1));
    let (code, error) = send(admin, Method::POST, "/api/v1/namespaces/default/secrets", DEPLOYMENT).await;
    let message = "Deployment in version \"v1\" cannot be handled as a Secret: \
                   converting (v1.Deployment) to (core.Secret): unknown conversion";
    assert_eq!((code, &error["message"]), (400, &json!(message)));
    cluster.stop().await;
}

#[tokio::test]
async fn scale_binding_and_delete_options_may_be_protobuf() {
    let cluster = Cluster::start().await;
    let admin = &cluster.admin;
    send(admin, Method::POST, DEPLOYMENTS, DEPLOYMENT).await;
    let scale = body(&[part(1, &part(1, b"web")), part(2, &[0x08, 3])].concat());
    let (code, scaled) = send(admin, Method::PUT, &format!("{DEPLOYMENTS}/web/scale"), &scale).await;
    assert_eq!((code, &scaled["spec"]), (200, &json!({"replicas": 3})), "{scaled}");

    admin.post(PODS, &pod("a")).await;
    let binding = body(&[part(1, &part(1, b"a")), part(2, &[part(1, b"Node"), part(3, b"n1")].concat())].concat());
    let (code, result) = send(admin, Method::POST, &format!("{PODS}/a/binding"), &binding).await;
    assert_eq!((code, &result["status"]), (201, &json!("Success")), "{result}");
    assert_eq!(admin.get(&format!("{PODS}/a")).await.1["spec"]["nodeName"], "n1");

    let other_uid = body(&part(2, &part(1, b"another-uid")));
    let (code, error) = send(admin, Method::DELETE, &format!("{PODS}/a"), &other_uid).await;
    assert_eq!((code, &error["reason"]), (409, &json!("Conflict")), "{error}");
    let at_once = body(&[0x08, 0]);
    assert_eq!(send(admin, Method::DELETE, &format!("{PODS}/a"), &at_once).await.0, 200);
    assert_eq!(admin.get(&format!("{PODS}/a")).await.0, 404, "the options must set the grace period to zero");
    cluster.stop().await;
}

#[tokio::test]
async fn a_patch_in_protobuf_is_refused() {
    let cluster = Cluster::start().await;
    send(&cluster.admin, Method::POST, DEPLOYMENTS, DEPLOYMENT).await;
    let (code, error) = send(&cluster.admin, Method::PATCH, &format!("{DEPLOYMENTS}/web"), DEPLOYMENT).await;
    assert_eq!((code, &error["reason"]), (415, &json!("UnsupportedMediaType")), "{error}");
    cluster.stop().await;
}

#[tokio::test]
async fn lists_scales_discovery_errors_and_watches_are_available_in_protobuf() {
    let cluster = Cluster::start().await;
    let admin = &cluster.admin;
    let (_, created) = send(admin, Method::POST, DEPLOYMENTS, DEPLOYMENT).await;
    for path in [&format!("{DEPLOYMENTS}/web/scale"), &format!("{DEPLOYMENTS}/none"), "/apis/apps"] {
        let (code, body) = get_protobuf(admin, path).await;
        assert_eq!((code, decode(&body)), admin.get(path).await, "{path}");
    }
    let list = decode(&get_protobuf(admin, DEPLOYMENTS).await.1);
    assert_eq!((&list["kind"], &list["items"][0]["spec"]), (&json!("DeploymentList"), &created["spec"]));
    let (code, body) = get_protobuf(admin, "/api/v1/none").await;
    assert_eq!((code, &decode(&body)["reason"]), (404, &json!("NotFound")));

    let (_, frame) = get_protobuf(admin, &format!("{DEPLOYMENTS}?watch=1&timeoutSeconds=1")).await;
    let (length, event) = frame.split_first_chunk().unwrap();
    assert_eq!(u32::from_be_bytes(*length) as usize, event.len());
    assert!(event.starts_with(&part(1, b"ADDED")));
    let object = event.windows(4).position(|bytes| bytes == b"k8s\0").unwrap();
    assert_eq!(decode(&event[object..]), created);
    cluster.stop().await;
}

#[tokio::test]
async fn tables_and_metadata_have_the_requested_version() {
    let cluster = Cluster::start().await;
    cluster.admin.post(PODS, &pod("a")).await;
    for (representation, item) in [("Table", "/rows/0/object"), ("PartialObjectMetadataList", "/items/0")] {
        let accept = format!("application/json;as={representation};v=v1beta1;g=meta.k8s.io");
        let (_, response) = cluster.admin.request(Method::GET, PODS, &[("accept", &accept)], "").await;
        let versions = [&response, response.pointer(item).unwrap()].map(|object| &object["apiVersion"]);
        assert_eq!(versions, ["meta.k8s.io/v1beta1"; 2], "{response}");
    }
    cluster.stop().await;
}
