//! One connection of a server, which speaks HTTP/1, HTTP/2 or the channel protocol.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use http::{Method, Request, Response, Version};
use http_body_util::BodyExt;
use http_channel::handshake;
use http_util::client_socket::{ClientSocket, SocketOptions};
use http_util::preface::WholePreface;
use http_util::unread_body::Discards;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;
use wasm_host::memory_budget::Priority;
use wasm_host::output::Output;

use super::channel;
use super::connection_limit::ConnectionPermit;
use super::lame_duck::LameDuck;
use super::request::{Incoming, ResponseBody, out_of_memory};
use super::serve::HttpServer;
use super::upload;

/// Memory of a connection in the kernel, without its buffers.
const SOCKET_BYTES: usize = 6 << 10;

/// Concurrent streams of an HTTP/2 connection.
const MAX_STREAMS: u32 = 128;

/// Bytes of an HTTP/2 request that wait for the guest, and of a response that wait for the client.
const STREAM_WINDOW: u32 = 192 << 10;
const SEND_BUFFER_MAX: usize = 64 << 10;

/// Maximum size of a request's head, and number of its fields: the limits of the Ingress, and room for what it adds.
const HEAD_MAX: u32 = 96 << 10;
const HEADERS_MAX: usize = 576;

/// Longest wait for a request's head or a handshake, so that silent clients do not hold their connections.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);

/// The first response of a connection that offers a channel, and the interval of further ones. A client with few
/// requests would gain nothing.
const FIRST_OFFER: u32 = 4;
const OFFER_INTERVAL: u32 = 16;

/// The state with which the connections of a server end.
#[derive(Clone)]
pub(super) struct Shutdown {
    pub(super) lame_duck: Arc<LameDuck>,
    /// Changes when all connections have to close.
    pub(super) closing: watch::Receiver<()>,
    pub(super) discards: Discards,
}

/// The state that the requests of a connection share.
pub(super) struct Client<S: HttpServer> {
    pub(super) server: Arc<S>,
    pub(super) lame_duck: Arc<LameDuck>,
    state: Arc<S::Connection>,
    port: u16,
}

impl<S: HttpServer> Client<S> {
    pub(super) fn output(&self) -> &Output {
        &self.server.stores().output
    }

    /// Returns the server's response to a request of any protocol.
    pub(super) async fn respond(&self, mut request: Request<Incoming>) -> Response<ResponseBody> {
        // The guest may be composed with a filter, which trusts this header. The proxy sends it only to filters.
        request.headers_mut().remove(http_channel::SETTINGS);
        if self.lame_duck.record_request(request.headers_mut()) {
            request.extensions_mut().insert(Priority::Probe);
        }
        let span = self.server.stores().tracer().start_server_span(&mut request);
        span.end_after(Arc::clone(&self.server).response(Arc::clone(&self.state), request).await)
    }
}

/// Whether a connection begins with these bytes, which a client sends in one segment.
pub(super) async fn begins_with<const LENGTH: usize>(stream: &TcpStream, expected: &[u8]) -> bool {
    let mut first = [0; LENGTH];
    stream.peek(&mut first).await.is_ok_and(|length| first[..length] == *expected)
}

/// Runs a step before the first request; `None` if it takes too long, or the connection becomes unwanted.
pub(super) async fn during_handshake(
    step: impl Future<Output = bool>,
    unwanted: impl Future<Output = ()>,
) -> Option<bool> {
    tokio::select! {
        biased;
        outcome = timeout(HEAD_TIMEOUT, step) => outcome.ok(),
        () = unwanted => None,
    }
}

/// Serves a connection to its end, in the protocol that its client begins with.
pub(super) async fn serve<S: HttpServer>(
    stream: TcpStream,
    peer: SocketAddr,
    permit: ConnectionPermit,
    server: Arc<S>,
    Shutdown { lame_duck, mut closing, discards }: Shutdown,
) {
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, "client disconnected before TCP_NODELAY was set");
        return;
    }
    let _socket = server.stores().budget.charge(SOCKET_BYTES);
    let mut unwanted = pin!(async {
        tokio::select! {
            _ = closing.changed() => {}
            () = permit.evicted() => {}
        }
    });
    let Some(stream) = server.serve_other_protocol(stream, &permit, &lame_duck, unwanted.as_mut()).await else {
        return;
    };
    let state = Arc::new(server.open_connection(peer));
    let client = Arc::new(Client { server: Arc::clone(&server), lame_duck, state, port: peer.port() });

    if let Some(threads) = server.channel_threads() {
        let is_channel = begins_with::<{ handshake::PREFACE.len() }>(&stream, handshake::PREFACE);
        let Some(is_channel) = during_handshake(is_channel, unwanted.as_mut()).await else { return };
        if is_channel {
            permit.mark_used();
            if let Err(error) = Box::pin(channel::serve(stream, client, threads, unwanted)).await {
                tracing::debug!(%error, "a channel failed");
            }
            return;
        }
    }
    serve_http(stream, client, &permit, &discards, unwanted).await;
}

/// Serves HTTP/1.1, or HTTP/2 if the client begins with it.
async fn serve_http<S: HttpServer>(
    stream: TcpStream,
    client: Arc<Client<S>>,
    permit: &ConnectionPermit,
    discards: &Discards,
    unwanted: Pin<&mut impl Future<Output = ()>>,
) {
    let mut builder = auto::Builder::new(client.server.tasks().clone());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT);
    builder.http1().max_buf_size(HEAD_MAX as usize).max_headers(HEADERS_MAX);
    builder.http2().timer(TokioTimer::new()).max_concurrent_streams(MAX_STREAMS).max_header_list_size(HEAD_MAX);
    builder.http2().initial_stream_window_size(STREAM_WINDOW).max_send_buf_size(SEND_BUFFER_MAX);

    let ((stream, socket), requests) = (ClientSocket::new(stream), AtomicU32::new(0));
    let service = service_fn(|request: Request<hyper::body::Incoming>| {
        permit.mark_used();
        socket.prepare_response(request.version());
        let is_offering = (requests.fetch_add(1, Ordering::Relaxed) + 1) % OFFER_INTERVAL == FIRST_OFFER;
        let request = discards.watch(request).map(|body| body.map_err(wasmtime_wasi_http::Error::from).boxed_unsync());
        respond_over_http(Arc::clone(&client), request, &socket, is_offering)
    });

    let mut connection = pin!(builder.serve_connection(TokioIo::new(WholePreface::new(stream)), service));
    let result = tokio::select! {
        biased;
        result = &mut connection => result,
        () = unwanted => {
            // A graceful shutdown would wait for the rest of a request's head.
            if !permit.is_used() {
                return;
            }
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = result {
        tracing::debug!(error, "HTTP connection failed");
    }
}

fn respond_over_http<S: HttpServer>(
    client: Arc<Client<S>>,
    request: Request<Incoming>,
    socket: &SocketOptions,
    is_offering: bool,
) -> impl Future<Output = Result<Response<ResponseBody>, Infallible>> + use<S> {
    let (version, is_head) = (request.version(), request.method() == Method::HEAD);
    let request = upload::admit(request, &client.server.stores().budget, socket);
    async move {
        let mut response = match request {
            Some(request) => client.respond(request).await,
            None => out_of_memory(),
        };
        // hyper leaves the body out only in HTTP/1.
        if is_head && version == Version::HTTP_2 {
            *response.body_mut() = ResponseBody::default();
        }
        let is_closing = client.lame_duck.announce_close(version, response.headers_mut());
        if is_offering && !is_closing && version == Version::HTTP_11 && client.server.channel_threads().is_some() {
            handshake::offer(response.headers_mut(), client.port);
        }
        Ok(response)
    }
}
