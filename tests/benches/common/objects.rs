//! Objects that the benchmark writes.

use std::time::Duration;

use serde_json::json;

/// Path of its ConfigMaps.
pub(crate) const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
/// Path of its pods.
pub(crate) const PODS: &str = "/api/v1/namespaces/default/pods";
/// Path of namespaces.
pub(crate) const NAMESPACES: &str = "/api/v1/namespaces";
/// Path of further pods, which are not listed.
pub(crate) const MORE_PODS: &str = "/api/v1/namespaces/more/pods";
/// Text before the time at which an object was sent, in its event.
pub(crate) const MARK: &str = "\"sent\":\"";
/// Bytes of a ConfigMap's data, as many as small settings have.
const DATA: usize = 1000;

/// Returns a ConfigMap.
pub(crate) fn config_map(name: &str) -> String {
    let data = json!({"settings": "x".repeat(DATA)});
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data}).to_string()
}

/// Returns a ConfigMap that names its reviewer in a label, with the one that the plugin asks for.
pub(crate) fn reviewed_config_map(name: &str, reviewer: &str) -> String {
    let metadata = json!({"name": name, "labels": {"team": "bench", "review": reviewer}});
    let data = json!({"settings": "x".repeat(DATA)});
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}).to_string()
}

/// Returns a ConfigMap for server-side apply, with a number that changes it.
pub(crate) fn applied(name: &str, number: usize) -> String {
    let data = json!({"settings": "x".repeat(DATA), "number": number.to_string()});
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data}).to_string()
}

/// Returns the namespace of [`MORE_PODS`].
pub(crate) fn namespace() -> String {
    json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "more"}}).to_string()
}

/// Returns a merge patch with the time at which it is sent, in microseconds since the start of the benchmark.
pub(crate) fn sent(at: Duration) -> String {
    json!({"data": {"sent": at.as_micros().to_string()}}).to_string()
}

/// Returns a pod like those of a Deployment. No scheduler binds it, so that only the API is measured.
pub(crate) fn pod(name: &str) -> String {
    let container = json!({
        "name": "main", "image": "registry.example/team/service:1.2.3", "args": ["--listen", ":8080"],
        "ports": [{"name": "http", "containerPort": 8080}],
        "env": [{"name": "LEVEL", "value": "info"}, {"name": "REGION", "value": "eu"}],
        "resources": {"requests": {"cpu": "100m", "memory": "64Mi"}, "limits": {"memory": "128Mi"}},
        "readinessProbe": {"httpGet": {"path": "/ready", "port": "http"}},
    });
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "labels": {"app": "service", "tier": "backend", "pod-template-hash": "6d4cf56db6"}},
        "spec": {"schedulerName": "nobody", "containers": [container]},
    })
    .to_string()
}
