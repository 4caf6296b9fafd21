//! The subresource `status` of all kinds that have one: it is written separately from the rest of the object.

use std::sync::Arc;

use crate::support::{Client, Cluster};
use api::kind::{Kind, Scope, Subresource};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::FutureExt;
use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};

/// A row of `kinds.yaml`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Row {
    kind: String,
    #[serde(default = "name")]
    name: String,
    spec: Value,
    changed_spec: Option<Value>,
    immutable_spec: Option<Value>,
    status: Value,
    #[serde(default)]
    status_on_create: bool,
    #[serde(default)]
    no_generation: bool,
    #[serde(default)]
    keeps_labels: bool,
}

fn name() -> String {
    "one".into()
}

fn rows() -> Vec<Row> {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let request = rcgen::CertificateParams::default().serialize_request(&key).unwrap();
    let table = include_str!("statuses/kinds.yaml")
        .replace("$REQUEST", &STANDARD.encode(request.pem().unwrap()))
        .replace("$DER", &STANDARD.encode(request.der()));
    serde_yaml_ng::from_str(&table).unwrap()
}

/// All kinds with the subresource `status`, in the storage version. That of a CustomResourceDefinition follows from its
/// spec.
fn with_status() -> impl Iterator<Item = &'static Arc<Kind>> {
    api_kinds::all()
        .iter()
        .filter(|kind| kind.is_stored() && kind.serves(Subresource::Status))
        .filter(|kind| &*kind.plural != "customresourcedefinitions")
}

/// Path of the kind's collection.
pub fn collection(kind: &Kind) -> String {
    let root = if kind.group.is_empty() { "/api" } else { "/apis" };
    let namespace = if kind.scope == Scope::Namespaced { "namespaces/default/" } else { "" };
    format!("{root}/{}/{namespace}{}", kind.api_version(), kind.plural)
}

/// Whether `object` contains everything in `wanted`.
fn has(object: &Value, expected: &Value) -> bool {
    match (object, expected) {
        (Value::Object(fields), Value::Object(expected)) => {
            expected.iter().all(|(name, value)| fields.get(name).is_some_and(|field| has(field, value)))
        }
        (Value::Array(items), Value::Array(expected)) => {
            expected.iter().all(|expected_item| items.iter().any(|item| has(item, expected_item)))
        }
        _ => object == expected,
    }
}

/// The body of a successful response.
#[track_caller]
fn successful(description: &str, (code, response): (u16, Value)) -> Value {
    assert!(code < 300, "{description}: {code} {response}");
    response
}

fn generation(object: &Value) -> Option<i64> {
    object["metadata"]["generation"].as_i64()
}

#[test]
fn the_table_has_every_kind_with_a_status() {
    let mut expected: Vec<&str> = with_status().map(|kind| &*kind.kind).collect();
    let rows = rows();
    let mut listed: Vec<&str> = rows.iter().map(|row| row.kind.as_str()).collect();
    expected.sort_unstable();
    listed.sort_unstable();
    assert_eq!(listed, expected);
}

#[tokio::test]
async fn the_status_is_written_separately_from_the_rest() {
    let cluster = Cluster::start().await;
    let mut failed = Vec::new();
    for row in rows() {
        let admin = cluster.admin.clone();
        let name = row.kind.clone();
        let check = async move {
            let kind = with_status().find(|kind| *kind.kind == *row.kind).unwrap();
            let created = create(&admin, kind, &row).await;
            let changed = change(&admin, kind, &row, &created).await;
            report(&admin, kind, &row, &created, &changed).await;
        };
        // The other kinds are still checked.
        if std::panic::AssertUnwindSafe(check).catch_unwind().await.is_err() {
            failed.push(name);
        }
    }
    assert!(failed.is_empty(), "failed kinds (see the messages above): {failed:?}");
    cluster.stop().await;
}

/// Creates an object with a status, which most kinds ignore.
async fn create(admin: &Client, kind: &Kind, row: &Row) -> Value {
    let object = json!({"metadata": {"name": row.name}, "spec": row.spec, "status": row.status});
    let created = successful(&row.kind, admin.post(&collection(kind), &object).await);
    assert_eq!(
        has(&created["status"], &row.status),
        row.status_on_create,
        "{}: unexpected status of a new object: {created}",
        row.kind
    );
    assert_eq!(generation(&created), (!row.no_generation).then_some(1), "{}", row.kind);
    created
}

/// Changes the object, with a status that must be ignored.
async fn change(admin: &Client, kind: &Kind, row: &Row, created: &Value) -> Value {
    let path = format!("{}/{}", collection(kind), row.name);
    let patch = json!({"spec": row.changed_spec, "status": row.status, "metadata": {"labels": {"mine": "1"}}});
    let patch =
        if row.changed_spec.is_some() { patch } else { json!({"status": row.status, "metadata": patch["metadata"]}) };
    let changed = successful(&row.kind, admin.merge(&path, &patch).await);
    assert_eq!(changed["status"], created["status"], "{}: a change of the object must keep the status", row.kind);
    assert_eq!(changed["metadata"]["labels"]["mine"], "1", "{}", row.kind);
    if let Some(spec) = &row.changed_spec {
        assert!(has(&changed["spec"], spec), "{}: {changed}", row.kind);
    }
    let counted = generation(created).map(|generation| generation + i64::from(row.changed_spec.is_some()));
    assert_eq!(generation(&changed), counted, "{}: only a change of the spec must increase the generation", row.kind);
    changed
}

/// Writes the status, with a spec that must be ignored.
async fn report(admin: &Client, kind: &Kind, row: &Row, created: &Value, changed: &Value) {
    let path = format!("{}/{}", collection(kind), row.name);
    let status_path = format!("{path}/status");
    let mut request = changed.clone();
    request["spec"] = created["spec"].clone();
    for (field, value) in row.immutable_spec.iter().filter_map(Value::as_object).flatten() {
        request["spec"][field] = value.clone();
    }
    assert_ne!(request["spec"], changed["spec"], "{}: the table must have a different spec, to be ignored", row.kind);
    request["status"] = row.status.clone();
    request["metadata"]["labels"] = json!({"mine": "2"});
    request["metadata"]["generation"] = 99.into();
    let reported = successful(&row.kind, admin.request(Method::PUT, &status_path, &[], &request.to_string()).await);
    assert!(has(&reported["status"], &row.status), "{}: {reported}", row.kind);
    assert_eq!(reported["spec"], changed["spec"], "{}: a write of the status must keep the spec", row.kind);
    assert_eq!(
        generation(&reported),
        generation(changed),
        "{}: a write of the status must keep the generation",
        row.kind
    );
    let label = if row.keeps_labels { "1" } else { "2" };
    assert_eq!(
        reported["metadata"]["labels"]["mine"], label,
        "{}: unexpected labels after a write of the status",
        row.kind
    );
    assert_eq!(successful(&row.kind, admin.get(&path).await), reported, "{}", row.kind);
    assert_eq!(successful(&row.kind, admin.get(&status_path).await), reported, "{}", row.kind);
    let entries = reported["metadata"]["managedFields"].as_array().unwrap();
    let owners: Vec<&Value> = entries.iter().filter(|entry| entry["subresource"] == "status").collect();
    let [owner] = owners[..] else { panic!("{}: {entries:?}", row.kind) };
    let label = &owner["fieldsV1"]["f:metadata"]["f:labels"]["f:mine"];
    let ownership = (owner["fieldsV1"]["f:status"].is_object(), label.is_object());
    assert_eq!(ownership, (!row.status_on_create, !row.keeps_labels), "{}: {owner}", row.kind);
    let stale_response = admin.request(Method::PUT, &status_path, &[], &request.to_string()).await;
    assert_eq!(stale_response.0, 409, "{}: an old revision must be refused: {}", row.kind, stale_response.1);
    assert_eq!(admin.request(Method::DELETE, &status_path, &[], "").await.0, 405, "{}", row.kind);
}
