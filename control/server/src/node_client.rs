//! An HTTPS client for node endpoints. Nodes are verified by name; the server presents its own certificate.

use std::fmt::Display;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use api::status::Status;
use api::view::View;
use axum::body::Body;
use http::header::{CONNECTION, HOST, UPGRADE};
use http::request::Builder;
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use seam::Seam;
use seam::socket::Stream;

use crate::core::decode_record;
use crate::{errors, http_client};

/// Longest wait for a connection, and for response headers.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest error text of a node that is passed on, in bytes.
const ERROR_TEXT_MAX: usize = 4096;

/// The target of a proxy request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ProxyTarget {
    /// A node's endpoint, or another port of the node.
    Node {
        /// Name.
        name: String,
        /// Port, and whether it uses TLS.
        port: Option<(u16, bool)>,
    },
    /// A port of a pod.
    Pod {
        /// Name of its node.
        node: String,
        /// Namespace.
        namespace: String,
        /// Name.
        name: String,
        /// Port.
        port: u16,
        /// Whether to use TLS; the certificate is not verified.
        tls: bool,
    },
}

impl ProxyTarget {
    /// The `Host` header for the target.
    pub(crate) fn host(&self) -> String {
        match self {
            Self::Node { name, port: None } => name.clone(),
            Self::Node { name, port: Some((port, _)) } | Self::Pod { name, port, .. } => format!("{name}:{port}"),
        }
    }
}

/// Connects to node endpoints with the server's certificate.
#[derive(Clone)]
pub(crate) struct NodeClient {
    /// Returns the current TLS settings.
    pub(crate) tls: Arc<dyn Fn() -> Arc<rustls::ClientConfig> + Send + Sync>,
    /// The address of a node whose endpoint is on this machine's loopback interface.
    pub(crate) forwarded_node: Option<IpAddr>,
    pub(crate) seam: Seam,
}

impl std::fmt::Debug for NodeClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeClient").finish_non_exhaustive()
    }
}

impl NodeClient {
    /// Connects to a node's endpoint. Also returns its address.
    ///
    /// # Errors
    /// 503 if the node is unknown or unreachable.
    async fn dial(&self, view: &View, node: &str) -> Result<(Stream, String), Status> {
        let mut address = endpoint(view, node)?;
        if let Some(socket) =
            address.parse::<SocketAddr>().ok().filter(|socket| Some(socket.ip()) == self.forwarded_node)
        {
            address = SocketAddr::from((Ipv4Addr::LOCALHOST, socket.port())).to_string();
        }
        let connect = async {
            let stream = http_client::dial(&address).await?;
            http_client::start_tls(stream, &(self.tls)(), node).await
        };
        let stream = self.seam.timeout(CONNECT_TIMEOUT, connect).await;
        let stream = stream.map_err(|elapsed| unreachable(node, &address, &elapsed))?;
        Ok((stream.map_err(|error| unreachable(node, &address, &error))?, address))
    }

    /// Sends a GET request to a node. Returns the response whatever its status code.
    ///
    /// # Errors
    /// 503 if the node is unknown, unreachable or too slow.
    pub(crate) async fn get(&self, view: &View, node: &str, path: &str) -> Result<Response<Incoming>, Status> {
        // Boxed: few requests reach a node, and the futures of all would grow.
        Box::pin(self.send(view, node, Request::get(path))).await
    }

    /// Connects to a port of a pod or node, or to a node's endpoint.
    ///
    /// # Errors
    /// 503 if the connection fails.
    pub(crate) async fn connect(&self, view: &View, target: &ProxyTarget) -> Result<Stream, Status> {
        let (node, path) = match target {
            ProxyTarget::Node { name, port: None } => return Ok(self.dial(view, name).await?.0),
            ProxyTarget::Node { name, port: Some((port, _)) }
                if endpoint(view, name)?.ends_with(&format!(":{port}")) =>
            {
                return Ok(self.dial(view, name).await?.0);
            }
            ProxyTarget::Node { name, port: Some((port, tls)) } => (name, format!("/dial/{port}?tls={tls}")),
            ProxyTarget::Pod { node, namespace, name, port, tls } => {
                (node, format!("/dial/{namespace}/{name}/{port}?tls={tls}"))
            }
        };

        let request = Request::get(path).header(CONNECTION, "Upgrade").header(UPGRADE, "tcp");
        let response = self.send(view, node, request).await?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(errors::unreachable_service(&error_text(response).await));
        }
        let upgraded = hyper::upgrade::on(response).await.map_err(|error| errors::unreachable_service(&error))?;
        Ok(Box::new(TokioIo::new(upgraded)))
    }

    async fn send(&self, view: &View, node: &str, request: Builder) -> Result<Response<Incoming>, Status> {
        let request = request.header(HOST, "node").body(Body::empty());
        let request = request.map_err(|_| Status::bad_request("cannot forward a parameter of the request"))?;

        let (stream, address) = self.dial(view, node).await?;
        let response = http_client::send(&self.seam, "node connection", stream, request);
        let response = self.seam.timeout(CONNECT_TIMEOUT, response).await;
        let response = response.map_err(|elapsed| unreachable(node, &address, &elapsed))?;
        response.map_err(|error| unreachable(node, &address, &error))
    }
}

/// The error text in a node's response, or its status code if there is none.
pub(crate) async fn error_text(response: Response<Incoming>) -> String {
    let code = response.status().to_string();
    let text = http_client::read_body(response.into_body(), ERROR_TEXT_MAX).await;
    let text = text.map(|text| String::from_utf8_lossy(&text).into_owned()).unwrap_or_default();
    if text.is_empty() { code } else { text }
}

fn unreachable(node: &str, address: &str, why: &dyn Display) -> Status {
    Status::unavailable(format!("cannot reach node \"{node}\" at {address}: {why}"), 1)
}

/// `ADDRESS:PORT` of a node's endpoint.
fn endpoint(view: &View, node: &str) -> Result<String, Status> {
    let unavailable = |why: &str| Status::unavailable(format!("cannot reach node \"{node}\": {why}"), 1);
    let record = view.find("", "nodes", "", node).ok_or_else(|| unavailable("the node does not exist"))?;
    let object = decode_record(record)?;
    let addresses = object["status"]["addresses"].as_array().into_iter().flatten();
    let address = addresses
        .filter(|address| address["type"] == "InternalIP")
        .find_map(|address| address["address"].as_str())
        .ok_or_else(|| unavailable("its status has no InternalIP"))?;
    let port = object["status"]["daemonEndpoints"]["kubeletEndpoint"]["Port"].as_u64();
    let port = port.and_then(|port| u16::try_from(port).ok());
    let port = port.filter(|port| *port != 0).ok_or_else(|| unavailable("its status has no kubelet endpoint"))?;
    Ok(http_client::join_host_port(address, port))
}
