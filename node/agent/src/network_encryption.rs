//! Follows the cluster's setting for the encryption of traffic between nodes, and exchanges the nodes' public keys.
//!
//! The setting is an annotation of the Namespace `kube-system`, so it reaches running nodes and is part of backups. Each node
//! publishes its key in an annotation of its own Node, which no other node may change.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::StreamExt;
use k8s_openapi::api::core::v1::{Namespace, Node};
use kube::{Client, ResourceExt};
use network::contract::WireGuardEndpoint;
use node_client::api_watch::ApiWatch;
use tokio::sync::watch;

use crate::context::Context;
use crate::node_state::NetworkState;

/// The Namespace with the cluster's setting.
pub const NAMESPACE: &str = "kube-system";
/// Its annotation.
pub const SETTING: &str = "bireme.dev/network-encryption";
/// Annotation of a Node with its public key in base64 and its port, as `KEY:PORT`.
const ENDPOINT: &str = "bireme.dev/wireguard-endpoint";

/// Wait before a failed setup is tried again.
const RETRY: Duration = Duration::from_secs(5);
/// Interval at which the interface is created again if somebody has deleted it.
const REPAIR_INTERVAL: Duration = Duration::from_mins(1);

/// The node's own endpoint, which is absent without encryption. The outer `None` means that the setting is not known yet.
pub(crate) type OwnEndpoint = Option<Option<WireGuardEndpoint>>;

/// Applies the setting until the task is aborted. With `is_always_required`, the node encrypts whatever the cluster says.
pub(crate) async fn follow(
    context: Arc<Context>,
    client: Client,
    is_always_required: bool,
    own: watch::Sender<OwnEndpoint>,
) {
    let mut changes = ApiWatch::<Namespace>::all(&client).named(NAMESPACE).start(&context.seam);
    let (mut applied, mut wait) = (None, Duration::ZERO);
    loop {
        let required = tokio::select! {
            batch = changes.next() => {
                let Some(batch) = batch else { return };
                let mut namespaces = batch.iter().filter_map(|change| change.object.as_deref());
                let required = is_always_required || namespaces.next_back().map_or(applied == Some(true), is_required);
                if applied == Some(required) {
                    continue;
                }
                required
            }
            () = context.seam.sleep(wait), if !wait.is_zero() => applied == Some(true),
        };

        let result = context.network.set_encryption(required).await;
        let state = match &result {
            Ok(_) => NetworkState::Ready,
            Err(error) => NetworkState::Failed(error.to_string()),
        };
        context.node_state.send_if_modified(|node| {
            let has_changed = node.network != state;
            if let (true, Err(error)) = (has_changed, &result) {
                tracing::error!(%error, "the node is not ready");
            }
            node.network = state;
            has_changed
        });

        applied = Some(required);
        wait = match &result {
            Err(_) => RETRY,
            Ok(Some(_)) => REPAIR_INTERVAL,
            Ok(None) => Duration::ZERO,
        };
        own.send_replace(Some(result.unwrap_or_default()));
    }
}

/// Reads the setting. An invalid value turns encryption on, so that a typing error does not expose traffic.
fn is_required(namespace: &Namespace) -> bool {
    match namespace.annotations().get(SETTING).map(String::as_str) {
        None | Some("none") => false,
        Some("wireguard") => true,
        Some(value) => {
            tracing::warn!(value, "{SETTING} must be wireguard or none; using wireguard");
            true
        }
    }
}

/// Returns the endpoint that a node has published.
pub(crate) fn published_endpoint(node: &Node) -> Option<WireGuardEndpoint> {
    let (key, port) = node.annotations().get(ENDPOINT)?.split_once(':')?;
    Some(WireGuardEndpoint { public_key: STANDARD.decode(key).ok()?.try_into().ok()?, port: port.parse().ok()? })
}

/// Returns the name and the value of the annotation that publishes an endpoint.
pub(crate) fn annotation(endpoint: Option<WireGuardEndpoint>) -> (&'static str, Option<String>) {
    (ENDPOINT, endpoint.map(format_endpoint))
}

fn format_endpoint(WireGuardEndpoint { public_key, port }: WireGuardEndpoint) -> String {
    format!("{}:{port}", STANDARD.encode(public_key))
}

#[cfg(test)]
mod tests {
    use serde::de::DeserializeOwned;
    use serde_json::json;

    use super::*;

    fn annotated<T: DeserializeOwned>(key: &str, value: &str) -> T {
        serde_json::from_value(json!({"metadata": {"annotations": {key: value}}})).unwrap()
    }

    #[test]
    fn only_a_missing_setting_and_none_allow_clear_text() {
        assert!(!is_required(&Namespace::default()));
        let required = ["none", "wireguard", "None", ""].map(|value| is_required(&annotated(SETTING, value)));
        assert_eq!(required, [false, true, true, true]);
    }

    #[test]
    fn a_malformed_endpoint_counts_as_none() {
        let endpoint = WireGuardEndpoint { public_key: [7; 32], port: 51871 };
        assert_eq!(published_endpoint(&annotated(ENDPOINT, &format_endpoint(endpoint))), Some(endpoint));
        for text in ["", "AAAA:51871", &format!("{}0", format_endpoint(endpoint))] {
            assert_eq!(published_endpoint(&annotated(ENDPOINT, text)), None, "{text}");
        }
    }
}
