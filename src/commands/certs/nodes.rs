//! Asks all nodes to renew their credentials, and finds those that have not; see [`agent::renewal`].

use std::time::Duration;

use agent::renewal::{CONFIRMED, REQUESTED, fingerprint};
use anyhow::Context;
use api_client::{empty_request, json_request};
use cli::Client;
use http::Method;
use serde_json::{Value, json};
use tokio::time::Instant;

const NODES: &str = "/api/v1/nodes";
const METADATA_ONLY: &str = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io";
/// Interval at which the nodes are listed.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits until all nodes except the skipped ones have these CAs of users (PEM). Returns the names of those that do not after
/// `timeout`.
pub(super) async fn renew(
    client: &Client,
    user_cas: &str,
    skipped: &[String],
    timeout: Duration,
) -> anyhow::Result<Vec<String>> {
    let (wanted, deadline) = (fingerprint(user_cas), Instant::now() + timeout);
    loop {
        let nodes =
            client.json(empty_request(Method::GET, NODES, METADATA_ONLY)?).await.context("cannot list the nodes")?;
        let patch = json!({"metadata": {"annotations": {REQUESTED: wanted}}});
        for name in names_without(&nodes, REQUESTED, &wanted) {
            let request =
                json_request(Method::PATCH, &format!("{NODES}/{name}"), "application/merge-patch+json", &patch)?;
            match client.json(request).await {
                Err(error) if error.is_not_found() => {}
                result => drop(result.with_context(|| format!("cannot ask node {name} to renew its certificates"))?),
            }
        }

        let mut pending = names_without(&nodes, CONFIRMED, &wanted);
        pending.retain(|name| !skipped.contains(name));
        if pending.is_empty() || Instant::now() >= deadline {
            return Ok(pending);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The names of the nodes in a list whose annotation does not have this value.
fn names_without(nodes: &Value, annotation: &str, value: &str) -> Vec<String> {
    let nodes =
        api::json::items(nodes, "/items").iter().filter(|node| node["metadata"]["annotations"][annotation] != value);
    nodes.map(|node| api::json::text(node, "/metadata/name").to_owned()).collect()
}
