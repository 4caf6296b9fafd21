//! `bireme net trace`: why a pod reaches a Service, or not.

mod random;

use std::process::Command;

use serde_json::Value;

use crate::support::BIREME;
use crate::support::fixture::fixture;
use crate::support::kubectl::Kubectl;
use crate::support::objects::{TIMEOUT, pod, service};
use crate::support::wait::{self, LIMIT};

/// Runs a trace in a namespace. Returns the exit code and what it prints.
fn trace(kubectl: &Kubectl, arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(BIREME);
    command.args(["net", "trace", "-n", &kubectl.namespace, "--kubeconfig"]).arg(&kubectl.kubeconfig).args(arguments);
    let output = command.output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8(text).unwrap())
}

#[track_caller]
fn check(kubectl: &Kubectl, arguments: &[&str], succeeds: bool, expected: &str) {
    // A trace reads EndpointSlices, which follow the pods after a while.
    let traced = wait::poll(LIMIT, || Some(trace(kubectl, arguments)).filter(|(_, text)| text.contains(expected)));
    let (code, text) = traced.unwrap_or_else(|| trace(kubectl, arguments));
    assert_eq!(code, Some(i32::from(!succeeds)), "{arguments:?}\n{text}");
    assert!(text.contains(expected), "{arguments:?}: no {expected:?} in\n{text}");
}

/// Traces Services of type `ExternalName`. The Service `b` exists.
fn check_aliases(kubectl: &Kubectl) {
    let inside = |name: &str| format!("{name}.traced.svc.cluster.local");
    for (name, target, succeeds, expected) in [
        ("outside", "www.example.test".to_owned(), true, "www.example.test, outside the cluster"),
        ("inside", inside("b"), true, "of pod b on node node"),
        ("dangling", inside("absent"), false, "namespace traced has no Service absent"),
        ("circle", inside("circle"), false, "in a circle (circle.traced -> circle.traced)"),
    ] {
        kubectl.create(&service(name, &format!("type: ExternalName, externalName: {target}")));
        check(kubectl, &["pod/a", &format!("svc/{name}")], succeeds, expected);
    }
}

#[test]
fn a_trace_says_why_a_pod_reaches_a_service_or_not() {
    let fixture = fixture();
    let images = &fixture.images;
    fixture.cluster.kubectl().create_namespace("traced");
    let kubectl = Kubectl { namespace: "traced".to_owned(), ..fixture.cluster.kubectl() };
    let http = format!("{{name: app, image: '{}', ports: [{{containerPort: 8080}}]}}", images.guest("http-cases"));
    let unready = format!(
        "{{name: app, image: '{}', args: [sh, -c, 'exec sleep 1000'], readinessProbe: {{exec: {{command: ['false']}}}}}}",
        images.busybox()
    );
    let service = |name: &str, app: &str| {
        "---\n".to_owned()
            + &service(name, &format!("selector: {{app: {app}}}, ports: [{{port: 80, targetPort: 8080}}]"))
    };
    let pods = [pod("a", &[&http], &[]), pod("b", &[&http], &[]), pod("slow", &[&unready], &[])].join("---\n");
    kubectl.create(&(pods + &service("b", "b") + &service("slow", "slow") + &service("typo", "bb")));
    kubectl.ok(&["wait", "--for=condition=Ready", "pod/a", "pod/b", TIMEOUT]);
    kubectl.ok(&["wait", "--for=jsonpath={.status.phase}=Running", "pod/slow", TIMEOUT]);

    check(&kubectl, &["pod/a", "svc/b"], true, "No check found an obstacle.");
    kubectl.create(&crate::support::objects::service("unmapped", "selector: {app: b}, ports: [{port: 80}]"));
    let doubt = "pod b does not declare port 80/TCP, only 8080/TCP";
    let traced = wait::poll(LIMIT, || {
        Some(trace(&kubectl, &["pod/a", "svc/unmapped"])).filter(|(_, text)| text.contains(doubt))
    });
    assert_eq!(traced.unwrap().0, Some(3));
    check(&kubectl, &["pod/a", "pod/b", "8080"], true, "of pod b on node node");
    check(&kubectl, &["traced/a", "svc/kube-dns.kube-system", "53/udp"], true, "kube-dns.kube-system");
    check(&kubectl, &["pod/a", "svc/b", "8080"], false, "the Service b has no port 8080; it has port 80/TCP");
    check(&kubectl, &["pod/a", "svc/typo"], false, "no pod has the labels app=bb of the Service's selector");
    check(&kubectl, &["pod/a", "svc/slow"], false, "pod slow is not ready: container app runs, but its readiness");
    check(&kubectl, &["pod/a", "svc/absent"], false, "Error from server (NotFound)");
    check_aliases(&kubectl);
    kubectl.create(
        "
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: friends}
spec: {podSelector: {matchLabels: {app: b}}, ingress: [{from: [{podSelector: {matchLabels: {role: friend}}}]}]}
",
    );
    let allowed = "NetworkPolicy traced/friends allows only from pods with role=friend in namespace traced";
    check(&kubectl, &["pod/a", "svc/b"], false, allowed);
    let (code, text) = trace(&kubectl, &["pod/a", "svc/b", "--output", "json"]);
    let report: Value = serde_json::from_str(&text).unwrap();
    assert_eq!((code, &report["succeeds"]), (Some(1), &Value::Bool(false)));
    let failed: Vec<_> =
        report["checks"].as_array().unwrap().iter().filter(|check| check["state"] == "fails").collect();
    assert_eq!((failed.len(), &failed[0]["name"]), (1, &Value::from("ingress")), "{text}");
    kubectl.ok(&["delete", "namespace", "traced", "--wait=false"]);
}
