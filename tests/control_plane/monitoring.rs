//! Logs and metrics, as docs/operations/monitoring.md describes them.

use std::fs;

use serde_json::{Value, json};

use crate::support::cluster::Cluster;
use crate::support::images::Images;
use crate::support::kubectl::Kubectl;
use crate::support::objects;
use crate::support::wait::{self, LIMIT};

const PAGE: &str = include_str!("../../docs/operations/monitoring.md");
const SERVER: &str = "/metrics";
const NODE: &str = "/api/v1/nodes/node/proxy/metrics";
const CONTAINERS: &str = "/api/v1/nodes/node/proxy/metrics/cadvisor";

/// Backends that do not exist: a webhook that fails closed, one that fails open, and an aggregated API.
const MISSING_BACKENDS: &str = "
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: missing}
webhooks:
- name: closed.example.com
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {service: {namespace: default, name: missing}}
  rules: [{apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: [secrets]}]
- name: open.example.com
  admissionReviewVersions: [v1]
  sideEffects: None
  failurePolicy: Ignore
  clientConfig: {service: {namespace: default, name: missing}}
  rules: [{apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: [secrets]}]
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.example.com}
spec: {group: example.com, version: v1, groupPriorityMinimum: 1, versionPriority: 1, service: {namespace: default, name: missing}}
";

/// The names in the first column of the table below a heading.
fn listed(heading: &str) -> Vec<&'static str> {
    let (_, section) = PAGE.split_once(&format!("### {heading}\n")).unwrap();
    let rows = section.lines().take_while(|line| !line.starts_with('#')).filter(|line| line.starts_with("| `"));
    let names: Vec<_> = rows.flat_map(|row| row.split('|').nth(1).unwrap().split('`').skip(1).step_by(2)).collect();
    assert!(!names.is_empty(), "no metrics are listed under {heading}");
    names
}

/// The value of the first series that begins with this text, or the count of such a histogram.
fn value(metrics: &str, series: &str) -> Option<f64> {
    metrics.lines().find_map(|line| {
        let rest = line.strip_prefix(series)?;
        let rest = rest.strip_prefix("_count").unwrap_or(rest);
        let rest = if rest.starts_with(['{', ',', '}']) { rest.rsplit_once('}')?.1 } else { rest };
        rest.strip_prefix(' ')?.split(' ').next()?.parse().ok()
    })
}

/// Waits until an endpoint has all these series with acceptable values, and returns its text.
fn wait_for(kubectl: &Kubectl, path: &str, series: &[&str], accept: fn(f64) -> bool) -> String {
    let mut missing = Vec::new();
    let metrics = wait::poll(LIMIT, || {
        let metrics = kubectl.run(&["get", "--raw", path]).stdout;
        missing = series.iter().filter(|series| !value(&metrics, series).is_some_and(accept)).collect();
        missing.is_empty().then_some(metrics)
    });
    metrics.unwrap_or_else(|| panic!("{path} has no acceptable values of {missing:?}"))
}

/// Follows the pod `mounting`, which needs a label of the node and then a ConfigMap, until it has ended.
fn check_a_pod_that_waits(kubectl: &Kubectl) {
    let is_positive = |number: f64| number > 0.0;
    kubectl
        .wait_for_field("pod/mounting", ".status.conditions[0].reason", LIMIT, |reason| reason == "Unschedulable")
        .unwrap();
    kubectl.api().patch("node/node", &json!({"metadata": {"labels": {"late": "yes"}}}), "").unwrap();
    let is_retried = |line: &str| {
        line.starts_with("scheduler_pod_scheduling_sli_duration_seconds_count{attempts=") && !line.contains("\"1\"")
    };
    let retried =
        wait::poll(LIMIT, || kubectl.run(&["get", "--raw", SERVER]).stdout.lines().any(is_retried).then_some(()));
    assert!(retried.is_some(), "no pod was bound after several attempts");

    let plugin = "\"kubernetes.io/configmap\"";
    let total =
        |state: &str| format!("volume_manager_total_volumes{{plugin_name={plugin},state=\"{state}_state_of_world\"");
    let count = |operation: &str, status: &str| {
        let labels = format!("operation_name=\"{operation}\",status=\"{status}\",volume_plugin={plugin}");
        format!("storage_operation_duration_seconds_count{{migrated=\"false\",{labels}")
    };
    let errors = format!("storage_operation_errors_total{{operation_name=\"volume_mount\",volume_plugin={plugin}");
    wait_for(kubectl, NODE, &[&errors, &count("volume_mount", "fail-unknown"), &total("desired")], is_positive);
    wait_for(kubectl, NODE, &[&total("actual")], |number| number == 0.0);

    kubectl.create("{apiVersion: v1, kind: ConfigMap, metadata: {name: late}}");
    wait_for(kubectl, NODE, &[&count("volume_mount", "success"), &count("volume_unmount", "success")], is_positive);
    wait_for(kubectl, NODE, &[&total("desired"), &total("actual")], |number| number == 0.0);
}

/// The node measures only changes after its start, by timestamps in whole seconds, so one Service may not be enough.
fn check_network_programming(kubectl: &Kubectl) {
    let mut services = 0;
    let measured = wait::poll(LIMIT, || {
        services += 1;
        kubectl
            .create(&objects::service(&format!("service-{services}"), "selector: {app: limited}, ports: [{port: 80}]"));
        let metrics = kubectl.run(&["get", "--raw", NODE]).stdout;
        value(&metrics, "kubeproxy_network_programming_duration_seconds_count{ip_family=\"IPv4\"")
    });
    assert!(measured.is_some(), "no change of a Service was measured");
}

#[test]
fn the_documented_metrics_are_served_and_json_logs_rotate() {
    let images = Images::serve();
    // Every line is larger than this, so each begins a new file.
    let cluster = Cluster::configured(|_| "logging: {format: json, maxSize: '1', maxFiles: 2}\n".to_owned());
    let kubectl = cluster.kubectl();
    let image = images.busybox();
    let limits = "resources: {limits: {cpu: 20m}}";
    let busy = "i=0; while [ $i -lt 5000 ]; do i=$((i+1)); done; exec sleep 1000";
    let limited = format!("{{name: main, image: '{image}', args: [sh, -c, '{busy}'], {limits}}}");
    objects::create(&kubectl, &objects::pod("limited", &[&limited], &[]));
    let unknown = format!("{{name: main, image: '{}/unknown:1'}}", images.address());
    objects::create(&kubectl, &objects::pod("unknown", &[&unknown], &[]));
    let mount = "volumeMounts: [{name: settings, mountPath: /settings}]";
    let mounting = format!("{{name: main, image: '{image}', args: [sh, -c, 'true'], {mount}}}");
    let fields =
        ["volumes: [{name: settings, configMap: {name: late}}]", "restartPolicy: Never", "nodeSelector: {late: 'yes'}"];
    objects::create(&kubectl, &objects::pod("mounting", &[&mounting], &fields));
    kubectl.create(MISSING_BACKENDS);
    for _ in 0..2 {
        let secret = ["create", "secret", "generic", "refused", "--dry-run=server"];
        let is_refused = || kubectl.run(&secret).stderr.contains("closed.example.com").then_some(());
        wait::poll(LIMIT, is_refused).expect("the webhook is not called");
    }

    let is_positive = |number: f64| number > 0.0;
    wait_for(&kubectl, CONTAINERS, &["container_cpu_cfs_throttled_periods_total{container=\"main\""], is_positive);
    let of_node = [
        "kubelet_pod_start_duration_seconds",
        "kubelet_runtime_operations_errors_total{operation_type=\"pull_image\"",
        "kubelet_certificate_manager_client_ttl_seconds",
    ];
    wait_for(&kubectl, NODE, &of_node, is_positive);
    let of_server = [
        "apiserver_admission_webhook_admission_duration_seconds",
        "apiserver_admission_webhook_rejection_count{name=\"closed.example.com\"",
        "apiserver_admission_webhook_fail_open_count{name=\"open.example.com\"",
        "aggregator_unavailable_apiservice{name=\"v1.example.com\"",
        "aggregator_unavailable_apiservice_total",
        "bireme_certificate_expiration_timestamp_seconds{name=\"server-ca\"",
    ];
    wait_for(&kubectl, SERVER, &of_server, is_positive);
    wait_for(&kubectl, SERVER, &["bireme_node_clock_offset_seconds{node=\"node\""], f64::is_finite);

    check_a_pod_that_waits(&kubectl);
    check_network_programming(&kubectl);

    let sections = [(SERVER, "Control plane"), (NODE, "Nodes"), (CONTAINERS, "Containers")];
    let all = sections.map(|(path, heading)| wait_for(&kubectl, path, &listed(heading), f64::is_finite)).concat();
    for name in listed("Metrics that Bireme does not have") {
        assert_eq!(value(&all, name), None, "{name} is documented as absent");
    }

    // The webhook that failed open has caused two warnings.
    let rotated = wait::poll(LIMIT, || fs::read_to_string(cluster.data().join("server.log.1")).ok());
    let line: Value = serde_json::from_str(&rotated.expect("the log was not rotated")).unwrap();
    assert_eq!(line["component"], "server");
    assert!(line["target"].is_string() && line["message"].is_string(), "{line}");
    assert!(!cluster.data().join("server.log.2").exists());
}
