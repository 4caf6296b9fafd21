//! HTTP components in pods: annotations for their instances, and their metrics.

use crate::support;
use crate::support::fixture::fixture;
use crate::support::kubectl::Kubectl;
use crate::support::objects::{self, field, wait_for_field, wait_for_field_where};
use crate::support::wait::{self, LIMIT};

/// A pod of the guest `http-cases` with an annotation for its container.
fn pod(name: &str, image: &str, annotation: &str, text: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}, annotations: {{wasm.bireme.dev/{annotation}.app: '{text}'}}}}\n\
         spec: {{terminationGracePeriodSeconds: 1, containers: [{{name: app, image: '{image}', ports: [{{containerPort: 80}}]}}]}}\n"
    )
}

#[test]
fn an_annotation_sets_how_many_requests_an_instance_serves() {
    let fixture = fixture();
    let (cluster, image) = (&fixture.cluster, fixture.images.guest("http-cases"));
    let kubectl = cluster.kubectl().in_new_namespace("wasm-instances");
    for (name, policy, counts) in [("fresh", "per-request", ["1", "1", "1"]), ("kept", "reuse=2", ["1", "2", "1"])] {
        objects::create(&kubectl, &pod(name, &image, "instances", policy));
        let object = format!("pod/{name}");
        wait_for_field(cluster, &kubectl, &object, ".status.containerStatuses[0].ready", "true");
        let address = field(&kubectl, &object, ".status.podIP");
        for count in counts {
            let response = support::http::get(&address, 80, "/count");
            assert_eq!(support::http::complete_body(&response).as_deref(), Some(count), "{policy}: {response}");
        }
    }
}

#[test]
fn an_invalid_annotation_is_reported_in_the_container_status() {
    let fixture = fixture();
    let (cluster, image) = (&fixture.cluster, fixture.images.guest("http-cases"));
    let kubectl = cluster.kubectl().in_new_namespace("wasm-annotation");
    objects::create(&kubectl, &pod("wrong", &image, "concurrency", "many"));
    let waiting = ".status.containerStatuses[0].state.waiting";
    wait_for_field(cluster, &kubectl, "pod/wrong", &format!("{waiting}.reason"), "CreateContainerConfigError");
    let remedy = "annotation wasm.bireme.dev/concurrency.app: expected an integer of at least 1";
    wait_for_field_where(cluster, &kubectl, "pod/wrong", &format!("{waiting}.message"), |message| message == remedy);
}

/// Waits until the worker of a pod has counted this many requests. Returns the pod's metrics, without the labels that they
/// all have.
#[track_caller]
fn metrics(kubectl: &Kubectl, pod: &str, requests: u32) -> String {
    let own = format!("pod=\"{pod}\"}}");
    let namespace = format!("namespace=\"{}\",", kubectl.namespace);
    let mut metrics = String::new();
    // A scrape leaves out workers that are slow to answer.
    let counted = wait::poll(LIMIT, || {
        let all = kubectl.ok(&["get", "--raw", "/api/v1/nodes/node/proxy/metrics/cadvisor"]);
        let lines = all.lines().filter(|line| line.contains(&namespace) && line.contains(&own));
        metrics = lines.collect::<Vec<_>>().join("\n");
        metrics =
            metrics.replace("container=\"app\",", "").replace(&namespace, "").replace(&own, "}").replace(",}", "}");
        (value(&metrics, "wasm_request_duration_seconds_count{}")? == f64::from(requests)).then_some(())
    });
    assert!(counted.is_some(), "not {requests} requests:\n{metrics}");
    metrics
}

fn value(metrics: &str, series: &str) -> Option<f64> {
    metrics.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok())
}

#[track_caller]
fn check_values(metrics: &str, expected: &[(&str, u32)]) {
    for (series, number) in expected {
        assert_eq!(value(metrics, series), Some(f64::from(*number)), "{series} in\n{metrics}");
    }
}

#[test]
fn requests_traps_and_instances_are_counted_in_metrics() {
    let fixture = fixture();
    let (cluster, image) = (&fixture.cluster, fixture.images.guest("http-cases"));
    let kubectl = cluster.kubectl().in_new_namespace("wasm-metrics");
    // On a busy machine any request can miss a short timeout, so only those that are meant to get one.
    let [counted, hasty] = [("counted", "60000"), ("hasty", "500")].map(|(name, timeout)| {
        objects::create(&kubectl, &pod(name, &image, "request-timeout-ms", timeout));
        let object = format!("pod/{name}");
        wait_for_field(cluster, &kubectl, &object, ".status.containerStatuses[0].ready", "true");
        field(&kubectl, &object, ".status.podIP")
    });

    for path in ["/count", "/count", "/trap"] {
        support::http::get(&counted, 80, path);
    }
    let expected = [
        ("wasm_requests_total{outcome=\"answered\"}", 2),
        ("wasm_requests_total{outcome=\"failed\"}", 1),
        ("wasm_requests_total{outcome=\"late\"}", 0),
        ("wasm_requests_total{outcome=\"refused\"}", 0),
        ("wasm_traps_total{}", 1),
    ];
    let counted = metrics(&kubectl, "counted", 3);
    check_values(&counted, &expected);
    // The third request can get a rewound instance.
    assert!(matches!(value(&counted, "wasm_instances_created_total{}"), Some(2.0 | 3.0)), "{counted}");

    // The guest may get only a small part of its half second.
    let mut spins = 0;
    let spun = wait::poll(LIMIT, || {
        support::http::get(&hasty, 80, "/spin");
        spins += 1;
        let metrics = metrics(&kubectl, "hasty", spins);
        (0.1..60.0).contains(&value(&metrics, "wasm_guest_cpu_seconds_total{}")?).then_some(metrics)
    });
    let expected = [
        ("wasm_requests_total{outcome=\"late\"}", spins),
        ("wasm_request_duration_seconds_bucket{le=\"0.25\"}", 0),
        ("wasm_traps_total{}", 0),
    ];
    check_values(&spun.expect("the CPU time of `/spin` is not counted"), &expected);
}
