//! Pods with objects of their own, as when each belongs to another application.

use anyhow::Context;
use http::Request;
use http::header::CONTENT_TYPE;
use kube::Client;
use serde_json::{Value, json};

/// Creates a ServiceAccount, a Secret, a ConfigMap, a PVC, a PodDisruptionBudget and a NetworkPolicy with the name of a pod,
/// and makes the pod use them.
pub(super) async fn create_for(pod: &mut Value, client: &Client) -> anyhow::Result<()> {
    let name = pod["metadata"]["name"].clone();
    let selector = json!({"matchLabels": {"app": name}});
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
    let objects = [
        ("api/v1", "serviceaccounts", json!({})),
        ("api/v1", "secrets", json!({"stringData": {"password": "sesame"}})),
        ("api/v1", "configmaps", json!({"data": {"MODE": "benchmark"}})),
        ("api/v1", "persistentvolumeclaims", json!({"spec": claim})),
        ("apis/policy/v1", "poddisruptionbudgets", json!({"spec": {"selector": selector, "minAvailable": 1}})),
        ("apis/networking.k8s.io/v1", "networkpolicies", json!({"spec": {"podSelector": selector}})),
    ];
    for (group, resource, mut object) in objects {
        object["metadata"] = json!({"name": name});
        let request = Request::post(format!("/{group}/namespaces/default/{resource}"));
        let request = request.header(CONTENT_TYPE, "application/json").body(serde_json::to_vec(&object)?)?;
        client.request_text(request).await.with_context(|| format!("cannot create {resource} {name}"))?;
    }

    pod["metadata"]["labels"] = json!({"app": name});
    let spec = &mut pod["spec"];
    spec["serviceAccountName"] = name.clone();
    spec["volumes"] = json!([
        {"name": "secret", "secret": {"secretName": name}},
        {"name": "data", "persistentVolumeClaim": {"claimName": name}},
    ]);
    let container = &mut spec["containers"][0];
    container["envFrom"] = json!([{"configMapRef": {"name": name}}]);
    container["volumeMounts"] =
        json!([{"name": "secret", "mountPath": "/secret"}, {"name": "data", "mountPath": "/data"}]);
    Ok(())
}
