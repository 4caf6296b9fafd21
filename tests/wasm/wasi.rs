//! Conformance of WASI in pods, checked by a program of Rust's standard library: as a module of preview 1, and as a component
//! of preview 2.

use crate::support;
use crate::support::fixture::fixture;
use crate::support::objects::{self, field, wait_for_field};

/// Arguments, environment and mounts that `samples/fixtures/conformance` expects.
const CONTAINER_FIELDS: &str = "args: [one, two words, ''], env: [{name: CASE, value: conformance}], \
                     volumeMounts: [{name: data, mountPath: /data}, {name: fixed, mountPath: /fixed, readOnly: true}]";
const VOLUMES: &str = "volumes: [{name: data, emptyDir: {}}, {name: fixed, configMap: {name: fixed}}]";

#[test]
fn components_of_wasi_0_3_run_and_serve() {
    let fixture = fixture();
    let (cluster, images) = (&fixture.cluster, &fixture.images);
    let kubectl = cluster.kubectl().in_new_namespace("wasi-preview3");
    let service = format!("{{name: app, image: '{}', ports: [{{containerPort: 80}}]}}", images.guest("preview3-http"));
    let command = format!("{{name: app, image: '{}', args: [done]}}", images.guest("preview3-cli"));
    objects::create(&kubectl, &objects::pod("service", &[&service], &[]));
    objects::create(&kubectl, &objects::pod("command", &[&command], &["restartPolicy: Never"]));
    wait_for_field(cluster, &kubectl, "pod/command", ".status.phase", "Succeeded");
    assert_eq!(kubectl.ok(&["logs", "command"]), "done\n");
    wait_for_field(cluster, &kubectl, "pod/service", ".status.containerStatuses[0].ready", "true");
    let response = support::http::get(&field(&kubectl, "pod/service", ".status.podIP"), 80, "/here");
    assert!(response.starts_with("HTTP/1.1 200 ") && response.contains("/here"), "{response}");
}

#[test]
fn programs_pass_the_conformance_cases_in_both_previews() {
    let fixture = fixture();
    let (cluster, images) = (&fixture.cluster, &fixture.images);
    let kubectl = cluster.kubectl().in_new_namespace("wasi-cases");
    kubectl.ok(&["create", "configmap", "fixed", "--from-literal=greeting=hello"]);
    for (preview, guest) in [("preview1", "conformance-preview1"), ("preview2", "conformance-preview2")] {
        let image = images.guest(guest);
        let container = format!("{{name: app, image: '{image}', {CONTAINER_FIELDS}}}");
        objects::create(&kubectl, &objects::pod(preview, &[&container], &["restartPolicy: Never", VOLUMES]));
        let pod = format!("pod/{preview}");
        let ended = ".status.containerStatuses[0].state.terminated.reason";
        objects::wait_for_field_where(cluster, &kubectl, &pod, ended, |reason| !reason.is_empty());
        let log = kubectl.ok(&["logs", preview]);
        let failed: Vec<&str> = log.lines().filter(|line| line.starts_with("FAILED")).collect();
        assert!(failed.is_empty(), "{preview}: {failed:#?}");
        assert_eq!(log.lines().filter(|line| line.starts_with("ok: ")).count(), 15, "{preview}: {log}");
        assert_eq!(field(&kubectl, &pod, ended), "Completed");
        wait_for_field(cluster, &kubectl, &pod, ".status.phase", "Succeeded");
    }
}

#[test]
fn sockets_pass_the_conformance_cases_within_their_grants() {
    let fixture = fixture();
    let (cluster, images) = (&fixture.cluster, &fixture.images);
    let kubectl = cluster.kubectl().in_new_namespace("wasi-sockets");
    let image = images.guest("conformance-sockets");
    let container = format!("{{name: app, image: '{image}', args: ['4000'], ports: [{{containerPort: 4000}}]}}");
    let grant = "annotations: {wasm.bireme.dev/sockets.app: '127.0.0.0/8,name-lookup'}";
    let pod = objects::pod("sockets", &[&container], &["restartPolicy: Never"]);
    objects::create(&kubectl, &pod.replace("labels: {app: sockets}", &format!("labels: {{app: sockets}}, {grant}")));
    let ended = ".status.containerStatuses[0].state.terminated.reason";
    objects::wait_for_field_where(cluster, &kubectl, "pod/sockets", ended, |reason| !reason.is_empty());
    let log = kubectl.ok(&["logs", "sockets"]);
    assert_eq!(log.lines().filter(|line| line.starts_with("ok: ")).count(), 5, "{log}");
    assert_eq!(field(&kubectl, "pod/sockets", ended), "Completed");
}
