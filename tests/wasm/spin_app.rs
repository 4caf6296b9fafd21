//! SpinApps without SpinKube, and the installation of SpinKube afterwards.

use serde_json::{Value, json};

use super::spin::{body, create_application, tool};
use crate::support::cluster::Cluster;
use crate::support::fixture::fixture;
use crate::support::http;
use crate::support::images::Images;
use crate::support::kubectl::{Kubectl, KubectlOutput};
use crate::support::objects::{TIMEOUT, field, wait_for_field, wait_for_field_where};
use crate::support::wait::{self, LIMIT};

const API_VERSION: &str = "core.spinkube.dev/v1alpha1";

fn apply(kubectl: &Kubectl, spec: &Value) -> KubectlOutput {
    let app = json!({"apiVersion": API_VERSION, "kind": "SpinApp", "metadata": {"name": "shop"}, "spec": spec});
    kubectl.run_with(&["apply", "-f", "-"], &app.to_string())
}

#[test]
fn a_spin_app_runs_and_scales_without_an_operator() {
    let (tool, registry, fixture) = (tool(), Images::accepting_pushes(), fixture());
    let image = tool.ok(&["push", &create_application(&tool), &format!("{}/shop:1", registry.address())]);
    let (cluster, kubectl) = (&fixture.cluster, fixture.cluster.kubectl().in_new_namespace("spin-app"));
    kubectl.ok(&["label", "namespace/spin-app", "pod-security.kubernetes.io/enforce=restricted"]);
    let spec = json!({
        "image": image.trim(), "executor": "containerd-shim-spin", "replicas": 1,
        "variables": [{"name": "token", "value": "secret"}],
        "components": ["web", "orders"],
        "invocationLimits": {"memory": "8Mi"},
        "runtimeConfig": {"keyValueStores": [{"name": "cache", "type": "spin"}]},
        "checks": {"readiness": {"httpGet": {"path": "/"}, "initialDelaySeconds": 0, "periodSeconds": 1, "timeoutSeconds": 30}},
    });
    apply(&kubectl, &spec).ok();

    kubectl.ok(&["wait", "--for=condition=Available", TIMEOUT, "spinapp/shop"]);
    wait_for_field(cluster, &kubectl, "endpoints/shop", ".subsets[0].ports[0].port", "80");
    let address = field(&kubectl, "pods", ".items[0].status.podIP");
    let get = |path: &str| body(&http::get(&address, 80, path));
    assert_eq!(["/?config=key", "/?alloc=4", "/?alloc=9"].map(get), ["secret@eu", "allocated", "refused"]);
    assert!(get("/admin").contains("ROLE=web"));

    kubectl.ok(&["scale", "spinapp/shop", "--replicas=2"]);
    wait_for_field(cluster, &kubectl, "spinapp/shop", ".status.readyReplicas", "2");

    kubectl.ok(&["delete", "spinapp/shop"]);
    let is_gone =
        || kubectl.ok(&["get", "deployments,services,secrets", "-lcore.spinkube.dev/app-name", "-oname"]).is_empty();
    assert!(wait::poll(LIMIT, || is_gone().then_some(())).is_some());
}

#[test]
fn errors_name_their_field_and_an_autoscaler_scales_the_corrected_app() {
    let fixture = fixture();
    let (cluster, kubectl) = (&fixture.cluster, fixture.cluster.kubectl().in_new_namespace("spin-app-errors"));
    let misspelled = apply(&kubectl, &json!({"image": "app", "volumes": [{"name": "v", "emptydir": {}}]}));
    assert!(misspelled.expect_failure(1).contains("spec.volumes[0].emptydir"));
    apply(&kubectl, &json!({"image": "app", "volumeMounts": [{"name": "v", "mountPath": "/v"}]})).ok();
    wait_for_field_where(cluster, &kubectl, "spinapp/shop", ".status.conditions", |text| {
        text.contains("volumeMounts[0].name")
    });

    // Without the ServiceAccount, no pod is created.
    apply(&kubectl, &json!({"image": "app", "enableAutoscaling": true, "serviceAccountName": "absent"})).ok();
    wait_for_field_where(cluster, &kubectl, "spinapp/shop", ".status.conditions", |text| {
        text.contains("absent") && !text.contains("Stalled")
    });
    kubectl.ok(&["autoscale", "spinapp/shop", "--min=3", "--max=4"]);
    wait_for_field(cluster, &kubectl, "deployment/shop", ".spec.replicas", "3");
    kubectl.ok(&["delete", "spinapp/shop", "hpa/shop"]);
}

#[test]
fn spinkube_can_be_installed_later_and_takes_over() {
    let cluster = Cluster::ephemeral();
    let kubectl = cluster.kubectl();
    let spec = |labels: Value| json!({"image": "app", "replicas": 0, "podLabels": labels});
    let labels = ".spec.template.metadata.labels";
    apply(&kubectl, &spec(json!({"first": "1"}))).ok();
    wait_for_field(&cluster, &kubectl, "spinapp/shop", ".status.deploymentName", "shop");
    let uids = || ["spinapp/shop", "deployment/shop"].map(|object| field(&kubectl, object, ".metadata.uid"));
    let before = uids();

    // Like Helm, `create` would fail if the CRD existed. It lacks some stored fields, as SpinKube's does.
    let definition = "{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, \
        metadata: {name: spinapps.core.spinkube.dev}, spec: {group: core.spinkube.dev, scope: Namespaced, \
        names: {kind: SpinApp, plural: spinapps}, versions: [{name: v1alpha1, served: true, storage: true, \
        subresources: {status: {}}, schema: {openAPIV3Schema: {type: object, properties: {status: {type: object}, \
        spec: {type: object, x-kubernetes-preserve-unknown-fields: true}}}}}]}}";
    kubectl.run_with(&["create", "-f", "-"], &format!("---\n{definition}")).ok();
    apply(&kubectl, &spec(json!({"second": "2"}))).ok();
    wait_for_field_where(&cluster, &kubectl, "deployment/shop", labels, |text| {
        text.contains("second") && !text.contains("first")
    });

    let apply_as_operator = |labels: Value| {
        let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "shop"},
            "spec": {"template": {"metadata": {"labels": labels}}}});
        let arguments = ["apply", "--server-side", "--force-conflicts", "--field-manager=spin-operator", "-f", "-"];
        kubectl.run_with(&arguments, &deployment.to_string()).ok();
    };
    apply_as_operator(json!({"second": "2"}));
    wait_for_field_where(&cluster, &kubectl, "deployment/shop", ".metadata.annotations", |text| {
        !text.contains("spin-app-applied")
    });
    apply_as_operator(json!({"third": "3"}));
    assert!(!field(&kubectl, "deployment/shop", labels).contains("second"));
    assert_eq!(uids(), before);
}
