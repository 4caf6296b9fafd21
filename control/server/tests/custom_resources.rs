//! Custom resources. The expected messages are those of Kubernetes 1.34.

use crate::support::hook::{Hook, configure};
use crate::support::{Client, Cluster};
use crate::watches::OpenWatch;
use http::Method;
use serde_json::{Value, json};

pub const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
pub const SHIPS: &str = "/apis/example.com/v1/namespaces/default/ships";
const NEW_SHIPS: &str = "/apis/example.com/v2/namespaces/default/ships";

/// A definition whose objects are stored as `v1` and also served as `v2`.
pub fn ships() -> Value {
    let schema = |field: &str| {
        let spec = json!({"type": "object", "properties": {field: {"type": "integer", "default": 3}}});
        let status = json!({"type": "object", "properties": {"oars": {"type": "integer"}}});
        json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": spec, "status": status}}})
    };
    let subresources =
        json!({"status": {}, "scale": {"specReplicasPath": ".spec.oars", "statusReplicasPath": ".status.oars"}});
    let columns = json!([{"name": "Oars", "type": "integer", "jsonPath": ".spec.oars"}]);
    json!({
        "metadata": {"name": "ships.example.com"},
        "spec": {
            "group": "example.com", "scope": "Namespaced",
            "names": {"plural": "ships", "singular": "ship", "kind": "Ship", "shortNames": ["sh"], "categories": ["all"]},
            "versions": [
                {"name": "v1", "served": true, "storage": true, "schema": schema("oars"), "subresources": subresources,
                    "additionalPrinterColumns": columns},
                {"name": "v2", "served": true, "storage": false, "schema": schema("oars"), "subresources": subresources},
            ],
        },
    })
}

/// A ship, in the version of its collection.
pub fn ship(path: &str, name: &str, fields: &Value) -> Value {
    let version = if path == SHIPS { "example.com/v1" } else { "example.com/v2" };
    let mut ship = json!({"apiVersion": version, "kind": "Ship", "metadata": {"name": name}});
    ship.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    ship
}

#[track_caller]
fn ok((code, body): (u16, Value)) -> Value {
    assert!(code < 300, "{code} {body}");
    body
}

async fn start(definition: &Value) -> Cluster {
    let cluster = Cluster::start().await;
    ok(cluster.admin.post(DEFINITIONS, definition).await);
    cluster
}

#[tokio::test]
async fn a_kind_is_served_as_soon_as_it_is_defined() {
    let cluster = start(&ships()).await;
    let admin = &cluster.admin;
    let created = ok(admin.post(SHIPS, &ship(SHIPS, "argo", &json!({"spec": {"sails": 1}}))).await);
    assert_eq!((&created["apiVersion"], &created["kind"]), (&json!("example.com/v1"), &json!("Ship")));
    assert_eq!(created["spec"], json!({"oars": 3}), "unknown fields are pruned, and missing ones set");
    let resources = ok(admin.get("/apis/example.com/v1").await);
    let names: Vec<&Value> = resources["resources"].as_array().unwrap().iter().map(|entry| &entry["name"]).collect();
    assert_eq!(names, ["ships", "ships/scale", "ships/status"]);
    let group = ok(admin.get("/apis/example.com").await);
    assert_eq!(group["preferredVersion"]["version"], "v2");
    let headers = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
    let table = ok(admin.request(Method::GET, SHIPS, &headers, "").await);
    assert_eq!(table["rows"][0]["cells"], json!(["argo", 3]));
    assert_eq!(admin.get("/apis/example.com/v3").await.0, 404);
    assert_eq!(admin.get("/apis/example.com/v1/boats").await.0, 404);
    cluster.stop().await;
}

#[tokio::test]
async fn a_strategic_patch_of_a_custom_resource_is_refused() {
    let cluster = start(&ships()).await;
    ok(cluster.admin.post(SHIPS, &ship(SHIPS, "argo", &json!({}))).await);
    let headers = [("content-type", "application/strategic-merge-patch+json")];
    let path = format!("{SHIPS}/argo");
    let (code, status) = cluster.admin.request(Method::PATCH, &path, &headers, r#"{"spec":{"oars":5}}"#).await;
    let why = "the body of the request was in an unknown format - accepted media types include: \
               application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml";
    assert_eq!((code, &status["message"]), (415, &json!(why)));
    let patched = ok(cluster.admin.merge(&path, &json!({"spec": {"oars": 5}})).await);
    assert_eq!((&patched["spec"]["oars"], &patched["metadata"]["generation"]), (&json!(5), &json!(2)));
    cluster.stop().await;
}

#[tokio::test]
async fn scale_and_status_are_written_separately() {
    let cluster = start(&ships()).await;
    let admin = &cluster.admin;
    ok(admin.post(SHIPS, &ship(SHIPS, "argo", &json!({"spec": {}, "status": {"oars": 9}}))).await);
    let path = format!("{SHIPS}/argo");
    let scaled = ok(admin.merge(&format!("{path}/scale"), &json!({"spec": {"replicas": 50}})).await);
    assert_eq!((&scaled["kind"], &scaled["spec"]["replicas"]), (&json!("Scale"), &json!(50)));
    ok(admin.merge(&format!("{path}/status"), &json!({"spec": {"oars": 1}, "status": {"oars": 49}})).await);
    let ship = ok(admin.get(&path).await);
    assert_eq!((&ship["spec"], &ship["status"]), (&json!({"oars": 50}), &json!({"oars": 49})));
    assert_eq!(ok(admin.get(&format!("{path}/scale")).await)["status"]["replicas"], 49);
    cluster.stop().await;
}

#[tokio::test]
async fn objects_keep_being_served_after_the_storage_version_changes() {
    let cluster = start(&ships()).await;
    let admin = &cluster.admin;
    ok(admin.post(SHIPS, &ship(SHIPS, "old", &json!({}))).await);
    let mut versions = ships()["spec"]["versions"].clone();
    versions[0]["storage"] = false.into();
    versions[1]["storage"] = true.into();
    let path = format!("{DEFINITIONS}/ships.example.com");
    let changed = ok(admin.merge(&path, &json!({"spec": {"versions": versions}})).await);
    assert_eq!(changed["status"]["storedVersions"], json!(["v1", "v2"]));
    ok(admin.post(SHIPS, &ship(SHIPS, "new", &json!({}))).await);
    for (path, version) in [(SHIPS, "example.com/v1"), (NEW_SHIPS, "example.com/v2")] {
        for name in ["old", "new"] {
            assert_eq!(ok(admin.get(&format!("{path}/{name}")).await)["apiVersion"], version, "{name}");
        }
        let list = ok(admin.get(path).await);
        assert_eq!((&list["apiVersion"], list["items"].as_array().unwrap().len()), (&json!(version), 2));
        let events = admin.watch(&format!("{path}?watch=1&timeoutSeconds=1")).await;
        assert!(events.iter().all(|event| event["object"]["apiVersion"] == version), "{events:?}");
    }
    cluster.stop().await;
}

#[tokio::test]
async fn delete_options_may_be_in_the_group_of_the_resource() {
    let cluster = start(&ships()).await;
    ok(cluster.admin.post(SHIPS, &ship(SHIPS, "argo", &json!({}))).await);
    let delete = async |mut options: Value| {
        options["apiVersion"] = "example.com/v1".into();
        options["kind"] = "DeleteOptions".into();
        let headers = [("content-type", "application/json")];
        cluster.admin.request(Method::DELETE, &format!("{SHIPS}/argo"), &headers, options.to_string()).await.0
    };
    assert_eq!(delete(json!({"preconditions": {"uid": "another"}})).await, 409);
    assert_eq!(delete(json!({})).await, 200);
    cluster.stop().await;
}

#[tokio::test]
async fn watches_end_when_the_definition_changes_or_is_deleted() {
    let cluster = start(&ships()).await;
    let admin = &cluster.admin;
    let path = format!("{DEFINITIONS}/ships.example.com");
    let watched = format!("{SHIPS}?watch=1");
    let mut watch = OpenWatch::start(admin, &watched, &[]).await;
    ok(admin.merge(&path, &json!({"metadata": {"labels": {"a": "b"}}})).await);
    ok(admin.post(SHIPS, &ship(SHIPS, "argo", &json!({}))).await);
    assert_eq!(watch.next().await.unwrap()["object"]["metadata"]["name"], "argo", "its spec is the same");
    ok(admin.merge(&path, &json!({"spec": {"names": {"shortNames": ["s"]}}})).await);
    assert_eq!(watch.next().await, None);
    ok(admin.request(Method::DELETE, &format!("{SHIPS}/argo"), &[], "").await);
    let mut watch = OpenWatch::start(admin, &watched, &[]).await;
    ok(admin.request(Method::DELETE, &path, &[], "").await);
    ok(admin.merge(&path, &json!({"metadata": {"finalizers": null}})).await);
    assert_eq!(watch.next().await, None);
    assert_eq!(admin.get(SHIPS).await.0, 404);
    cluster.stop().await;
}

#[tokio::test]
async fn an_object_gets_the_defaults_of_a_later_schema() {
    let cluster = start(&ships()).await;
    let admin = &cluster.admin;
    ok(admin.post(SHIPS, &ship(SHIPS, "old", &json!({"spec": {}}))).await);
    let mut versions = ships()["spec"]["versions"].clone();
    let spec = &mut versions[0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
    spec["properties"]["flag"] = json!({"type": "string", "default": "plain"});
    ok(admin.merge(&format!("{DEFINITIONS}/ships.example.com"), &json!({"spec": {"versions": versions}})).await);
    let expected = json!({"oars": 3, "flag": "plain"});
    assert_eq!(ok(admin.get(&format!("{SHIPS}/old")).await)["spec"], expected);
    assert_eq!(ok(admin.get(SHIPS).await)["items"][0]["spec"], expected);
    // Defaults of a version that is not stored count only when an object is written.
    versions[1]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"]["sails"] =
        json!({"type": "integer", "default": 1});
    ok(admin.merge(&format!("{DEFINITIONS}/ships.example.com"), &json!({"spec": {"versions": versions}})).await);
    assert_eq!(ok(admin.get(&format!("{NEW_SHIPS}/old")).await)["spec"], json!({"oars": 3}));
    cluster.stop().await;
}

/// A definition whose `v2` calls the field `rowers`, which only a webhook knows.
fn converted_ships(hook: &Hook) -> Value {
    let mut definition = ships();
    let schema = &mut definition["spec"]["versions"][1]["schema"]["openAPIV3Schema"]["properties"]["spec"];
    schema["properties"] = json!({"rowers": {"type": "integer"}});
    definition["spec"]["versions"][1]["subresources"] = json!({});
    definition["spec"]["conversion"] = json!({"strategy": "Webhook", "webhook": {
        "clientConfig": hook.client_config("convert"), "conversionReviewVersions": ["v1"]}});
    definition
}

#[tokio::test]
async fn a_webhook_converts_between_versions() {
    let hook = Hook::start().await;
    let cluster = start(&converted_ships(&hook)).await;
    let admin = &cluster.admin;
    ok(admin.post(SHIPS, &ship(SHIPS, "argo", &json!({"spec": {"oars": 50}}))).await);
    assert!(hook.take_requests().is_empty(), "the storage version needs no webhook");
    let path = format!("{NEW_SHIPS}/argo");
    let read = ok(admin.get(&path).await);
    assert_eq!((&read["apiVersion"], &read["spec"]), (&json!("example.com/v2"), &json!({"rowers": 50})));
    let patched = ok(admin.merge(&path, &json!({"spec": {"rowers": 60}})).await);
    assert_eq!(patched["spec"], json!({"rowers": 60}));
    assert_eq!(ok(admin.get(&format!("{SHIPS}/argo")).await)["spec"], json!({"oars": 60}));
    let created = ok(admin.post(NEW_SHIPS, &ship(NEW_SHIPS, "swift", &json!({"spec": {"rowers": 2}}))).await);
    assert_eq!(created["spec"], json!({"rowers": 2}));
    let rowers = |items: &[Value]| items.iter().map(|item| item["spec"]["rowers"].clone()).collect::<Vec<_>>();
    assert_eq!(rowers(ok(admin.get(NEW_SHIPS).await)["items"].as_array().unwrap()), [60, 2]);
    let events = admin.watch(&format!("{NEW_SHIPS}?watch=1&timeoutSeconds=1")).await;
    let objects: Vec<Value> = events.iter().map(|event| event["object"].clone()).collect();
    assert_eq!(rowers(&objects), [60, 2]);
    ok(admin.request(Method::DELETE, &path, &[], "").await);
    cluster.stop().await;
}

#[tokio::test]
async fn webhooks_and_policies_see_objects_in_the_version_of_their_rules() {
    let hook = Hook::start().await;
    let cluster = start(&converted_ships(&hook)).await;
    let admin = &cluster.admin;
    let rule =
        json!({"operations": ["*"], "apiGroups": ["example.com"], "apiVersions": ["v1"], "resources": ["ships"]});
    configure(admin, "mutating", &[hook.webhook("oars", &json!({"rules": [rule]}))]).await;
    let new = |name: &str| ship(NEW_SHIPS, name, &json!({"spec": {"rowers": 2}}));
    assert_eq!(ok(admin.post(NEW_SHIPS, &new("argo")).await)["spec"], json!({"rowers": 7}));
    let (_, review) = hook.take_requests().into_iter().find(|(path, _)| path == "oars").unwrap();
    assert_eq!(
        (&review["object"]["apiVersion"], &review["object"]["spec"]),
        (&json!("example.com/v1"), &json!({"oars": 2}))
    );

    // The parameter is stored in one version, and read in the other.
    let policy = json!({"matchConstraints": {"resourceRules": [rule]}, "paramKind": {"apiVersion": "example.com/v2", "kind": "Ship"},
        "validations": [{"expression": "object.spec.oars != params.spec.rowers", "message": "as many as the Argo"}]});
    let binding = json!({"policyName": "oars", "validationActions": ["Deny"],
        "paramRef": {"name": "argo", "parameterNotFoundAction": "Deny"}});
    for (plural, spec) in [("validatingadmissionpolicies", policy), ("validatingadmissionpolicybindings", binding)] {
        let path = format!("/apis/admissionregistration.k8s.io/v1/{plural}");
        ok(admin.post(&path, &json!({"metadata": {"name": "oars"}, "spec": spec})).await);
    }
    let (_, status) = admin.post(NEW_SHIPS, &new("swift")).await;
    assert!(status["message"].as_str().unwrap().ends_with("denied request: as many as the Argo"), "{status}");
    cluster.stop().await;
}

#[tokio::test]
async fn a_kind_is_in_both_forms_of_openapi_and_selected_by_its_fields() {
    let mut definition = ships();
    definition["spec"]["versions"][0]["selectableFields"] = json!([{"jsonPath": ".spec.oars"}]);
    let cluster = start(&definition).await;
    let admin = &cluster.admin;
    for (path, schemas) in [("/openapi/v2", "/definitions"), ("/openapi/v3/apis/example.com/v1", "/components/schemas")]
    {
        let document = ok(admin.get(path).await);
        let field = document.pointer(&format!("{schemas}/com.example.v1.Ship/properties/spec/properties/oars/type"));
        assert_eq!(field, Some(&json!("integer")), "{path}");
    }
    for (name, oars) in [("argo", 50), ("swift", 2)] {
        ok(admin.post(SHIPS, &ship(SHIPS, name, &json!({"spec": {"oars": oars}}))).await);
    }
    let selected = ok(admin.get(&format!("{SHIPS}?fieldSelector=spec.oars%3D2")).await);
    let names: Vec<&Value> =
        selected["items"].as_array().unwrap().iter().map(|item| &item["metadata"]["name"]).collect();
    assert_eq!(names, ["swift"]);
    cluster.stop().await;
}

#[tokio::test]
async fn a_rule_that_would_cost_too_much_is_refused() {
    let cluster = Cluster::start().await;
    let mut definition = ships();
    definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"]["crew"] = json!({
        "type": "array", "items": {"type": "string"},
        "x-kubernetes-validations": [{"rule": "self.all(a, self.all(b, a.contains(b)))"}],
    });
    let (code, status) = cluster.admin.post(DEFINITIONS, &definition).await;
    assert!(
        code == 422 && status["message"].as_str().unwrap().contains("estimated rule cost exceeds budget"),
        "{status}"
    );
    cluster.stop().await;
}

#[tokio::test]
async fn a_thousand_kinds_are_served() {
    let cluster = Cluster::start().await;
    let admin = &cluster.admin;
    let define = async |nth: usize| {
        let mut definition = ships();
        definition["metadata"]["name"] = format!("ships.fleet{nth}.example").into();
        definition["spec"]["group"] = format!("fleet{nth}.example").into();
        ok(admin.post(DEFINITIONS, &definition).await);
    };
    futures::StreamExt::for_each_concurrent(futures::stream::iter(0..1000), 16, define).await;
    let groups = ok(admin.get("/apis").await);
    let is_fleet = |group: &&Value| group["name"].as_str().unwrap().starts_with("fleet");
    assert_eq!(groups["groups"].as_array().unwrap().iter().filter(is_fleet).count(), 1000);
    let ship = json!({"apiVersion": "fleet999.example/v1", "kind": "Ship", "metadata": {"name": "last"}, "spec": {}});
    assert_eq!(ok(admin.post("/apis/fleet999.example/v1/namespaces/default/ships", &ship).await)["spec"]["oars"], 3);
    cluster.stop().await;
}

#[tokio::test]
async fn objects_get_later_defaults_also_if_a_webhook_converts_them() {
    let hook = Hook::start().await;
    let mut definition = converted_ships(&hook);
    let cluster = start(&definition).await;
    let admin = &cluster.admin;
    ok(admin.post(SHIPS, &ship(SHIPS, "old", &json!({"spec": {}}))).await);
    let versions = &mut definition["spec"]["versions"];
    let fields = &mut versions[0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"];
    fields["flag"] = json!({"type": "string", "default": "plain"});
    let path = format!("{DEFINITIONS}/ships.example.com");
    ok(admin.merge(&path, &json!({"spec": {"versions": versions}})).await);
    let expected = json!({"oars": 3, "flag": "plain"});
    let old = format!("{SHIPS}/old");
    let read = ok(admin.get(&old).await);
    assert_eq!((&read["spec"], &ok(admin.get(SHIPS).await)["items"][0]["spec"]), (&expected, &expected));
    // The other version has no such field, and its schema removes what the webhook leaves.
    assert_eq!(ok(admin.get(&format!("{NEW_SHIPS}/old")).await)["spec"], json!({"rowers": 3}));
    // A write without a change stores the defaults, once.
    let revision = |object: &Value| object["metadata"]["resourceVersion"].clone();
    let written = ok(admin.request(Method::PUT, &old, &[], read.to_string()).await);
    assert_ne!(revision(&written), revision(&read));
    let again = ok(admin.request(Method::PUT, &old, &[], written.to_string()).await);
    assert_eq!((&again["spec"], revision(&again)), (&expected, revision(&written)));
    cluster.stop().await;
}

#[tokio::test]
async fn a_failed_conversion_names_the_webhook_and_its_reason() {
    let hook = Hook::start().await;
    let mut definition = converted_ships(&hook);
    definition["spec"]["conversion"]["webhook"]["clientConfig"] = hook.client_config("error");
    let cluster = start(&definition).await;
    let admin = &cluster.admin;
    ok(admin.post(SHIPS, &ship(SHIPS, "argo", &json!({}))).await);
    let (code, status) = admin.get(&format!("{NEW_SHIPS}/argo")).await;
    let message = status["message"].as_str().unwrap();
    assert!(code == 500 && message.starts_with("conversion webhook for example.com/v2, Kind=Ship failed"), "{status}");
    // The other version, and the object's deletion, still work.
    ok(admin.get(&format!("{SHIPS}/argo")).await);
    ok(admin.request(Method::DELETE, &format!("{SHIPS}/argo"), &[], "").await);
    cluster.stop().await;
}

#[tokio::test]
async fn a_definition_outlives_its_objects() {
    let cluster = start(&ships()).await;
    let admin: &Client = &cluster.admin;
    ok(admin.post(SHIPS, &ship(SHIPS, "argo", &json!({}))).await);
    ok(admin.request(Method::DELETE, &format!("{DEFINITIONS}/ships.example.com"), &[], "").await);
    let definition = ok(admin.get(&format!("{DEFINITIONS}/ships.example.com")).await);
    assert_eq!(definition["metadata"]["finalizers"], json!(["customresourcecleanup.apiextensions.k8s.io"]));
    let (code, status) = admin.post(SHIPS, &ship(SHIPS, "late", &json!({}))).await;
    let why =
        "ships.example.com \"late\" is forbidden: create not allowed while custom resource definition is terminating";
    assert_eq!((code, &status["message"]), (403, &json!(why)));
    ok(admin.get(&format!("{SHIPS}/argo")).await);
    cluster.stop().await;
}
