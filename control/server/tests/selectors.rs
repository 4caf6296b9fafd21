//! Lists, watches and deletions of collections select what a filter over the served objects selects.

#![allow(clippy::print_stdout, reason = "a failure shows its seed and selector")]

use std::collections::BTreeMap;

use http::Method;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use seam::Random;
use serde_json::{Value, json};

use crate::support::hook::{self, Hook};
use crate::support::{Client, Cluster};

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
/// The webhook converts `oars` to `rowers`, and leaves `nodeName` alone.
const FIELDS: [&str; 3] = ["oars", "rowers", "nodeName"];
const VERSIONS: [&str; 2] = ["v1", "v2"];
const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
const VALUES: [&str; 2] = ["x", "y"];
/// Changes of the CRD for each seed.
const ROUNDS: usize = 20;

/// Objects by name.
type Objects = BTreeMap<String, Value>;

/// The plural is `pods`, because the index of pods by node must not be used for a custom resource of that name.
fn collection(version: &str) -> String {
    format!("/apis/example.com/{version}/namespaces/default/pods")
}

fn name(object: &Value) -> String {
    object["metadata"]["name"].as_str().unwrap().to_owned()
}

fn items(list: &Value) -> Objects {
    list["items"].as_array().unwrap().iter().map(|object| (name(object), object.clone())).collect()
}

#[track_caller]
fn success((code, body): (u16, Value)) -> Value {
    assert!(code < 300, "{body}");
    body
}

/// Selectors as query parameters, and as comparisons: JSON pointer, operator and value.
#[derive(Default)]
struct Selector {
    query: String,
    terms: Vec<(String, &'static str, &'static str)>,
}

impl Selector {
    fn matches(&self, object: &Value) -> bool {
        self.terms
            .iter()
            .all(|(pointer, operator, value)| (api::json::text(object, pointer) == *value) == (*operator == "="))
    }

    fn filter(&self, mut objects: Objects) -> Objects {
        objects.retain(|_, object| self.matches(object));
        objects
    }
}

/// A CRD and objects that change at random.
struct Scenario {
    admin: Client,
    hook: Hook,
    random: Random,
}

impl Scenario {
    fn choose<T: Copy>(&self, choices: &[T]) -> T {
        choices[usize::try_from(self.random.below(choices.len() as u64)).unwrap()]
    }

    fn one_in(&self, count: u64) -> bool {
        self.random.below(count) == 0
    }

    /// A version with random fields, defaults and selectable fields, of which `selectable` is one.
    fn version(&self, name: &str, storage: &str, selectable: Option<&str>) -> Value {
        let (mut properties, mut paths) = (json!({}), Vec::new());
        for field in FIELDS.into_iter().filter(|field| selectable == Some(*field) || !self.one_in(5)) {
            properties[field] = json!({"type": "string"});
            if self.one_in(3) {
                properties[field]["default"] = self.choose(&VALUES).into();
            }
            if selectable == Some(field) || self.one_in(2) {
                paths.push(json!({"jsonPath": format!(".spec.{field}")}));
            }
        }
        let schema = json!({"type": "object", "properties": {"spec": {"type": "object", "properties": properties}}});
        json!({"name": name, "served": true, "storage": name == storage, "selectableFields": paths,
            "schema": {"openAPIV3Schema": schema}})
    }

    /// A random CRD in which a field of a version is selectable.
    fn definition(&self, version: &str, field: &str) -> Value {
        let storage = self.choose(&VERSIONS);
        let versions = VERSIONS.map(|name| self.version(name, storage, (name == version).then_some(field)));
        let webhook =
            json!({"conversionReviewVersions": ["v1"], "clientConfig": self.hook.client_config("convert-labels")});
        let (strategy, webhook) = if self.one_in(2) { ("Webhook", webhook) } else { ("None", Value::Null) };
        json!({"metadata": {"name": "pods.example.com"}, "spec": {
            "group": "example.com", "scope": "Namespaced", "names": {"plural": "pods", "kind": "Ship"},
            "versions": versions, "conversion": {"strategy": strategy, "webhook": webhook},
        }})
    }

    fn selector(&self, field: &str) -> Selector {
        let mut selector = Selector::default();
        let (by_field, by_label) = self.choose(&[(true, false), (true, false), (false, true), (true, true)]);
        if by_field {
            let (operator, value) = (self.choose(&["=", "!="]), self.choose(&["x", "y", ""]));
            selector.query += &format!("fieldSelector=spec.{field}{operator}{value}&");
            selector.terms.push((format!("/spec/{field}"), operator, value));
        }
        if by_label {
            let (operator, value) = (self.choose(&["=", "!="]), self.choose(&VERSIONS));
            selector.query += &format!("labelSelector=version{operator}{value}&");
            selector.terms.push(("/metadata/labels/version".to_owned(), operator, value));
        }
        selector
    }

    /// Creates or changes an object through any version.
    async fn write(&self) {
        let (version, name) = (self.choose(&VERSIONS), self.choose(&NAMES));
        let spec = BTreeMap::from(FIELDS.map(|field| (field, self.choose(&[Some("x"), Some("y"), None]))));
        let object = json!({"apiVersion": format!("example.com/{version}"), "kind": "Ship", "spec": spec,
            "metadata": {"name": name, "labels": {"version": self.choose(&VERSIONS)}}});

        let mut response = self.admin.merge(&format!("{}/{name}", collection(version)), &object).await;
        if response.0 == 404 {
            response = self.admin.post(&collection(version), &object).await;
        }
        success(response);
    }

    async fn list(&self, path: &str) -> Objects {
        items(&success(self.admin.get(path).await))
    }

    async fn list_in_pages(&self, path: &str) -> Objects {
        let (mut objects, mut token) = (Objects::new(), String::new());
        loop {
            let page = success(self.admin.get(&format!("{path}limit=2&continue={token}")).await);
            assert!(items(&page).len() <= 2, "{page}");
            for (name, object) in items(&page) {
                assert_eq!(objects.insert(name, object), None, "listed twice");
            }
            let Some(next) = page["metadata"]["continue"].as_str().filter(|next| !next.is_empty()) else {
                return objects;
            };
            next.clone_into(&mut token);
        }
    }

    /// Checks all verbs with one selector. Returns an open watch, and the events that it must contain.
    async fn check(&self, version: &str, selector: &Selector) -> (Incoming, Vec<String>) {
        let (all, selected) = (collection(version), format!("{}?{}", collection(version), selector.query));
        println!("{selected}");
        let mut expected = selector.filter(self.list(&all).await);
        assert_eq!(self.list(&selected).await, expected);
        let watch = self.admin.send(Method::GET, &format!("{selected}watch=true"), &[], "").await.into_body();
        let mut events = changes(&Objects::new(), &expected);

        for _ in 0..3 {
            self.write().await;
            let before = std::mem::replace(&mut expected, selector.filter(self.list(&all).await));
            events.extend(changes(&before, &expected));
        }
        assert_eq!(self.list_in_pages(&selected).await, expected);

        if self.one_in(2) {
            let mut kept = self.list(&all).await;
            kept.retain(|_, object| !selector.matches(object));
            assert_eq!(items(&success(self.admin.request(Method::DELETE, &selected, &[], "").await)), expected);
            assert_eq!(self.list(&all).await, kept);
            events.extend(changes(&expected, &Objects::new()));
        }
        (watch, events)
    }
}

/// The events between two lists, such as `a ADDED`.
fn changes(before: &Objects, after: &Objects) -> Vec<String> {
    let event = |name: &str| match (before.get(name), after.get(name)) {
        (before, after) if before == after => None,
        (None, _) => Some(format!("{name} ADDED")),
        (_, None) => Some(format!("{name} DELETED")),
        _ => Some(format!("{name} MODIFIED")),
    };
    NAMES.into_iter().filter_map(event).collect()
}

/// Reads a watch to its end, and compares the events of each object in order.
async fn check_events(watch: Incoming, mut expected: Vec<String>) {
    let bytes = watch.collect().await.unwrap().to_bytes();
    let events = serde_json::Deserializer::from_slice(&bytes).into_iter::<Value>().map(Result::unwrap);
    let mut actual: Vec<String> =
        events.map(|event| format!("{} {}", name(&event["object"]), event["type"].as_str().unwrap())).collect();

    for events in [&mut actual, &mut expected] {
        events.sort_by_key(|event| event.chars().next());
    }
    assert_eq!(actual, expected);
}

/// Changes the CRD, and waits until that has ended the watches of its objects, so that it cannot end a later one.
async fn redefine(admin: &Client, patch: &Value) {
    let watch = admin.send(Method::GET, &format!("{}?watch=true", collection("v1")), &[], "").await;
    success(admin.merge(&format!("{DEFINITIONS}/pods.example.com"), patch).await);
    watch.into_body().collect().await.unwrap();
}

async fn check_seed(seed: u64) {
    let cluster = Cluster::start().await;
    let scenario = Scenario { admin: cluster.admin.clone(), hook: Hook::start().await, random: Random::seeded(seed) };
    success(cluster.admin.post(DEFINITIONS, &scenario.definition("v1", "oars")).await);

    let (mut version, mut field) = ("v1", "oars");
    for round in 0..ROUNDS {
        println!("seed {seed}, round {round}");
        let (watch, events) = scenario.check(version, &scenario.selector(field)).await;
        // Ends the watch without changing how its objects are served.
        redefine(&cluster.admin, &json!({"spec": {"names": {"categories": ["checked"]}}})).await;
        check_events(watch, events).await;

        (version, field) = (scenario.choose(&VERSIONS), scenario.choose(&FIELDS));
        let mut definition = scenario.definition(version, field);
        definition["spec"]["names"]["categories"] = Value::Null;
        redefine(&cluster.admin, &definition).await;
    }
    cluster.stop().await;
}

#[tokio::test]
async fn selectors_agree_with_a_filter_whatever_happens_to_the_crd() {
    let seeds = std::env::var("SEED").map_or(vec![1, 2], |seed| vec![seed.parse().unwrap()]);
    for seed in seeds {
        Box::pin(check_seed(seed)).await;
    }
}

#[tokio::test]
async fn deleting_a_collection_keeps_objects_that_were_replaced_or_stopped_matching() {
    let (cluster, hook) = (Cluster::start().await, Hook::start().await);
    let admin = &cluster.admin;
    let labelled = |name: &str, state: &str| json!({"metadata": {"name": name, "labels": {"state": state}}});
    let path = |name: &str| format!("{}/{name}", hook::MAPS);
    for name in ["changed", "relabelled", "replaced", "untouched"] {
        success(admin.post(hook::MAPS, &labelled(name, "free")).await);
    }
    // Holds the deletions of the collection, which alone have a grace period, after it was listed.
    let is_held = json!({"name": "held", "expression": "has(request.options.gracePeriodSeconds)"});
    let gate = hook.webhook("gate", &json!({"timeoutSeconds": 30, "matchConditions": [is_held]}));
    hook::configure(admin, "validating", &[gate]).await;

    let interfere = async {
        hook.state.at_gate.cancelled().await;
        success(admin.merge(&path("changed"), &json!({"data": {"a": "b"}})).await);
        success(admin.merge(&path("relabelled"), &labelled("relabelled", "used")).await);
        success(admin.request(Method::DELETE, &path("replaced"), &[], "").await);
        success(admin.post(hook::MAPS, &labelled("replaced", "free")).await);
        hook.state.gate_open.cancel();
    };
    let delete = async {
        let free = format!("{}?labelSelector=state=free&gracePeriodSeconds=1", hook::MAPS);
        let deleted = success(admin.request(Method::DELETE, &free, &[], "").await);
        assert_eq!(Vec::from_iter(items(&deleted).into_keys()), ["changed", "untouched"]);
    };
    tokio::join!(Box::pin(delete), Box::pin(interfere));

    let kept = success(admin.get(&format!("{}?labelSelector=state", hook::MAPS)).await);
    assert_eq!(Vec::from_iter(items(&kept).into_keys()), ["relabelled", "replaced"]);
    cluster.stop().await;
}
