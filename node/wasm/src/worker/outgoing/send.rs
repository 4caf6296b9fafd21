//! Sending an outgoing request over a connection of its own.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use http::uri::{PathAndQuery, Scheme, Uri};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{Sleep, sleep, timeout};
use tokio_rustls::TlsConnector;
use wasmtime_wasi_http::{Error, RequestOptions, WasiBody};

use super::RemoteNetwork;
use super::service_names::ServiceNames;

/// Default connect timeout: longer than any working network takes.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Default timeout for the response's head, and between parts of its body.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Destination of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Target {
    /// Hostname or address; IPv6 addresses in brackets.
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) tls: bool,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

impl Target {
    pub(super) fn of(uri: &Uri) -> Result<Self, Error> {
        let authority =
            uri.authority().filter(|authority| !authority.host().is_empty()).ok_or(Error::HttpRequestUriInvalid)?;
        let tls = uri.scheme() == Some(&Scheme::HTTPS);
        let port = authority.port_u16().unwrap_or(if tls { 443 } else { 80 });
        Ok(Self { host: authority.host().to_owned(), port, tls })
    }

    fn server_name(&self) -> Result<ServerName<'static>, Error> {
        let host = self.host.trim_start_matches('[').trim_end_matches(']');
        ServerName::try_from(host.to_owned()).map_err(|_| Error::HttpRequestUriInvalid)
    }
}

/// Creates a TLS client that trusts the certificate authorities of the worker's file system. Blocks.
pub(super) fn connector() -> Result<TlsConnector, Error> {
    let certificates = rustls_native_certs::load_native_certs();
    for error in &certificates.errors {
        tracing::warn!(%error, "cannot load a certificate authority");
    }
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates.certs);
    let provider = Arc::new(crypto::provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|_| Error::ConfigurationError)?;
    Ok(TlsConnector::from(Arc::new(config.with_root_certificates(roots).with_no_client_auth())))
}

/// Plain or TLS connection.
trait HttpStream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> HttpStream for T {}

/// Connects, sends the request and returns the response with its head. The second value drives the connection until the
/// response's body is complete.
pub(super) async fn send(
    mut request: http::Request<WasiBody>,
    target: &Target,
    network: Network<'_>,
    tls: Option<&TlsConnector>,
    options: RequestOptions,
) -> Result<(http::Response<WasiBody>, impl Future<Output = Result<(), Error>> + Send + 'static), Error> {
    let connecting = timeout(options.connect_timeout.unwrap_or(CONNECT_TIMEOUT), connect(target, network, tls));
    let stream = connecting.await.map_err(|_| Error::ConnectionTimeout)??;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // Scheme and host in the request line are only for proxies.
    let path = request.uri().path_and_query().cloned().unwrap_or_else(|| PathAndQuery::from_static("/"));
    *request.uri_mut() = Uri::from(path);
    let mut connection = Box::pin(connection);
    let exchange = async {
        let response = sender.send_request(request);
        tokio::pin!(response);
        tokio::select! {
            biased;
            response = &mut response => response.map_err(Error::from),
            closed = &mut connection => match closed {
                // The connection may have closed right after the response.
                Ok(()) => response.await.map_err(Error::from),
                Err(error) => Err(error.into()),
            },
        }
    };
    let response_head = timeout(options.first_byte_timeout.unwrap_or(RESPONSE_TIMEOUT), exchange);
    let response = response_head.await.map_err(|_| Error::ConnectionReadTimeout)??;
    let body_timeout = options.between_bytes_timeout.unwrap_or(RESPONSE_TIMEOUT);
    let response = response.map(|body| TimeoutBody::new(body, body_timeout).boxed_unsync());
    Ok((response, async move { connection.await.map_err(Error::from) }))
}

/// The way to other hosts.
#[derive(Clone, Copy)]
pub(super) struct Network<'a> {
    /// Set if the process stands in no network, as a shared worker.
    pub(super) remote: Option<&'a dyn RemoteNetwork>,
    pub(super) services: Option<&'a ServiceNames>,
}

impl Network<'_> {
    pub(super) async fn connect(&self, target: &Target) -> io::Result<TcpStream> {
        let endpoints = match self.services {
            Some(services) => services.endpoints(&target.host, target.port).await,
            None => Vec::new(),
        };
        let mut refused = None;
        for endpoint in endpoints {
            match self.connect_to(&endpoint.ip().to_string(), endpoint.port()).await {
                Err(error) => refused = Some(error),
                connected => return connected,
            }
        }
        match refused {
            Some(error) => Err(error),
            None => self.connect_to(&target.host, target.port).await,
        }
    }

    async fn connect_to(&self, host: &str, port: u16) -> io::Result<TcpStream> {
        match self.remote {
            Some(network) => network.connect(host, port).await,
            None => TcpStream::connect((host.trim_start_matches('[').trim_end_matches(']'), port)).await,
        }
    }
}

async fn connect(
    target: &Target,
    network: Network<'_>,
    tls: Option<&TlsConnector>,
) -> Result<Box<dyn HttpStream>, Error> {
    let stream = network.connect(target).await.map_err(Error::Connect)?;
    stream.set_nodelay(true).map_err(Error::Connect)?;
    match tls {
        None => Ok(Box::new(stream)),
        Some(tls) => Ok(Box::new(tls.connect(target.server_name()?, stream).await.map_err(Error::Tls)?)),
    }
}

/// Response body that fails if no data arrives in time.
struct TimeoutBody {
    body: Incoming,
    timeout: Duration,
    deadline: Pin<Box<Sleep>>,
}

impl TimeoutBody {
    fn new(body: Incoming, timeout: Duration) -> Self {
        Self { body, timeout, deadline: Box::pin(sleep(timeout)) }
    }
}

impl Body for TimeoutBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            self.deadline = Box::pin(sleep(self.timeout));
            return Poll::Ready(frame.map(|frame| frame.map_err(Error::from)));
        }
        self.deadline.as_mut().poll(cx).map(|()| Some(Err(Error::ConnectionReadTimeout)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
