//! Connections to endpoints, which are used again.
//!
//! A connection carries one request at a time, with HTTP/2 too, as in nginx. Streams of one connection share the
//! endpoint's flow-control window and its limit of streams, so one stalled request could hold up those of other clients.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use api::ingress::annotations::BackendProtocol;
use http::{Request, Response, StatusCode};
use http_util::connection::Stream;
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper::rt::Executor;
use hyper_util::rt::TokioIo;
use parking_lot::{Mutex, MutexGuard};
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::task::AbortHandle;
use tokio::time::Sleep;
use tokio_rustls::TlsConnector;

use crate::backend::Backend;
use crate::body::{Progress, RequestBody};
use crate::channel::Channels;
use crate::credentials::Fingerprint;
use crate::filter::FilterConnections;

/// Idle connections to one endpoint that a worker keeps.
const IDLE_MAX: usize = 256;
/// Time after which an idle connection is closed. Many servers close theirs after five seconds, and a request should not
/// meet a connection that is just being closed.
const IDLE_TIME: Duration = Duration::from_secs(4);
/// Time between two searches for idle connections.
pub(crate) const IDLE_CHECK: Duration = Duration::from_secs(2);
/// Time for which a connection may still be busy after a response, for example with the rest of the request.
const READY_TIME: Duration = Duration::from_secs(5);
/// Bytes of a response that are read ahead of the client. It is also the maximum size of a response's head.
const BUFFER_MAX: u32 = 128 << 10;
/// The window of an HTTP/2 connection. That of its only stream is the real limit, but h2 derives from this one how many
/// small frames may wait for a slow client before it closes the connection.
const CONNECTION_WINDOW: u32 = 1 << 30;

/// An endpoint, its protocol, and the TLS settings of its policy. Only requests with the same ones share a connection.
type Target = (SocketAddr, BackendProtocol, Option<Fingerprint>);

fn target(address: SocketAddr, backend: &Backend) -> Target {
    (address, backend.protocol, backend.tls.as_ref().map(|tls| tls.fingerprint))
}

/// A connection without a request.
#[derive(Debug)]
struct Idle {
    connection: Connection,
    timer: Pin<Box<Sleep>>,
    since: Instant,
}

/// The connections of a worker.
#[derive(Debug)]
pub(crate) struct Upstreams {
    idle: Mutex<BTreeMap<Target, Vec<Idle>>>,
    tls: Arc<ClientConfig>,
    tls_h2: Arc<ClientConfig>,
    pub filters: FilterConnections,
    pub channels: Channels,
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

/// A connection, which is closed when this is dropped.
#[derive(Debug)]
pub(crate) struct Connection {
    sender: Sender,
    /// The task that has the socket. By itself it would wait forever for an endpoint that does not read.
    task: Option<AbortHandle>,
    /// Alive while the body of the latest HTTP/2 request is being sent.
    upload: Weak<Progress>,
    pub local_port: Option<u16>,
}

/// The side of a connection that sends requests.
#[derive(Debug)]
enum Sender {
    Http1(http1::SendRequest<RequestBody>),
    Http2(http2::SendRequest<RequestBody>),
}

/// Runs the tasks of an HTTP/2 connection and remembers the first one, which has the socket.
#[derive(Clone, Debug, Default)]
struct ConnectionExecutor(Arc<OnceLock<AbortHandle>>);

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for ConnectionExecutor {
    fn execute(&self, future: F) {
        let task = tokio::spawn(future);
        self.0.get_or_init(|| task.abort_handle());
    }
}

fn new_timer() -> Pin<Box<Sleep>> {
    Box::pin(tokio::time::sleep(Duration::ZERO))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

impl Upstreams {
    /// Speaks TLS with endpoints by this configuration.
    pub(crate) fn new(tls: &ClientConfig, filters: FilterConnections) -> Self {
        let config = |protocol: &[u8]| {
            let mut config = tls.clone();
            config.alpn_protocols = vec![protocol.to_vec()];
            Arc::new(config)
        };
        Self {
            idle: Mutex::default(),
            tls: config(b"http/1.1"),
            tls_h2: config(b"h2"),
            filters,
            channels: Channels::default(),
        }
    }

    /// Closes connections that were idle for long.
    pub(crate) fn close_idle(&self) {
        self.filters.close_idle();
        self.channels.remove_vacant();
        lock(&self.idle).retain(|_, idle| {
            idle.retain(|idle| idle.connection.is_ready() && idle.since.elapsed() < IDLE_TIME);
            !idle.is_empty()
        });
    }

    /// An open connection to an endpoint, if there is one.
    pub(crate) fn reuse(self: &Arc<Self>, address: SocketAddr, backend: &Backend) -> Option<Lease> {
        let target = target(address, backend);
        let mut idle = lock(&self.idle);
        let connections = idle.get_mut(&target)?;
        let Idle { connection, timer, .. } =
            std::iter::from_fn(|| connections.pop()).find(|idle| idle.connection.is_ready())?;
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
        let local_port = stream.local_addr()?.port();
        let is_http2 = matches!(target.1, BackendProtocol::H2c | BackendProtocol::H2);
        let connection = if matches!(target.1, BackendProtocol::Https | BackendProtocol::H2) {
            let config = if is_http2 { &self.tls_h2 } else { &self.tls };
            let name = ServerName::try_from(host.to_owned()).unwrap_or(ServerName::IpAddress(target.0.ip().into()));
            let (config, name) =
                backend.tls.as_ref().map_or((config, name), |tls| (&tls.config, tls.server_name.clone()));
            let stream = TlsConnector::from(Arc::clone(config)).connect(name, stream).await?;
            self.handshake(Box::new(stream), target, is_http2).await
        } else {
            self.handshake(Box::new(stream), target, is_http2).await
        };
        let mut connection = connection.map_err(io::Error::other)?;
        connection.local_port = Some(local_port);
        Ok(Lease { upstreams: Arc::clone(self), target, connection, timer: new_timer() })
    }

    async fn handshake(&self, stream: Stream, target: Target, is_http2: bool) -> Result<Connection, hyper::Error> {
        let stream = TokioIo::new(stream);
        let endpoint = target.0;
        let ended = move |outcome: hyper::Result<()>| {
            // Errors also reach the request that the connection carries.
            if let Err(error) = outcome {
                tracing::debug!(%error, %endpoint, "connection to an endpoint ended");
            }
        };
        let (sender, task) = if is_http2 {
            let executor = ConnectionExecutor::default();
            let mut http = http2::Builder::new(executor.clone());
            http.initial_stream_window_size(BUFFER_MAX).initial_connection_window_size(CONNECTION_WINDOW);
            http.max_header_list_size(BUFFER_MAX).max_send_buf_size(BUFFER_MAX as usize);
            let (sender, connection) = http.handshake(stream).await?;
            tokio::spawn(async move { ended(connection.await) });
            (Sender::Http2(sender), executor.0.get().cloned())
        } else {
            // As towards clients, `send` is cheaper than `writev`.
            let mut http = http1::Builder::new();
            let (sender, connection) = http.writev(false).max_buf_size(BUFFER_MAX as usize).handshake(stream).await?;
            let task = tokio::spawn(async move { ended(connection.with_upgrades().await) });
            (Sender::Http1(sender), Some(task.abort_handle()))
        };
        Ok(Connection { sender, task, upload: Weak::new(), local_port: None })
    }
}

impl Connection {
    /// Sends a request. An error contains the request if nothing of it was sent.
    #[expect(clippy::result_large_err, reason = "the error returns the request, for another attempt")]
    pub(crate) async fn send(
        &mut self,
        request: Request<RequestBody>,
    ) -> Result<Response<Incoming>, TrySendError<Request<RequestBody>>> {
        let response = match &mut self.sender {
            Sender::Http1(sender) => sender.try_send_request(request).await?,
            Sender::Http2(sender) => {
                self.upload = request.body().progress().as_ref().map(Arc::downgrade).unwrap_or_default();
                return sender.try_send_request(request).await;
            }
        };
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            // The task still has to hand the socket over.
            self.task = None;
        }
        Ok(response)
    }

    /// Whether it is open, and has nothing of an earlier request to send.
    fn is_ready(&self) -> bool {
        match &self.sender {
            Sender::Http1(sender) => sender.is_ready(),
            Sender::Http2(sender) => sender.is_ready() && self.upload.strong_count() == 0,
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.iter().for_each(AbortHandle::abort);
    }
}

impl Lease {
    /// Makes the connection available for other requests, after the end of a response.
    pub(crate) fn release(mut self) {
        if self.connection.is_ready() {
            self.upstreams.keep(self.target, self.connection, self.timer);
        } else if matches!(&self.connection.sender, Sender::Http1(sender) if !sender.is_closed()) {
            tokio::spawn(async move {
                let Sender::Http1(sender) = &mut self.connection.sender else { return };
                if tokio::time::timeout(READY_TIME, sender.ready()).await.is_ok_and(|ready| ready.is_ok()) {
                    self.upstreams.keep(self.target, self.connection, self.timer);
                }
            });
        }
    }
}

impl Upstreams {
    fn keep(&self, target: Target, connection: Connection, timer: Pin<Box<Sleep>>) {
        let mut idle = lock(&self.idle);
        let connections = idle.entry(target).or_default();
        if connections.len() < IDLE_MAX {
            connections.push(Idle { connection, timer, since: Instant::now() });
        }
    }
}
