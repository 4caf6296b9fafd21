//! Warnings and defaults: creates and changes small manifests, and compares the answers with those of kube-apiserver 1.34.3.
//!
//! Add a manifest to the table, record it from a Kubernetes, and the test shows what differs here. `exceptions.yaml` lists
//! the intended differences with their reasons.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use http::Method;
use http_body_util::BodyExt;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::golden::compare::Correspondence;
use crate::statuses::collection;
use crate::support::{Client, Cluster};

/// Metadata that differs between any two servers.
pub const SERVER_METADATA: [&str; 4] = ["uid", "creationTimestamp", "resourceVersion", "managedFields"];

/// A manifest that kube-apiserver accepts.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Manifest {
    name: String,
    object: Value,
    /// A merge patch, which may cause other warnings than the creation.
    change: Option<Value>,
}

/// Patches that turn recorded answers into ours.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Exception {
    #[expect(dead_code, reason = "for readers of the table")]
    why: String,
    pub manifests: BTreeMap<String, json_patch::Patch>,
}

fn manifests() -> Vec<Manifest> {
    // Anchors are only resolved in a `Value`.
    let table: Value = serde_yaml_ng::from_str(include_str!("manifests/manifests.yaml")).unwrap();
    serde_json::from_value(table).unwrap()
}

/// Warnings and object of a creation, and warnings of the change.
async fn answers(client: &Client, manifest: &Manifest) -> Value {
    let text = |field: &str| manifest.object[field].as_str().unwrap();
    let (group, version) = text("apiVersion").split_once('/').unwrap_or(("", text("apiVersion")));
    let path = collection(api_kinds::find_by_kind(group, version, text("kind")).unwrap());
    let (warnings, mut object) = write(client, Method::POST, &path, "application/json", &manifest.object).await;
    let object_path = format!("{path}/{}", manifest.object["metadata"]["name"].as_str().unwrap());
    let mut answers = json!({"warnings": warnings});
    if let Some(change) = &manifest.change {
        let patch_type = "application/merge-patch+json";
        answers["changed"] = write(client, Method::PATCH, &object_path, patch_type, change).await.0.into();
    }
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.retain(|field, _| !SERVER_METADATA.contains(&field.as_str()));
    }
    answers["object"] = object;
    answers
}

/// Sends a write, and returns its warnings and the object.
async fn write(client: &Client, method: Method, path: &str, media_type: &str, body: &Value) -> (Vec<String>, Value) {
    let response = client.send(method, path, &[("content-type", media_type)], body.to_string()).await;
    let headers = response.headers().get_all("warning").iter();
    // The text is quoted as in JSON.
    let text = |header: &http::HeaderValue| serde_json::from_slice(header.as_bytes().strip_prefix(b"299 - ").unwrap());
    let warnings = headers.map(|header| text(header).unwrap()).collect();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    (warnings, serde_json::from_slice(&body).unwrap())
}

#[tokio::test]
async fn warnings_and_defaults_are_those_of_kubernetes() {
    if let Some(peer) = std::env::var_os("PEER") {
        return record(Path::new(&peer)).await;
    }
    let recorded: BTreeMap<String, Value> = serde_json::from_str(include_str!("manifests/recorded.json")).unwrap();
    let exceptions: Vec<Exception> = serde_yaml_ng::from_str(include_str!("manifests/exceptions.yaml")).unwrap();
    let cluster = Cluster::start().await;
    // The recorded server has no default class.
    let class = "/apis/storage.k8s.io/v1/storageclasses/local-path";
    assert_eq!(cluster.admin.request(Method::DELETE, class, &[], "").await.0, 200);
    let mut report = String::new();
    for manifest in manifests() {
        let name = &manifest.name;
        let mut expected = recorded[name].clone();
        for patch in exceptions.iter().filter_map(|exception| exception.manifests.get(name)) {
            if let Err(error) = json_patch::patch(&mut expected, patch) {
                writeln!(report, "{name}: an exception no longer applies: {error}").unwrap();
            }
        }
        let ours = answers(&cluster.admin, &manifest).await;
        for difference in Correspondence::default().differences(&expected, &ours) {
            writeln!(report, "{name}: {}", difference.text()).unwrap();
        }
    }
    cluster.stop().await;
    assert!(report.is_empty(), "\n{report}");
}

/// Records the answers of an empty Kubernetes, after a change of the table.
async fn record(kubeconfig: &Path) {
    let kubeconfig = std::fs::read_to_string(kubeconfig).unwrap();
    let client = Client::of(&kubeconfig);
    let mut lines = Vec::new();
    for manifest in manifests() {
        lines.push(format!("{}: {}", json!(manifest.name), answers(&client, &manifest).await));
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/manifests/recorded.json");
    std::fs::write(path, format!("{{\n{}\n}}\n", lines.join(",\n"))).unwrap();
}
