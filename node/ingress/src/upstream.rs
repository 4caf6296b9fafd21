//! Connections to endpoints, which are used again.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use api::ingress::annotations::BackendProtocol;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::Sleep;
use tokio_rustls::TlsConnector;

use crate::backend::Backend;
use crate::body::RequestBody;
use crate::credentials::Fingerprint;

/// Idle connections to one endpoint that a worker keeps.
const IDLE_MAX: usize = 256;
/// Time after which an idle connection is closed. Many servers close theirs after five seconds, and a request should not
/// meet a connection that is just being closed.
const IDLE_TIME: Duration = Duration::from_secs(4);
/// Time between two searches for idle connections.
pub(crate) const IDLE_CHECK: Duration = Duration::from_secs(2);
/// Time for which a connection may still be busy after a response, for example with the rest of the request.
const READY_TIME: Duration = Duration::from_secs(5);

/// An endpoint, its protocol, and the TLS settings of its policy. Only requests with the same ones share a connection.
type Target = (SocketAddr, BackendProtocol, Option<Fingerprint>);

fn target(address: SocketAddr, backend: &Backend) -> Target {
    (address, backend.protocol, backend.tls.as_ref().map(|tls| tls.fingerprint))
}

/// A connection without a request.
#[derive(Debug)]
struct Idle {
    connection: http1::SendRequest<RequestBody>,
    timer: Pin<Box<Sleep>>,
    since: Instant,
}

/// The connections of a worker.
#[derive(Debug)]
pub(crate) struct Upstreams {
    idle: Mutex<BTreeMap<Target, Vec<Idle>>>,
    /// One connection an endpoint carries all requests.
    shared: Mutex<BTreeMap<Target, http2::SendRequest<RequestBody>>>,
    tls: Arc<ClientConfig>,
    tls_h2: Arc<ClientConfig>,
}

/// A connection for one request.
#[derive(Debug)]
pub(crate) struct Lease {
    upstreams: Arc<Upstreams>,
    target: Target,
    pub connection: Connection,
    /// For the timeouts of the request. It stays with the connection, because postponing a timer is cheaper than making one.
    pub timer: Pin<Box<Sleep>>,
}

/// The side of a connection that sends requests.
#[derive(Debug)]
pub(crate) enum Connection {
    Http1(http1::SendRequest<RequestBody>),
    Http2(http2::SendRequest<RequestBody>),
}

fn new_timer() -> Pin<Box<Sleep>> {
    Box::pin(tokio::time::sleep(Duration::ZERO))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Upstreams {
    /// Speaks TLS with endpoints by this configuration.
    pub(crate) fn new(tls: &ClientConfig) -> Self {
        let config = |protocol: &[u8]| {
            let mut config = tls.clone();
            config.alpn_protocols = vec![protocol.to_vec()];
            Arc::new(config)
        };
        Self { idle: Mutex::default(), shared: Mutex::default(), tls: config(b"http/1.1"), tls_h2: config(b"h2") }
    }

    /// Closes connections that were idle for long.
    pub(crate) fn close_idle(&self) {
        lock(&self.idle).retain(|_, idle| {
            idle.retain(|idle| !idle.connection.is_closed() && idle.since.elapsed() < IDLE_TIME);
            !idle.is_empty()
        });
        lock(&self.shared).retain(|_, connection| !connection.is_closed());
    }

    /// An open connection to an endpoint, if there is one.
    pub(crate) fn reuse(self: &Arc<Self>, address: SocketAddr, backend: &Backend) -> Option<Lease> {
        let target = target(address, backend);
        let (connection, timer) = match target.1 {
            BackendProtocol::Http | BackendProtocol::Https => {
                let mut idle = lock(&self.idle);
                let connections = idle.get_mut(&target)?;
                let ready = std::iter::from_fn(|| connections.pop()).find(|idle| idle.connection.is_ready())?;
                (Connection::Http1(ready.connection), ready.timer)
            }
            BackendProtocol::H2c | BackendProtocol::H2 => {
                let shared = lock(&self.shared);
                let connection = shared.get(&target).filter(|connection| connection.is_ready())?;
                (Connection::Http2(connection.clone()), new_timer())
            }
        };
        Some(Lease { upstreams: Arc::clone(self), target, connection, timer })
    }

    /// Opens a connection to an endpoint.
    pub(crate) async fn connect(
        self: &Arc<Self>,
        address: SocketAddr,
        backend: &Backend,
        host: &str,
    ) -> io::Result<Lease> {
        let target = target(address, backend);
        let stream = TcpStream::connect(target.0).await?;
        stream.set_nodelay(true)?;
        let is_http2 = matches!(target.1, BackendProtocol::H2c | BackendProtocol::H2);
        let connection = if matches!(target.1, BackendProtocol::Https | BackendProtocol::H2) {
            let config = if is_http2 { &self.tls_h2 } else { &self.tls };
            let name = ServerName::try_from(host.to_owned()).unwrap_or(ServerName::IpAddress(target.0.ip().into()));
            let (config, name) =
                backend.tls.as_ref().map_or((config, name), |tls| (&tls.config, tls.server_name.clone()));
            let stream = TlsConnector::from(Arc::clone(config)).connect(name, stream).await?;
            self.handshake(stream, target, is_http2).await
        } else {
            self.handshake(stream, target, is_http2).await
        };
        let connection = connection.map_err(io::Error::other)?;
        Ok(Lease { upstreams: Arc::clone(self), target, connection, timer: new_timer() })
    }

    async fn handshake<S>(&self, stream: S, target: Target, is_http2: bool) -> Result<Connection, hyper::Error>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let stream = TokioIo::new(stream);
        if !is_http2 {
            // As towards clients, `send` is cheaper than `writev`.
            let (sender, connection) = http1::Builder::new().writev(false).handshake(stream).await?;
            // Its errors reach the request that it carries.
            tokio::spawn(async move { drop(connection.with_upgrades().await) });
            return Ok(Connection::Http1(sender));
        }
        let (sender, connection) = http2::handshake(TokioExecutor::new(), stream).await?;
        tokio::spawn(async move { drop(connection.await) });
        lock(&self.shared).insert(target, sender.clone());
        Ok(Connection::Http2(sender))
    }
}

impl Connection {
    /// Sends a request. An error contains the request if nothing of it was sent.
    pub(crate) async fn send(
        &mut self,
        request: Request<RequestBody>,
    ) -> Result<Response<Incoming>, TrySendError<Request<RequestBody>>> {
        match self {
            Self::Http1(connection) => connection.try_send_request(request).await,
            Self::Http2(connection) => connection.try_send_request(request).await,
        }
    }
}

impl Lease {
    /// Makes the connection available for other requests, after the end of a response.
    pub(crate) fn release(self) {
        let Connection::Http1(mut connection) = self.connection else { return };
        if connection.is_ready() {
            self.upstreams.keep(self.target, connection, self.timer);
        } else if !connection.is_closed() {
            tokio::spawn(async move {
                if tokio::time::timeout(READY_TIME, connection.ready()).await.is_ok_and(|ready| ready.is_ok()) {
                    self.upstreams.keep(self.target, connection, self.timer);
                }
            });
        }
    }
}

impl Upstreams {
    fn keep(&self, target: Target, connection: http1::SendRequest<RequestBody>, timer: Pin<Box<Sleep>>) {
        let mut idle = lock(&self.idle);
        let connections = idle.entry(target).or_default();
        if connections.len() < IDLE_MAX {
            connections.push(Idle { connection, timer, since: Instant::now() });
        }
    }
}
