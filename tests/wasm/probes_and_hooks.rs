//! Probes and lifecycle hooks of Wasm containers, which call an export.

use serde_json::json;

use crate::support::fixture::{Fixture, fixture};
use crate::support::objects::{self, field, wait_for_field, wait_for_field_where};
use crate::support::recorded_events::wait_for_event;

impl Fixture {
    /// Creates a pod of one container; `fields` of the container and `pod_fields` are YAML.
    fn create_pod(&self, name: &str, guest: &str, fields: &str, pod_fields: &str) {
        let container = format!("{{name: app, image: '{}', {fields}}}", self.images.guest(guest));
        objects::create(&self.cluster.kubectl(), &objects::pod(name, &[&container], &[pod_fields]));
    }
}

/// Restart count of a pod's container.
const RESTARTS: &str = ".status.containerStatuses[0].restartCount";
/// Readiness of a pod's container.
const READY: &str = ".status.containerStatuses[0].ready";

#[test]
fn a_container_is_restarted_when_its_liveness_export_returns_false() {
    let fixture = fixture();
    let (cluster, kubectl) = (&fixture.cluster, fixture.cluster.kubectl());
    let command = "exec: {command: ['test:calls/checks#once']}";
    let probe = format!("livenessProbe: {{{command}, periodSeconds: 1, timeoutSeconds: 60, failureThreshold: 1}}");
    let fields = format!("{probe}, volumeMounts: [{{name: seen, mountPath: /seen}}]");
    fixture.create_pod("once", "calls", &fields, "volumes: [{name: seen, emptyDir: {}}]");
    wait_for_field_where(cluster, &kubectl, "pod/once", RESTARTS, |count| {
        count.parse().is_ok_and(|count: u32| count > 0)
    });
    wait_for_event(&kubectl, "once", "Unhealthy Liveness probe failed: false");
    kubectl.ok(&["delete", "pod", "once"]);
}

#[test]
fn a_container_is_ready_when_its_readiness_export_returns_true() {
    let fixture = fixture();
    let (cluster, kubectl) = (&fixture.cluster, fixture.cluster.kubectl());
    let probe = |command: &str| format!("readinessProbe: {{exec: {{command: {command}}}, periodSeconds: 1}}");
    fixture.create_pod("same", "calls", &probe("[same, text, '5', '5']"), "");
    fixture.create_pod("other", "calls", &probe("[same, they differ, '5', '6']"), "");
    fixture.create_pod("gone", "calls", &probe("[gone]"), "");
    fixture.create_pod("served", "calls-http", &format!("ports: [{{containerPort: 80}}], {}", probe("[ready]")), "");
    for ready in ["same", "served"] {
        wait_for_field(cluster, &kubectl, &format!("pod/{ready}"), READY, "true");
    }
    // This one comes last, because it uses a whole CPU.
    fixture.create_pod("endless", "calls", &probe("[endless]"), "");
    for (pod, message) in [
        ("other", "Readiness probe failed: they differ"),
        ("gone", "no function \"gone\" is exported, only "),
        ("gone", "test:calls/checks@1.2.3#once"),
        ("endless", "timed out after 1s"),
    ] {
        let events = wait_for_event(&kubectl, pod, message);
        assert!(
            events.lines().any(|line| line.starts_with("Warning Unhealthy ") && line.contains(message)),
            "{events}"
        );
        assert_eq!(field(&kubectl, &format!("pod/{pod}"), READY), "false");
        assert_eq!(field(&kubectl, &format!("pod/{pod}"), RESTARTS), "0");
    }
    kubectl.ok(&["delete", "pod", "same", "other", "gone", "endless", "served"]);
}

#[test]
fn lifecycle_hooks_call_exports_after_the_start_and_before_the_signal() {
    let fixture = fixture();
    let (cluster, kubectl) = (&fixture.cluster, fixture.cluster.kubectl());
    let hooks = "lifecycle: {postStart: {exec: {command: [add, '1', '2', '3']}}, \
                 preStop: {exec: {command: [farewell]}}}";
    let once = "terminationGracePeriodSeconds: 120\n  restartPolicy: Never";
    fixture.create_pod("polite", "calls-module", hooks, once);
    wait_for_field(cluster, &kubectl, "pod/polite", READY, "true");
    // A deadline stops the container and keeps its log.
    kubectl.api().patch("pod/polite", &json!({"spec": {"activeDeadlineSeconds": 1}}), &kubectl.namespace).unwrap();
    wait_for_field(cluster, &kubectl, "pod/polite", ".status.phase", "Failed");
    let ended = ".status.containerStatuses[0].state.terminated.exitCode";
    wait_for_field(cluster, &kubectl, "pod/polite", ended, "143");
    assert_eq!(kubectl.ok(&["logs", "polite"]), "farewell\n");
    fixture.create_pod("rude", "calls-module", "lifecycle: {postStart: {exec: {command: [leave, '7']}}}", once);
    wait_for_field(cluster, &kubectl, "pod/rude", ended, "143");
    wait_for_event(&kubectl, "rude", "FailedPostStartHook PostStartHook failed");
}
