//! Objects that the benchmark writes.

use std::sync::LazyLock;
use std::time::Duration;

use http::Method;
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::nodes::{Nodes, Starting};
use crate::common::load::send;
use crate::common::target::{Request, request};

/// Path of the pods.
pub(crate) const PODS: &str = "/api/v1/namespaces/default/pods";
/// Path of Deployments.
pub(crate) const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
/// Label with the version of a pod's template.
pub(crate) const VERSION: &str = "version";
pub(crate) const JSON: &str = "application/json";
pub(crate) const MERGE_PATCH: &str = "application/merge-patch+json";

/// Time in which new nodes get their ranges and events.
const SETTLING: Duration = Duration::from_secs(3);

/// The specification of all pods, which is like that of an ordinary service.
fn spec() -> Value {
    let container = json!({
        "name": "main", "image": "registry.example/team/service:1.2.3", "args": ["--listen", ":8080"],
        "ports": [{"name": "http", "containerPort": 8080}],
        "env": [{"name": "LEVEL", "value": "info"}, {"name": "REGION", "value": "eu"}],
        "resources": {"requests": {"cpu": "100m", "memory": "64Mi"}, "limits": {"memory": "128Mi"}},
        "readinessProbe": {"httpGet": {"path": "/ready", "port": "http"}},
    });
    json!({"containers": [container]})
}

/// A request that creates a pod. The clients share the processors with the server, so they format little.
pub(crate) fn create_pod(name: &str) -> anyhow::Result<Request> {
    static SPEC: LazyLock<String> = LazyLock::new(|| spec().to_string());
    let metadata = json!({"name": name, "labels": {"app": "single"}});
    let pod = format!(r#"{{"apiVersion":"v1","kind":"Pod","metadata":{metadata},"spec":{}}}"#, *SPEC);
    request(Method::POST, PODS, JSON, pod)
}

/// A request that creates a Deployment, whose template has version 1.
pub(crate) fn create_deployment(name: &str, replicas: usize) -> anyhow::Result<Request> {
    let template = json!({"metadata": {"labels": {"app": name, VERSION: "1"}}, "spec": spec()});
    let spec = json!({"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template});
    let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec});
    request(Method::POST, DEPLOYMENTS, JSON, deployment.to_string())
}

/// A request that deletes an object, or all of a path, in the background and without grace period.
pub(crate) fn delete(path: &str) -> anyhow::Result<Request> {
    let options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "gracePeriodSeconds": 0,
        "propagationPolicy": "Background"});
    request(Method::DELETE, path, JSON, options.to_string())
}

/// Deletes all objects of a path. kube-apiserver gives up on thousands after half a minute, so it is asked again.
pub(crate) async fn delete_all(cluster: &Cluster, path: &str) -> anyhow::Result<()> {
    const ATTEMPTS_MAX: usize = 20;
    let attempt = async || send(&mut cluster.target.connect_http1().await?, delete(path)?).await.map(drop);
    for _ in 1..ATTEMPTS_MAX {
        if attempt().await.is_ok() {
            return Ok(());
        }
    }
    attempt().await
}

/// Runs one pod, so that all components have started, and lets the controllers finish their work on the new nodes.
pub(crate) async fn warm_up(cluster: &Cluster, nodes: &Nodes) -> anyhow::Result<()> {
    nodes.set_starting(Starting::AtOnce);
    let mut connection = cluster.target.connect_http1().await?;
    send(&mut connection, create_pod("first")?).await?;
    nodes.wait_for("the first pod to run", |pods| pods.ready == 1).await?;
    send(&mut connection, delete(&format!("{PODS}/first"))?).await?;
    nodes.wait_for("the first pod to end", |pods| pods.existing == 0).await?;
    tokio::time::sleep(SETTLING).await;
    Ok(())
}
