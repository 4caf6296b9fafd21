//! A client for webhooks: HTTPS servers that an object of the cluster names by URL or by Service.
//!
//! A Service is reached through the node of one of its ready pods, like a proxied request. Connections are kept for the
//! next call, and their number is limited for each server, so that one that hangs delays no other.

mod client_config;
mod connections;
mod response;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use api::view::View;
use axum::body::Body;
use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE, HOST, USER_AGENT};
use http::{Method, Request};
use parking_lot::Mutex;
use serde_json::Value;

use crate::node_client::NodeClient;
use client_config::ClientConfig;
use connections::{ConnectionError, Connections};

/// Servers whose connections are kept. Beyond, connections of servers without a call in progress are closed.
const SERVERS_MAX: usize = 64;
/// The name that webhooks know their caller by.
const AGENT: &str = "kube-apiserver-admission";

/// A failed call. The messages are those of Kubernetes, and include their causes.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    /// The `clientConfig` names no server.
    #[error("webhook configuration must have either service or URL")]
    NoServer,
    /// The URL in the `clientConfig` is invalid.
    #[error("Unparsable URL: {0}")]
    InvalidUrl(#[from] http::uri::InvalidUri),
    /// The server cannot be reached, or the connection breaks.
    #[error("Post \"{url}\": {source}")]
    Connection { url: String, source: ConnectionError },
    /// The server does not respond in time.
    #[error("Post \"{url}\": context deadline exceeded")]
    Timeout { url: String },
    /// The server responds with an error code or a failed `Status`.
    #[error("{0}")]
    ErrorResponse(String),
    /// The response has no body.
    #[error("0-length response with status code: {code} and content type: {content_type}")]
    EmptyResponse { code: u16, content_type: String },
    /// The response is not JSON.
    #[error("couldn't get version/kind; json parse error: {detail}")]
    InvalidJson { detail: String, source: serde_json::Error },
}

/// Calls webhooks.
#[derive(Debug)]
pub(crate) struct WebhookClient {
    node_client: NodeClient,
    servers: Mutex<HashMap<ClientConfig, Arc<Connections>>>,
}

impl WebhookClient {
    /// A client that reaches pods through this one.
    pub(crate) fn new(node_client: NodeClient) -> Self {
        Self { node_client, servers: Mutex::default() }
    }

    /// Posts a JSON body to the webhook of a `clientConfig` (`url` or `service`, and `caBundle`), and returns its JSON
    /// response.
    ///
    /// # Errors
    /// If the webhook is not reached, does not respond within `timeout`, or responds with an error or without JSON.
    pub(crate) async fn post(
        &self,
        view: &View,
        client_config: &Value,
        timeout: Duration,
        body: &Value,
    ) -> Result<Value, CallError> {
        // Boxed: few writes call a webhook, and the futures of all would grow.
        Box::pin(self.send(view, client_config, timeout, body)).await
    }

    async fn send(
        &self,
        view: &View,
        client_config: &Value,
        timeout: Duration,
        body: &Value,
    ) -> Result<Value, CallError> {
        let path = client_config::path(client_config)?;
        let config = ClientConfig::of(client_config)?;
        let seconds = timeout.as_secs() + u64::from(timeout.subsec_nanos() > 0);
        let path = format!("{path}?timeout={seconds}s");
        let url = format!("https://{}{path}", config.host());
        let request = || {
            Request::builder()
                .method(Method::POST)
                .uri(&path)
                .header(HOST, config.host())
                .header(USER_AGENT, AGENT)
                .header(ACCEPT, "application/json, */*")
                .header(CONTENT_TYPE, "application/json")
        };
        let body = Bytes::from(body.to_string());
        let build = || request().body(Body::from(body.clone()));

        let connections = self.connections(&config);
        let exchange = Box::pin(connections.send(&self.node_client, view, &config, build));
        match self.node_client.seam.timeout(timeout, exchange).await {
            Ok(Ok(response)) => response::parse(&response),
            Ok(Err(source)) => Err(CallError::Connection { url, source }),
            Err(_) => Err(CallError::Timeout { url }),
        }
    }

    /// The connections to a server.
    fn connections(&self, config: &ClientConfig) -> Arc<Connections> {
        let mut servers = self.servers.lock();
        if let Some(connections) = servers.get(config) {
            return Arc::clone(connections);
        }
        if servers.len() >= SERVERS_MAX {
            servers.retain(|_, connections| Arc::strong_count(connections) > 1);
        }
        let connections = Arc::new(Connections::default());
        servers.insert(config.clone(), Arc::clone(&connections));
        connections
    }
}

#[cfg(test)]
mod tests {
    use seam::Seam;
    use serde_json::json;

    use super::*;
    use crate::http_client::HttpError;
    use crate::http_client::tests::refusing_address;
    use crate::remote_tls::{self, Trust};

    #[tokio::test]
    async fn a_bad_configuration_is_told_from_an_unreachable_server() {
        let tls = Arc::new(remote_tls::client_config(Trust::Anyone, None).unwrap());
        let client = WebhookClient::new(NodeClient {
            tls: Arc::new(move || Arc::clone(&tls)),
            forwarded_node: None,
            seam: Seam::real(),
        });
        let post = async |config: Value| {
            client.post(&View::new(), &config, Duration::from_secs(60), &json!({})).await.unwrap_err()
        };
        assert!(matches!(post(json!({})).await, CallError::NoServer));
        assert!(matches!(post(json!({"url": "not a URL"})).await, CallError::InvalidUrl(_)));

        let missing = post(json!({"service": {"namespace": "default", "name": "hook"}})).await;
        assert!(matches!(missing, CallError::Connection { source: ConnectionError::Service(_), .. }), "{missing}");

        let (_socket, address) = refusing_address();
        let refused = post(json!({"url": format!("https://{address}")})).await;
        let message =
            format!("Post \"https://{address}/?timeout=60s\": dial tcp {address}: connect: connection refused");
        assert_eq!(refused.to_string(), message);
        assert!(matches!(refused, CallError::Connection { source: ConnectionError::Http(HttpError::Dial { .. }), .. }));
    }
}
