//! Subresources.

use crate::support::{Cluster, pod};
use http::Method;
use serde_json::{Value, json};

const PODS: &str = "/api/v1/namespaces/default/pods";
const SETS: &str = "/apis/apps/v1/namespaces/default/replicasets";
const STRATEGIC: (&str, &str) = ("content-type", "application/strategic-merge-patch+json");

/// Status code and message of an error.
fn refusal((code, status): (u16, Value)) -> String {
    format!("{code} {}", status["message"].as_str().unwrap_or_default())
}

async fn strategic(cluster: &Cluster, path: &str, patch: &Value) -> (u16, Value) {
    cluster.admin.request(Method::PATCH, path, &[STRATEGIC], &patch.to_string()).await
}

#[tokio::test]
async fn a_pod_without_a_disruption_budget_is_evicted() {
    let cluster = Cluster::start().await;
    let admin = &cluster.admin;
    admin.post(PODS, &pod("a")).await;
    let other_pod = json!({"metadata": {"name": "b"}});
    let mismatch = admin.post(&format!("{PODS}/a/eviction"), &other_pod).await;
    assert_eq!(refusal(mismatch), "400 name in URL does not match name in Eviction object");
    let eviction = json!({"apiVersion": "policy/v1beta1", "kind": "Eviction", "metadata": {"name": "a"}});
    let dry_run = admin.post(&format!("{PODS}/a/eviction?dryRun=All"), &eviction).await;
    assert_eq!((dry_run.0, &dry_run.1["status"]), (201, &json!("Success")));
    assert_eq!(admin.get(&format!("{PODS}/a")).await.0, 200, "a dry run must keep the pod");
    let uid = json!({"metadata": {"name": "a"}, "deleteOptions": {"preconditions": {"uid": "x"}}});
    assert_eq!(admin.post(&format!("{PODS}/a/eviction"), &uid).await.1["reason"], "Conflict");
    let done = admin.post(&format!("{PODS}/a/eviction"), &eviction).await;
    let success = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201});
    assert_eq!(done, (201, success));
    assert_eq!(refusal(admin.post(&format!("{PODS}/a/eviction"), &eviction).await), "404 pods \"a\" not found");
    let unknown = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}});
    assert_eq!(admin.post(&format!("{PODS}/a/eviction"), &unknown).await.0, 400);
    cluster.stop().await;
}

#[tokio::test]
async fn an_evicted_pod_has_a_disruption_condition() {
    let cluster = Cluster::start().await;
    let admin = &cluster.admin;
    admin.post(PODS, &pod("a")).await;
    let binding = json!({"metadata": {"name": "a"}, "target": {"kind": "Node", "name": "n1"}});
    admin.post(&format!("{PODS}/a/binding"), &binding).await;
    let eviction = json!({"metadata": {"name": "a"}, "deleteOptions": {"gracePeriodSeconds": 7}});
    assert_eq!(admin.post(&format!("{PODS}/a/eviction"), &eviction).await.0, 201);
    let (_, evicted) = admin.get(&format!("{PODS}/a")).await;
    assert_eq!(evicted["metadata"]["deletionGracePeriodSeconds"], 7);
    let conditions = evicted["status"]["conditions"].as_array().unwrap();
    assert!(
        conditions
            .iter()
            .any(|condition| condition["type"] == "DisruptionTarget" && condition["reason"] == "EvictionByEvictionAPI")
    );
    cluster.stop().await;
}

#[tokio::test]
async fn an_eviction_uses_up_the_budget_and_the_next_one_is_refused() {
    let cluster = Cluster::start().await;
    let admin = &cluster.admin;
    let budgets = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";
    let spec = json!({"minAvailable": 1, "selector": {"matchLabels": {"tier": "web"}}});
    let (code, created) = admin.post(budgets, &json!({"metadata": {"name": "b"}, "spec": spec})).await;
    assert_eq!(code, 201, "{created}");
    for name in ["a", "b"] {
        let mut pod = pod(name);
        pod["metadata"]["labels"] = json!({"tier": "web"});
        admin.post(PODS, &pod).await;
        let binding = json!({"metadata": {"name": name}, "target": {"kind": "Node", "name": "n1"}});
        admin.post(&format!("{PODS}/{name}/binding"), &binding).await;
        let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": null});
        let running = json!({"status": {"phase": "Running", "conditions": [ready]}});
        assert_eq!(admin.merge(&format!("{PODS}/{name}/status"), &running).await.0, 200);
    }
    let evict =
        async |name: &str| admin.post(&format!("{PODS}/{name}/eviction"), &json!({"metadata": {"name": name}})).await;
    let (code, error) = evict("a").await;
    let cause = |status: &Value| status["details"]["causes"][0]["message"].as_str().unwrap().to_owned();
    assert_eq!((code, cause(&error)), (429, "The disruption budget b is still being processed by the server.".into()));
    let budget_status = json!({"status": {"observedGeneration": 1, "currentHealthy": 2, "desiredHealthy": 1, "expectedPods": 2,
        "disruptionsAllowed": 1}});
    assert_eq!(admin.merge(&format!("{budgets}/b/status"), &budget_status).await.0, 200);
    let (first, second) = futures::future::join(evict("a"), evict("b")).await;
    let mut codes = [first.0, second.0];
    codes.sort_unstable();
    assert_eq!(codes, [201, 429], "only one of two concurrent evictions may succeed: {first:?} {second:?}");
    let (_, budget) = admin.get(&format!("{budgets}/b")).await;
    assert_eq!(budget["status"]["disruptionsAllowed"], 0);
    assert_eq!(budget["status"]["disruptedPods"].as_object().unwrap().len(), 1);
    assert_eq!(budget["status"]["conditions"][0]["reason"], "InsufficientPods");
    let refusal_status = if first.0 == 429 { first.1 } else { second.1 };
    assert_eq!(refusal_status["message"], "Cannot evict pod as it would violate the pod's disruption budget.");
    assert!(cause(&refusal_status).starts_with("The disruption budget b "), "{refusal_status}");
    cluster.stop().await;
}

#[tokio::test]
async fn ephemeral_containers_can_be_added_but_not_removed() {
    let cluster = Cluster::start().await;
    let pod_path = format!("{PODS}/a");
    let path = format!("{pod_path}/ephemeralcontainers");
    let mut early = pod("a");
    early["spec"]["ephemeralContainers"] = json!([{"name": "d", "image": "i"}]);
    let message = "422 Pod \"a\" is invalid: spec.ephemeralContainers: Forbidden: cannot be set on create";
    assert_eq!(refusal(cluster.admin.post(PODS, &early).await), message);
    cluster.admin.post(PODS, &pod("a")).await;
    let debugger = json!({"spec": {"ephemeralContainers": [{"name": "d", "image": "busybox", "targetContainerName": "c"}],
        "hostname": "ignored"}});
    let (code, added) = strategic(&cluster, &path, &debugger).await;
    assert_eq!((code, &added["spec"]["ephemeralContainers"][0]["imagePullPolicy"]), (200, &json!("Always")), "{added}");
    assert!(added["spec"].get("hostname").is_none(), "other fields must be ignored");
    assert_eq!(added["metadata"]["generation"], 2);
    assert_eq!(cluster.admin.get(&path).await, (200, added.clone()));
    let (code, with_two) =
        strategic(&cluster, &path, &json!({"spec": {"ephemeralContainers": [{"name": "e", "image": "i"}]}})).await;
    assert_eq!((code, with_two["spec"]["ephemeralContainers"].as_array().unwrap().len()), (200, 2));
    let mut with_one = with_two.clone();
    with_one["spec"]["ephemeralContainers"].as_array_mut().unwrap().pop();
    let removal = cluster.admin.request(Method::PUT, &path, &[], &with_one.to_string()).await;
    let name = with_two["spec"]["ephemeralContainers"][1]["name"].to_string();
    assert_eq!(
        refusal(removal),
        format!(
            "422 Pod \"a\" is invalid: spec.ephemeralContainers: Forbidden: existing ephemeral containers {name} may not be removed\n"
        )
    );
    cluster.stop().await;
}

#[tokio::test]
async fn a_resize_changes_only_cpu_and_memory() {
    let cluster = Cluster::start().await;
    let mut sized = pod("a");
    sized["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "100m"}, "limits": {"cpu": "200m"}});
    cluster.admin.post(PODS, &sized).await;
    let path = format!("{PODS}/a/resize");
    let resize =
        |resources: Value| json!({"spec": {"containers": [{"name": "c", "image": "x", "resources": resources}]}});
    let (code, resized) = strategic(&cluster, &path, &resize(json!({"requests": {"cpu": "150m"}}))).await;
    let container = &resized["spec"]["containers"][0];
    assert_eq!(
        (code, &container["resources"]["requests"]["cpu"], &container["image"]),
        (200, &json!("150m"), &json!("i:1"))
    );
    let storage = strategic(&cluster, &path, &resize(json!({"requests": {"ephemeral-storage": "1Gi"}}))).await;
    let why = "422 Pod \"a\" is invalid: spec: Forbidden: only cpu and memory resources are mutable";
    assert_eq!(refusal(storage), why);
    let update = strategic(&cluster, &format!("{PODS}/a"), &resize(json!({"requests": {"cpu": "160m"}}))).await;
    assert_eq!(update.0, 422, "only the subresource may change resources");
    cluster.stop().await;
}

#[tokio::test]
async fn a_scale_can_be_read_updated_and_patched() {
    let cluster = Cluster::start().await;
    let admin = &cluster.admin;
    let template = json!({"metadata": {"labels": {"app": "x", "tier": "web"}}, "spec": pod("x")["spec"]});
    let selector = json!({"matchLabels": {"app": "x"}, "matchExpressions": [{"key": "tier", "operator": "In", "values": ["web", "db"]}]});
    let set = json!({"metadata": {"name": "x"}, "spec": {"replicas": 2, "selector": selector, "template": template}});
    let (code, created) = admin.post(SETS, &set).await;
    assert_eq!(code, 201, "{created}");
    let path = format!("{SETS}/x/scale");
    let (_, scale) = admin.get(&path).await;
    assert_eq!(
        (&scale["spec"]["replicas"], &scale["status"]["selector"]),
        (&json!(2), &json!("app=x,tier in (db,web)"))
    );
    let json_patch = ("content-type", "application/json-patch+json");
    let operations = r#"[{"op": "replace", "path": "/spec/replicas", "value": 3}]"#;
    let (code, three) = admin.request(Method::PATCH, &path, &[json_patch], operations).await;
    assert_eq!((code, &three["spec"]["replicas"]), (200, &json!(3)));
    let (code, four) = strategic(&cluster, &path, &json!({"spec": {"replicas": 4}})).await;
    assert_eq!((code, &four["spec"]["replicas"]), (200, &json!(4)));
    let stale = admin.request(Method::PUT, &path, &[], &scale.to_string()).await;
    assert_eq!(
        refusal(stale),
        "409 Operation cannot be fulfilled on replicasets.apps \"x\": the object has been modified; \
         please apply your changes to the latest version and try again"
    );
    let mut without_revision = scale.clone();
    without_revision["metadata"].as_object_mut().unwrap().remove("resourceVersion");
    assert_eq!(admin.request(Method::PUT, &path, &[], &without_revision.to_string()).await.1["spec"]["replicas"], 2);
    let negative = admin.merge(&path, &json!({"spec": {"replicas": -1}})).await;
    assert_eq!(
        refusal(negative),
        "422 Scale.autoscaling \"x\" is invalid: spec.replicas: Invalid value: -1: must be greater than or equal to 0"
    );
    cluster.stop().await;
}

#[tokio::test]
async fn a_replication_controller_scales_and_orphans_its_pods_by_default() {
    let cluster = Cluster::start().await;
    let admin = &cluster.admin;
    let controllers = "/api/v1/namespaces/default/replicationcontrollers";
    let template = json!({"metadata": {"labels": {"app": "x"}}, "spec": pod("x")["spec"]});
    let created =
        json!({"metadata": {"name": "x"}, "spec": {"replicas": 2, "selector": {"app": "x"}, "template": template}});
    let (code, created) = admin.post(controllers, &created).await;
    assert_eq!(code, 201, "{created}");
    let path = format!("{controllers}/x");
    let (code, scale) = admin.merge(&format!("{path}/scale"), &json!({"spec": {"replicas": 5}})).await;
    assert_eq!((code, &scale["spec"]["replicas"], &scale["status"]["selector"]), (200, &json!(5), &json!("app=x")));
    let (code, marked) = admin.request(Method::DELETE, &path, &[], "").await;
    assert_eq!(
        (code, &marked["metadata"]["finalizers"]),
        (200, &json!(["orphan"])),
        "the default must be to orphan the pods"
    );
    let (code, deleted) = admin.request(Method::DELETE, &path, &[], r#"{"propagationPolicy": "Background"}"#).await;
    assert_eq!((code, &deleted["status"]), (200, &json!("Success")), "{deleted}");
    cluster.stop().await;
}

#[tokio::test]
async fn a_pod_can_be_bound_only_once_and_by_its_own_name() {
    let cluster = Cluster::start().await;
    let admin = &cluster.admin;
    admin.post(PODS, &pod("a")).await;
    let pod_path = format!("{PODS}/a/binding");
    let bindings_path = "/api/v1/namespaces/default/bindings";
    let binding =
        |name: &str, node: &str| json!({"metadata": {"name": name}, "target": {"kind": "Node", "name": node}});
    let nameless = json!({"target": {"kind": "Node", "name": "n1"}});
    assert_eq!(
        refusal(admin.post(&pod_path, &nameless).await),
        "400 name in URL does not match name in Binding object"
    );
    assert_eq!(refusal(admin.post(bindings_path, &binding("nope", "n1")).await), "404 pods \"nope\" not found");
    let invalid = json!({"metadata": {"name": "a"}, "target": {"kind": "Service"}});
    assert_eq!(
        refusal(admin.post(&pod_path, &invalid).await),
        "422 Binding \"a\" is invalid: [target.kind: Unsupported value: \"Service\": supported values: \"Node\", \"<empty>\", \
         target.name: Required value]"
    );
    assert_eq!(admin.post(bindings_path, &binding("a", "n1")).await.0, 201);
    assert_eq!(
        refusal(admin.post(&pod_path, &binding("a", "n2")).await),
        "409 Operation cannot be fulfilled on pods/binding \"a\": pod a is already assigned to node \"n1\""
    );
    cluster.stop().await;
}

/// As Ansible's `k8s_scale` does it.
#[tokio::test]
async fn a_strategic_patch_of_a_scale_may_name_the_kind_of_its_workload() {
    let cluster = Cluster::start().await;
    let deployments = "/apis/apps/v1/namespaces/default/deployments";
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let spec = json!({"selector": {"matchLabels": {"a": "b"}}, "template": template});
    cluster.admin.post(deployments, &json!({"metadata": {"name": "web"}, "spec": spec})).await;

    let path = format!("{deployments}/web/scale");
    let patch =
        json!({"kind": "Deployment", "metadata": {"name": "web", "namespace": "default"}, "spec": {"replicas": 3}});
    let headers = [("content-type", "application/strategic-merge-patch+json")];
    let (code, scale) = cluster.admin.request(Method::PATCH, &path, &headers, patch.to_string()).await;
    assert_eq!((code, &scale["kind"], &scale["spec"]["replicas"]), (200, &json!("Scale"), &json!(3)), "{scale}");
    assert_eq!(cluster.admin.merge(&path, &patch).await.0, 422);
    cluster.stop().await;
}
