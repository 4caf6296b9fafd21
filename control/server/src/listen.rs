//! Connections: TLS, HTTP/1.1 and HTTP/2 on one port, and graceful shutdown.

mod waiting;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::Request;
use http::header::UPGRADE;
use http_util::preface::WholePreface;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use parking_lot::Mutex;
use rustls::server::Acceptor;
use seam::socket::Stream;
use seam::{Moment, Seam};
use store::WaitStatus;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::keyring::{self, Keyring, Peer, PeerStream};
use crate::state::App;
use crate::{audit, certificate_metrics, identity, member_transport, request_header, rotation};

/// Open connections: enough for ten thousand watches and more, and below common limits of open files.
const CONNECTIONS_MAX: usize = 16_384;
/// Longest TLS handshake: a slower peer would waste a connection.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest request headers, in bytes.
const HEAD_MAX: usize = 64 << 10;
/// Concurrent requests on one HTTP/2 connection; as Go's server.
const STREAMS_MAX: u32 = 250;
/// Unsent bytes of one HTTP/2 stream: a watcher that does not read holds no more memory than this.
const UNREAD_MAX: usize = 64 << 10;
/// A dead connection is detected after this and [`PING_TIMEOUT`].
const PING_EVERY: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(20);
/// Pause after a failed accept, such as when no descriptors are left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Minimum time between two warnings about failed handshakes, which anybody can cause.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// An accepted connection.
type AcceptedStream = PeerStream<TlsStream<TcpStream>>;

/// Counts a connection towards [`CONNECTIONS_MAX`] until the last clone is dropped.
#[derive(Clone, Debug)]
struct ConnectionPermit(#[expect(dead_code, reason = "dropping it returns the permit")] Arc<OwnedSemaphorePermit>);

/// Accepts connections on bound sockets until the server stops.
#[derive(Clone)]
pub(crate) struct Listener {
    /// The handler of requests, once the server serves.
    app: watch::Sender<Option<Arc<App>>>,
    /// The status of the store while its start waits for other members.
    pub(crate) wait_status: watch::Sender<Option<WaitStatus>>,
    keyring: Arc<Keyring>,
    /// Receives the connections of other members.
    members: mpsc::Sender<Stream>,
    seam: Seam,
    /// Open connections.
    pub(crate) connections: TaskTracker,
    /// Rejects new clients, and closes connections once their requests are done.
    pub(crate) stop: CancellationToken,
    permits: Arc<Semaphore>,
    /// Earliest time of the next warning about a failed handshake.
    next_warning: Arc<Mutex<Moment>>,
}

impl Listener {
    pub(crate) fn new(
        keyring: Arc<Keyring>,
        members: mpsc::Sender<Stream>,
        seam: Seam,
        stop: CancellationToken,
    ) -> Self {
        let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        Self {
            app: watch::Sender::new(None),
            wait_status: watch::Sender::new(None),
            keyring,
            members,
            seam,
            connections: TaskTracker::new(),
            stop,
            permits,
            next_warning: Arc::default(),
        }
    }

    /// Starts to handle requests.
    pub(crate) fn start_serving(&self, app: Arc<App>) {
        self.app.send_replace(Some(app));
    }

    /// Accepts connections of one socket.
    pub(crate) async fn accept(self, socket: TcpListener) {
        loop {
            let Ok(permit) = Arc::clone(&self.permits).acquire_owned().await else { return };
            let accepted = tokio::select! {
                () = self.closed() => return,
                accepted = socket.accept() => accepted,
            };
            match accepted {
                Ok((stream, peer)) => {
                    let this = self.clone();
                    let permit = ConnectionPermit(Arc::new(permit));
                    let connection = self.connections.track_future(async move {
                        this.connection(stream, peer, permit).await;
                    });
                    self.seam.spawn("connection", connection);
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    self.seam.sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Waits until no connections are accepted any more. Members may connect longer than clients, because a leader
    /// needs them while it shuts down.
    async fn closed(&self) {
        self.stop.cancelled().await;
        self.members.closed().await;
    }

    /// Accepts TLS, and hands the connection to the API or to the store's transport.
    async fn connection(&self, stream: TcpStream, peer: SocketAddr, permit: ConnectionPermit) {
        if let Err(error) = seam::socket::configure_tcp(&stream) {
            tracing::debug!(%peer, %error, "cannot set up a connection");
        }
        let (stream, is_member) = match self.seam.timeout(HANDSHAKE_TIMEOUT, self.accept_tls(stream)).await {
            Ok(Ok(accepted)) => accepted,
            Ok(Err(error)) => return self.log_failed_handshake(peer, &error),
            Err(error) => return tracing::debug!(%peer, %error, "TLS handshake timed out"),
        };
        if stream.inner().get_ref().1.alpn_protocol() == Some(rotation::PROTOCOL) {
            let app = self.app.borrow().clone();
            return Box::pin(rotation::respond(Box::new(stream), &self.keyring, app.as_deref(), &self.seam)).await;
        }
        if is_member {
            if self.members.send(Box::new(stream)).await.is_err() {
                tracing::debug!(%peer, "connection of a member rejected: this member is stopping");
            }
            return;
        }

        let app = tokio::select! {
            biased;
            () = self.stop.cancelled() => return,
            Some(app) = self.app() => Some(app),
            () = self.admits_while_waiting(&stream) => None,
        };
        match app {
            Some(app) => self.serve(app, stream, peer, permit).await,
            // Boxed, so that ordinary connections stay small.
            None => Box::pin(self.serve_while_waiting(stream, peer)).await,
        }
    }

    /// Warns if either side rejected the other's certificate. A rejected client learns only an alert code.
    fn log_failed_handshake(&self, peer: SocketAddr, error: &io::Error) {
        let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
        let is_rejection =
            matches!(cause, Some(rustls::Error::InvalidCertificate(_) | rustls::Error::AlertReceived(_)));
        let now = self.seam.moment();
        let mut next_warning = self.next_warning.lock();

        if is_rejection && *next_warning <= now {
            *next_warning = now + WARNING_INTERVAL;
            tracing::warn!(%peer, %error, "TLS handshake failed; check the certificates and clocks of both machines");
        } else {
            tracing::debug!(%peer, %error, "TLS handshake failed");
        }
    }

    /// Waits until the server serves.
    async fn app(&self) -> Option<Arc<App>> {
        let mut app = self.app.subscribe();
        app.wait_for(Option::is_some).await.ok().and_then(|app| app.clone())
    }

    /// Accepts TLS with the settings for the client's protocol. Also returns whether the client is another member.
    async fn accept_tls(&self, stream: TcpStream) -> io::Result<(AcceptedStream, bool)> {
        let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let is_member = start.client_hello().alpn().is_some_and(|mut protocols| {
            protocols.any(|protocol| protocol == member_transport::PROTOCOL || protocol == rotation::PROTOCOL)
        });
        let active = self.keyring.active();
        let stream = start.into_stream(Arc::clone(if is_member { &active.members } else { &active.api })).await?;
        let peer = Peer::new(stream.get_ref().1, is_member, self.stop.child_token());
        Ok((self.keyring.track(stream, peer, &active), is_member))
    }

    /// Handles the requests of a connection.
    async fn serve(&self, app: Arc<App>, stream: AcceptedStream, peer: SocketAddr, permit: ConnectionPermit) {
        let certificate = stream.inner().get_ref().1.peer_certificates().and_then(<[_]>::first);
        let is_front_proxy = certificate.is_some_and(request_header::is_front_proxy);
        let requester = certificate.filter(|_| !is_front_proxy).and_then(identity::from_certificate);
        let requester = requester.zip(certificate).map(|(user, certificate)| self.keyring.mark(user, certificate));
        let handle = Arc::clone(stream.handle());
        let drain = handle.peer.drain.clone();
        let expiry = certificate.and_then(certificate_metrics::expiry);
        let builder = builder(app.limits.head);
        let service = service_fn(move |mut request: Request<Incoming>| {
            if request.headers().contains_key(UPGRADE) {
                // An upgraded connection still counts towards the limit.
                request.extensions_mut().insert(permit.clone());
            }
            if let Some(expiry) = expiry {
                app.metrics.client_certificate(expiry - app.core.seam.now().as_second());
            }
            let (app, handle) = (Arc::clone(&app), Arc::clone(&handle));
            handle.peer.begin_request();
            let requester = match is_front_proxy {
                true => request_header::take_identity(request.headers_mut()).filter(|user| !keyring::is_marked(user)),
                false => requester.clone(),
            };
            async move {
                let reply = match app.audit.clone() {
                    None => app.handle(request, requester).await,
                    // Boxed, so that requests are as small as without a record.
                    Some(audit) => Box::pin(audit::handle(audit, app, request, requester, peer)).await,
                };
                handle.peer.end_request(&reply);
                Ok::<_, std::convert::Infallible>(reply)
            }
        });
        let connection = builder.serve_connection_with_upgrades(TokioIo::new(WholePreface::new(stream)), service);
        let mut connection = std::pin::pin!(connection);
        let result = tokio::select! {
            result = connection.as_mut() => result,
            () = drain.cancelled() => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
        if let Err(error) = result {
            tracing::debug!(%peer, %error, "connection closed with an error");
        }
    }
}

/// `head_timeout` is the longest wait for the headers of the next request on an HTTP/1.1 connection.
fn builder(head_timeout: Duration) -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(head_timeout).max_buf_size(HEAD_MAX);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_header_list_size(u32::try_from(HEAD_MAX).unwrap_or(u32::MAX))
        .max_concurrent_streams(STREAMS_MAX)
        .max_send_buf_size(UNREAD_MAX)
        .keep_alive_interval(PING_EVERY)
        .keep_alive_timeout(PING_TIMEOUT);
    builder
}
