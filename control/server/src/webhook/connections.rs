//! Connections to one webhook server. Each carries one request at a time and is kept for the next one.

use std::sync::Arc;
use std::time::Duration;

use api::status::Status;
use api::view::View;
use axum::body::Body;
use bytes::Bytes;
use http::{Request, Response};
use parking_lot::Mutex;
use seam::Moment;
use seam::socket::Stream;
use tokio::sync::{AcquireError, Semaphore};

use super::client_config::{ClientConfig, Server};
use crate::http_client::{self, HttpError, Sender};
use crate::node_client::{NodeClient, ProxyTarget};
use crate::remote_tls::{self, TlsConfigError};

/// Connections to one server, used or idle. Further calls wait.
const CONNECTIONS_MAX: usize = 128;
/// Idle connections to one server; more are closed after their call.
const IDLE_MAX: usize = 8;
/// Longest time that an idle connection is used again, in case its server forgets it.
const IDLE_TIME: Duration = Duration::from_secs(60);
/// Longest response, in bytes: several times the longest object.
const RESPONSE_MAX: usize = 32 << 20;

/// A failure to exchange a request and a response with a webhook.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectionError {
    /// The `caBundle` cannot be used.
    #[error(transparent)]
    TlsConfig(#[from] TlsConfigError),
    /// The Service has no ready pod, or the pod cannot be reached.
    #[error(transparent)]
    Service(#[from] Box<Status>),
    /// The server closes the connection before it responds; the message is that of Kubernetes.
    #[error("EOF")]
    Closed(#[source] hyper::Error),
    /// TCP, TLS or HTTP fails in another way.
    #[error(transparent)]
    Http(#[from] HttpError),
    /// The pool gives out no more connections.
    #[error(transparent)]
    PoolClosed(#[from] AcquireError),
}

impl From<hyper::Error> for ConnectionError {
    fn from(error: hyper::Error) -> Self {
        if error.is_incomplete_message() || error.is_canceled() {
            Self::Closed(error)
        } else {
            Self::Http(error.into())
        }
    }
}

/// The connections to one server.
#[derive(Debug)]
pub(super) struct Connections {
    permits: Semaphore,
    idle: Mutex<Vec<Idle>>,
    tls: Mutex<Option<Arc<rustls::ClientConfig>>>,
}

/// An idle connection, and the end of its last call.
#[derive(Debug)]
struct Idle {
    sender: Sender,
    since: Moment,
}

impl Default for Connections {
    fn default() -> Self {
        Self { permits: Semaphore::new(CONNECTIONS_MAX), idle: Mutex::default(), tls: Mutex::default() }
    }
}

impl Connections {
    /// Sends a request and reads the response. `build` is called again if an idle connection has just been closed.
    pub(super) async fn send(
        &self,
        node_client: &NodeClient,
        view: &View,
        config: &ClientConfig,
        build: impl Fn() -> http::Result<Request<Body>>,
    ) -> Result<Response<Bytes>, ConnectionError> {
        let _permit = self.permits.acquire().await?;
        let now = node_client.seam.moment();
        while let Some(mut sender) = self.take_idle(now) {
            // A server may close a connection at any time, so a failure means nothing before a response has begun.
            if let Ok(response) = sender.send_request(build().map_err(HttpError::from)?).await {
                return self.read(sender, response, node_client).await;
            }
        }

        let mut sender = self.connect(node_client, view, config).await?;
        let response = sender.send_request(build().map_err(HttpError::from)?).await?;
        self.read(sender, response, node_client).await
    }

    fn take_idle(&self, now: Moment) -> Option<Sender> {
        let mut idle = self.idle.lock();
        idle.retain(|connection| !connection.sender.is_closed() && now.since(connection.since) < IDLE_TIME);
        idle.pop().map(|connection| connection.sender)
    }

    /// Reads a response, and keeps the connection.
    async fn read(
        &self,
        sender: Sender,
        response: Response<hyper::body::Incoming>,
        node_client: &NodeClient,
    ) -> Result<Response<Bytes>, ConnectionError> {
        let (parts, body) = response.into_parts();
        let body = http_client::read_body(body, RESPONSE_MAX).await?;

        let mut idle = self.idle.lock();
        if idle.len() < IDLE_MAX {
            idle.push(Idle { sender, since: node_client.seam.moment() });
        }
        Ok(Response::from_parts(parts, body))
    }

    async fn connect(
        &self,
        node_client: &NodeClient,
        view: &View,
        config: &ClientConfig,
    ) -> Result<Sender, ConnectionError> {
        let stream = open(node_client, view, &config.server).await?;
        let tls = self.tls_config(config)?;
        let stream = http_client::start_tls(stream, &tls, &config.name()).await?;
        Ok(http_client::handshake(&node_client.seam, "webhook connection", stream).await?)
    }

    /// TLS settings, which are made once: reading many certificates takes a while.
    fn tls_config(&self, config: &ClientConfig) -> Result<Arc<rustls::ClientConfig>, TlsConfigError> {
        let mut tls = self.tls.lock();
        if let Some(config) = &*tls {
            return Ok(Arc::clone(config));
        }
        let new = Arc::new(remote_tls::config_of_bundle(&config.ca_bundle, None)?);
        *tls = Some(Arc::clone(&new));
        Ok(new)
    }
}

/// Opens a connection to the server, without TLS.
async fn open(node_client: &NodeClient, view: &View, server: &Server) -> Result<Stream, ConnectionError> {
    match server {
        Server::Url { host, port, .. } => Ok(http_client::dial(&http_client::join_host_port(host, *port)).await?),
        Server::Service { namespace, name, port } => {
            let target = ProxyTarget::of_service_port(view, namespace, name, *port, &node_client.seam);
            Ok(node_client.connect(view, &target.map_err(Box::new)?).await.map_err(Box::new)?)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_server_that_closes_without_a_response_is_reported_as_by_kubernetes() {
        let seam = seam::Seam::real();
        let stream = http_client::tests::mock_server(&seam, "");
        let mut sender = http_client::handshake(&seam, "test", stream).await.unwrap();
        let error = ConnectionError::from(sender.send_request(Request::new(Body::empty())).await.unwrap_err());
        assert!(matches!(error, ConnectionError::Closed(_)), "{error:?}");
        assert_eq!(error.to_string(), "EOF");
    }
}
