//! `bireme why` names each cause for which a pod or workload is not ready.

use serde_json::{Value, json};

use super::{deployment, ok, wait_for};
use crate::plugins::apply as apply_plugin;
use crate::support::control_plane::ControlPlane;
use crate::support::fixture::fixture;
use crate::support::images::Images;
use crate::support::objects::pod;

const IDLE: &str = "{name: app, image: none}";

#[test]
fn the_causes_in_a_pod_are_named() {
    let fixture = fixture();
    let kubectl = fixture.cluster.kubectl().in_new_namespace("explained");
    let shell = |script: &str, more: &str| {
        format!("{{name: app, image: '{}', command: [/bin/sh, -c, '{script}'], {more}}}", fixture.images.busybox())
    };
    let absent = format!("{{name: app, image: '{}/absent:1'}}", fixture.images.address());
    let mount = shell("true", "volumeMounts: [{name: v, mountPath: /v}]");
    let connect = format!("{{name: app, image: '{}', args: [connect=9]}}", fixture.images.guest("hello-cli"));
    let objects = [
        deployment("probed", 1, &shell("exec sleep 1000", "readinessProbe: {tcpSocket: {port: 81}}")),
        pod("crash", &[&shell("echo last words; exit 7", "")], &[]),
        pod("image", &[&absent], &[]),
        pod("volume", &[&mount], &["volumes: [{name: v, configMap: {name: absent}}]"]),
        pod("config", &[&shell("true", "envFrom: [{secretRef: {name: absent}}]")], &[]),
        pod("grant", &[&connect], &["restartPolicy: Never"]),
        pod("unplaced", &[IDLE], &["nodeSelector: {absent: label}"]),
    ];
    kubectl.create(&objects.join("---\n"));

    let probe = "probe: container app runs, but is not ready: Readiness probe failed";
    wait_for(&kubectl, "why deploy/probed", &["deployment/probed has 0 of 1 pods ready.", probe]);
    wait_for(&kubectl, "why crash", &["crash: container app exited with code 7", "  | last words"]);
    wait_for(&kubectl, "why pod/image", &["image: container app cannot start", "absent:1"]);
    wait_for(&kubectl, "why pod/volume -o json", &["\"cause\": \"volume\"", "absent"]);
    wait_for(&kubectl, "why config", &["config: container app cannot start", "secret \"absent\" not found"]);
    wait_for(&kubectl, "why grant", &["grant: container app was denied access to: address 127.0.0.1:9"]);
    wait_for(&kubectl, "why unplaced", &["NodeAffinity", "scheduling: Unschedulable"]);
    ok(&kubectl, "delete namespace explained --wait=false", "");
}

#[test]
fn the_webhook_plugin_or_policy_that_refuses_is_named() {
    let images = Images::serve();
    let control_plane = ControlPlane::single();
    let admin = control_plane.members[0].kubectl();
    let only = |namespace: &str| json!({"matchLabels": {"kubernetes.io/metadata.name": namespace}});
    let creation = |resource: &str| -> Value {
        json!([{"apiGroups": [""], "apiVersions": ["v1"], "resources": [resource], "operations": ["CREATE"]}])
    };

    // The plugin asks for an impossible change, and the webhook has no Service.
    let plugin = json!({
        "artifact": images.guest("plugin-effects"), "failurePolicy": "Fail",
        "settings": {"pointer": "/metadata/name/first", "json": "1"},
        "admission": {"matchConstraints": {"namespaceSelector": only("plugged"), "resourceRules": creation("pods")}},
    });
    assert_eq!(apply_plugin(&admin, "gate", &plugin), "True ");
    let webhook = json!({
        "name": "gate.example.com", "admissionReviewVersions": ["v1"], "sideEffects": "None",
        "clientConfig": {"service": {"namespace": "default", "name": "absent"}},
        "namespaceSelector": only("hooked"), "rules": creation("configmaps"),
    });
    let configuration = json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": "gate"}, "webhooks": [webhook]});
    admin.create(&configuration.to_string());

    let plugged = admin.in_new_namespace("plugged");
    plugged.create(&deployment("web", 1, IDLE));
    wait_for(&plugged, "why deployment/web", &["admission: FailedCreate", "plugin \"gate\""]);

    let hooked = admin.in_new_namespace("hooked");
    hooked.ok(&["delete", "configmap", "kube-root-ca.crt", "--ignore-not-found"]);
    hooked.create(&deployment("web", 1, IDLE));
    let refusal = "admission: the ConfigMap kube-root-ca.crt is missing";
    wait_for(&hooked, "why deploy/web", &[refusal, "webhook \"gate.example.com\""]);

    let secured = admin.in_new_namespace("secured");
    secured.ok(&["label", "namespace", "secured", "pod-security.kubernetes.io/enforce=restricted"]);
    secured.ok(&["create", "job", "once", "--image=none"]);
    wait_for(&secured, "why job/once", &["admission: FailedCreate", "violates PodSecurity"]);

    // This plugin prints nothing.
    assert_eq!(ok(&admin, "logs plugin/gate", ""), "");
}
