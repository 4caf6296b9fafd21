//! Connections to a server, and requests.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use bytes::Bytes;
use http_body_util::Full;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use kube::Config;
use kube::client::ConfigExt;
use kube::config::{KubeConfigOptions, Kubeconfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// A request of the benchmark.
pub(crate) type Request = http::Request<Full<Bytes>>;
/// An HTTP/1.1 connection, for one request at a time.
pub(crate) type Http1Connection = http1::SendRequest<Full<Bytes>>;
/// An HTTP/2 connection. Go programs use one for all their watches.
pub(crate) type Http2Connection = http2::SendRequest<Full<Bytes>>;

/// Flow-control windows of HTTP/2 connections and streams, in bytes: large enough never to limit a measurement.
const CONNECTION_WINDOW: u32 = 16 << 20;
const STREAM_WINDOW: u32 = 1 << 20;

/// Address of a server, and the client's TLS configuration.
#[derive(Clone)]
pub(crate) struct Target {
    address: SocketAddr,
    /// `None` for plain HTTP.
    tls: Option<Arc<rustls::ClientConfig>>,
}

/// A TCP or TLS stream.
trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

impl Target {
    /// Reads the server and the user of a kubeconfig.
    pub(crate) async fn from_kubeconfig(kubeconfig: &Path) -> anyhow::Result<Self> {
        let (kubeconfig, options) = (Kubeconfig::read_from(kubeconfig)?, KubeConfigOptions::default());
        let config = Config::from_custom_kubeconfig(kubeconfig, &options).await?;
        let authority = config.cluster_url.authority().context("the kubeconfig names no server")?;
        let address =
            authority.as_str().parse().with_context(|| format!("{authority} is not an address with a port"))?;
        Ok(Self { address, tls: Some(Arc::new(config.rustls_client_config()?)) })
    }

    /// Returns a server without TLS.
    pub(crate) fn plain(address: SocketAddr) -> Self {
        Self { address, tls: None }
    }

    /// Opens a connection for one request at a time.
    pub(crate) async fn connect_http1(&self) -> anyhow::Result<Http1Connection> {
        let stream = self.connect(b"http/1.1").await?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(drive_connection(connection));
        Ok(sender)
    }

    /// Opens a connection for many requests at once.
    pub(crate) async fn connect_http2(&self) -> anyhow::Result<Http2Connection> {
        let stream = self.connect(b"h2").await?;
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder.initial_connection_window_size(CONNECTION_WINDOW).initial_stream_window_size(STREAM_WINDOW);
        let (sender, connection) = builder.handshake(TokioIo::new(stream)).await?;
        tokio::spawn(drive_connection(connection));
        Ok(sender)
    }

    async fn connect(&self, protocol: &[u8]) -> anyhow::Result<Box<dyn Stream>> {
        let stream = TcpStream::connect(self.address).await.context("cannot connect to the server")?;
        stream.set_nodelay(true)?;
        let Some(tls) = &self.tls else { return Ok(Box::new(stream)) };
        let mut tls = (**tls).clone();
        tls.alpn_protocols = vec![protocol.to_vec()];
        let name = rustls::pki_types::ServerName::from(self.address.ip());
        Ok(Box::new(TlsConnector::from(Arc::new(tls)).connect(name, stream).await?))
    }
}

/// Drives a connection until it ends. Its errors also reach the waiting requests.
async fn drive_connection(connection: impl Future<Output = hyper::Result<()>>) {
    if let Err(error) = connection.await {
        eprintln!("a connection ended: {error}");
    }
}

/// Builds a request with a body.
pub(crate) fn request(method: http::Method, path: &str, media: &str, body: String) -> anyhow::Result<Request> {
    let request = http::Request::builder().method(method).uri(format!("https://bench{path}"));
    Ok(request.header("host", "bench").header("content-type", media).body(Full::from(body))?)
}
