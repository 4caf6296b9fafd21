//! First connections to a Deployment without pods.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::Context;
use api::scale_from_zero::DEMAND_ANNOTATION;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Node, Pod, Service};
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams};
use kube::{Client, ResourceExt};
use serde_json::json;

/// Longest wait for a change. One that takes longer hangs.
const LIMIT: Duration = Duration::from_secs(60);
/// Pause between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const NAME: &str = "on-demand";
const LABEL: &str = "bireme.dev/scale-from-zero";

/// Measures the times from a connection to the Service of a Wasm Deployment without pods until the first byte of the
/// answer.
pub(crate) async fn measure(client: &Client, image: &str, count: usize) -> anyhow::Result<Vec<Duration>> {
    let labels = json!({"app": NAME});
    let container = json!({"name": "main", "image": image, "ports": [{"containerPort": 8080}]});
    let deployment = json!({"metadata": {"name": NAME, "annotations": {LABEL: "1h"}}, "spec": {"replicas": 0,
        "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}}}});
    let service =
        json!({"metadata": {"name": NAME}, "spec": {"selector": labels, "ports": [{"port": 80, "targetPort": 8080}]}});
    let deployments: Api<Deployment> = Api::namespaced(client.clone(), "default");
    let services: Api<Service> = Api::namespaced(client.clone(), "default");
    let pods: Api<Pod> = Api::namespaced(client.clone(), "default");
    let nodes: Api<Node> = Api::all(client.clone());
    let service = services.create(&PostParams::default(), &serde_json::from_value(service)?).await?;
    deployments.create(&PostParams::default(), &serde_json::from_value(deployment)?).await?;
    let address = service.spec.and_then(|spec| spec.cluster_ip).context("the Service has no address")?;
    until("clients start pods", async || Ok(services.get(NAME).await?.labels().contains_key(LABEL))).await?;
    let mut times = Vec::new();
    for _ in 0..count {
        let selector = ListParams::default().labels(&format!("app={NAME}"));
        until("the pods are gone", async || Ok(pods.list(&selector).await?.items.is_empty())).await?;
        // The node needs a moment for its rules.
        tokio::time::sleep(Duration::from_millis(200)).await;
        let address = address.clone();
        times.push(tokio::task::spawn_blocking(move || request(&address)).await??);
        // Until the node has reported that nobody waits any more, the Deployment would be scaled up again.
        let waits =
            |node: &Node| node.annotations().get(DEMAND_ANNOTATION).is_some_and(|text| text.contains("waiting"));
        let is_served = async || Ok(!nodes.list(&ListParams::default()).await?.items.iter().any(waits));
        until("nobody waits", is_served).await?;
        let sleep = Patch::Merge(json!({"spec": {"replicas": 0}}));
        deployments.patch(NAME, &PatchParams::default(), &sleep).await?;
    }
    Ok(times)
}

/// Sends a request, and returns the time until the first byte of the answer.
fn request(address: &str) -> anyhow::Result<Duration> {
    let started = Instant::now();
    let mut stream = TcpStream::connect((address, 80)).context("cannot connect to a Service without pods")?;
    stream.write_all(b"GET / HTTP/1.1\r\nHost: web\r\nConnection: close\r\n\r\n")?;
    stream.read_exact(&mut [0])?;
    Ok(started.elapsed())
}

async fn until(condition: &str, mut holds: impl AsyncFnMut() -> anyhow::Result<bool>) -> anyhow::Result<()> {
    let started = Instant::now();
    while !holds().await? {
        anyhow::ensure!(started.elapsed() < LIMIT, "not within {LIMIT:?}: {condition}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
