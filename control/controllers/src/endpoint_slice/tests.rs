//! Decisions about EndpointSlices, from plain Services and pods.

use std::sync::Arc;

use api::change::Change;
use api::record::Record;
use api::view::Event;
use serde_json::{Value, json};

use super::TRIGGER_TIME;
use crate::test_support::{NOW, at, key, lines, time, view};

fn service() -> Value {
    json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {"name": "web", "namespace": "default", "labels": {"team": "a"}},
        "spec": {"clusterIP": "10.0.0.1", "selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": "http"}]},
    })
}

fn pod(name: &str, ip: &str, ready: bool, port: i32) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "namespace": "default", "labels": {"app": "web"}},
        "spec": {"nodeName": "n", "containers": [{"name": "c", "image": "i", "ports": [{"name": "http", "containerPort": port}]}]},
        "status": {
            "phase": "Running", "podIP": ip, "podIPs": [{"ip": ip}],
            "conditions": [{"type": "Ready", "status": if ready { "True" } else { "False" }, "lastTransitionTime": time(NOW)}],
        },
    })
}

/// Compares created slices: their ports, and endpoints as `address ready/serving/terminating`.
fn check(objects: Vec<Value>, expected: &[(&[i64], &[&str])]) {
    let decision = super::decide(&view(objects), &key("", "services", "default", "web"), at(NOW)).unwrap();
    let slices: Vec<(Vec<i64>, Vec<String>)> = decision
        .steps
        .iter()
        .map(|step| {
            let Change::Create { object, .. } = &step.change else { panic!("{:?}", step.change) };
            assert_eq!(object["metadata"]["labels"]["kubernetes.io/service-name"], json!("web"));
            let ports = object["ports"].as_array().unwrap().iter().map(|port| port["port"].as_i64().unwrap()).collect();
            let endpoints = object["endpoints"].as_array().unwrap().iter().map(|endpoint| {
                let is = |name: &str| if endpoint["conditions"][name] == json!(true) { 'y' } else { 'n' };
                format!(
                    "{} {}{}{}",
                    endpoint["addresses"][0].as_str().unwrap(),
                    is("ready"),
                    is("serving"),
                    is("terminating")
                )
            });
            (ports, endpoints.collect())
        })
        .collect();
    let expected: Vec<(Vec<i64>, Vec<String>)> = expected
        .iter()
        .map(|(ports, endpoints)| (ports.to_vec(), endpoints.iter().map(|endpoint| (*endpoint).to_owned()).collect()))
        .collect();
    assert_eq!(slices, expected);
}

#[test]
fn endpoints_have_conditions_and_resolved_ports() {
    let mut terminating = pod("c", "10.1.0.3", true, 8080);
    terminating["metadata"]["deletionTimestamp"] = json!(time(NOW));
    check(
        vec![service(), pod("a", "10.1.0.1", true, 8080), pod("b", "10.1.0.2", false, 8080), terminating],
        &[(&[8080], &["10.1.0.1 yyn", "10.1.0.2 nnn", "10.1.0.3 nyy"])],
    );
    check(
        vec![service(), pod("a", "10.1.0.1", true, 8080), pod("b", "10.1.0.2", true, 9090)],
        &[(&[8080], &["10.1.0.1 yyn"]), (&[9090], &["10.1.0.2 yyn"])],
    );
}

#[test]
fn unready_pods_are_published_on_request() {
    let mut early = service();
    early["spec"]["publishNotReadyAddresses"] = json!(true);
    check(vec![early, pod("a", "10.1.0.1", false, 8080)], &[(&[8080], &["10.1.0.1 ynn"])]);
}

#[test]
fn a_service_without_pods_has_an_empty_slice_if_it_has_a_selector() {
    check(vec![service()], &[(&[], &[])]);
    let mut plain = service();
    plain["spec"].as_object_mut().unwrap().remove("selector");
    check(vec![plain], &[]);
}

#[test]
fn finished_pods_are_not_endpoints() {
    let mut finished = pod("a", "10.1.0.1", false, 8080);
    finished["status"]["phase"] = json!("Succeeded");
    check(vec![service(), finished], &[(&[], &[])]);
}

/// The objects that a decision creates.
fn created(objects: Vec<Value>) -> Vec<Value> {
    let decision = super::decide(&view(objects), &key("", "services", "default", "web"), at(NOW)).unwrap();
    let objects = decision.steps.into_iter().filter_map(|step| match step.change {
        Change::Create { object, .. } => Some(object),
        _ => None,
    });
    objects.collect()
}

fn node(zone: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n", "labels": {"topology.kubernetes.io/zone": zone}}})
}

#[test]
fn an_endpoint_has_its_zone_hints_and_hostname() {
    let mut near = service();
    near["spec"]["trafficDistribution"] = json!("PreferSameNode");
    let mut named = pod("a", "10.1.0.1", true, 8080);
    named["spec"]["hostname"] = json!("first");
    named["spec"]["subdomain"] = json!("web");
    let mut other = pod("b", "10.1.0.2", false, 8080);
    other["spec"]["hostname"] = json!("second");
    other["spec"]["subdomain"] = json!("another-service");
    let slice = &created(vec![near, node("z"), named, other])[0];
    let shown = |endpoint: &Value| [&endpoint["hostname"], &endpoint["zone"], &endpoint["hints"]].map(Value::clone);
    let hints = json!({"forNodes": [{"name": "n"}], "forZones": [{"name": "z"}]});
    assert_eq!(shown(&slice["endpoints"][0]), [json!("first"), json!("z"), hints]);
    assert_eq!(shown(&slice["endpoints"][1]), [Value::Null, json!("z"), Value::Null]);
}

#[test]
fn slices_follow_the_labels_of_their_service() {
    let mut headless = service();
    headless["spec"]["clusterIP"] = json!("None");
    let mut slice = created(vec![headless.clone(), pod("a", "10.1.0.1", true, 8080)]).remove(0);
    assert_eq!(slice["metadata"]["labels"]["service.kubernetes.io/headless"], json!(""));
    assert_eq!(slice["metadata"]["annotations"][TRIGGER_TIME], json!(time(NOW - 1000)));
    slice["metadata"]["name"] = json!("web-abcde");
    headless["metadata"]["labels"] = json!({"team": "b"});
    let decide =
        |objects| lines(&super::decide(&view(objects), &key("", "services", "default", "web"), at(NOW)).unwrap());
    let changes = decide(vec![headless.clone(), slice.clone(), pod("a", "10.1.0.1", true, 8080)]);
    assert_eq!(changes.len(), 1);
    assert!(changes[0].contains(r#""labels":{"team":"b"}"#), "{changes:?}");
    slice["metadata"]["labels"]["team"] = json!("b");
    assert_eq!(decide(vec![headless, slice, pod("a", "10.1.0.1", true, 8080)]), [] as [&str; 0]);
}

#[test]
fn a_pod_or_node_concerns_the_services_that_select_it() {
    let mut other = service();
    other["metadata"]["name"] = json!("other");
    other["spec"]["selector"] = json!({"app": "web", "tier": "back"});
    let view = view(vec![service(), other, node("z"), pod("a", "10.1.0.1", true, 8080)]);
    let due = |before: Option<Arc<Record>>, after: Option<Arc<Record>>| {
        let event = Event { revision: view.revision(), before, after };
        super::due(&view, &event).iter().map(|key| key.name().to_owned()).collect::<Vec<_>>()
    };
    let pod = view.find("", "pods", "default", "a").cloned();
    assert_eq!(due(None, pod.clone()), ["web"]);
    assert_eq!(due(pod.clone(), pod.clone()), [] as [&str; 0]);
    let mut unready = Record::clone(pod.as_ref().unwrap());
    unready.header.facts = api::facts::Facts::Pod(Box::default());
    assert_eq!(due(pod, Some(Arc::new(unready))), ["web"]);
    let node = view.find("", "nodes", "", "n").cloned();
    assert_eq!(due(None, node.clone()), ["web"]);
    assert_eq!(due(node.clone(), node), [] as [&str; 0]);
}

#[test]
fn a_pod_concerns_its_services_only_while_it_has_an_address() {
    let mut pending = pod("pending", "", false, 8080);
    pending["status"] = json!({"phase": "Pending"});
    let view = view(vec![service(), pending, pod("running", "10.1.0.1", true, 8080)]);
    let due = |before: &str, after: &str| {
        let [before, after] = [before, after].map(|name| view.find("", "pods", "default", name).cloned());
        !super::due(&view, &Event { revision: view.revision(), before, after }).is_empty()
    };

    assert!(!due("absent", "pending") && !due("pending", "absent"));
    assert!(due("pending", "running") && due("running", "pending"));
}
