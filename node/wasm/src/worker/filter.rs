//! Components of the `wasi:http` middleware world, which the ingress proxy calls as HTTP filters.
//!
//! The guest runs like any other server. This module speaks [`filter_protocol`] around it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use filter_protocol::Head;
use futures::future::BoxFuture;
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, Method, Request, Response, StatusCode, Version};
use http_body::Body;
use hyper_util::server::conn::auto;
use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, mpsc, oneshot};
use wasm_host::outgoing::{NextCall, NextHandler};
use wasm_host::{ComponentState, StoreFactory};
use wasmtime::component::InstancePre;

use super::instance_pool::ConnectionGuard;
use super::request::{Incoming, RequestHandler, ResponseBody, error_response};
use super::serve::HttpServer;
use super::tasks::GuestTasks;

/// HTTP/2 receive windows in bytes. That of the connection holds all streams of an exchange, so that a body which the
/// guest does not read cannot block another.
const STREAM_WINDOW: u32 = 256 << 10;
const CONNECTION_WINDOW: u32 = 16 * STREAM_WINDOW;
/// Maximum size of a message's headers: the proxy's own limit for a response.
const HEADERS_MAX: u32 = 128 << 10;

/// Whether a component imports the next handler.
pub(super) fn is_filter(linked: &InstancePre<ComponentState>) -> bool {
    let component = linked.component().component_type();
    component.imports(linked.engine()).any(|(name, _)| name.starts_with(crate::inspect::NEXT_HANDLER))
}

/// The server of a filter.
pub(super) struct FilterServer(pub(super) Arc<RequestHandler>);

/// The state of one connection.
pub(super) struct FilterConnection {
    guard: ConnectionGuard,
    /// Locked during an exchange.
    in_use: Arc<tokio::sync::Mutex<()>>,
    /// The exchange that waits for the backend, and the way to its guest. It ends with the connection.
    suspended: Mutex<Option<(Exchange, oneshot::Sender<Response<Incoming>>)>>,
}

/// The handling of one request of a client.
struct Exchange {
    response: BoxFuture<'static, Response<ResponseBody>>,
    calls: mpsc::Receiver<NextCall>,
    client_sent_body: bool,
    _connection: OwnedMutexGuard<()>,
}

impl FilterConnection {
    /// Begins or resumes the exchange with a message of the proxy. Returns `None` for an unexpected message.
    fn receive(&self, handler: &Arc<RequestHandler>, headers: HeaderMap, body: Incoming) -> Option<Exchange> {
        match Head::decode(headers).ok()? {
            Head::Request(mut head) => {
                let connection = Arc::clone(&self.in_use).try_lock_owned().ok()?;
                let (next, calls) = NextHandler::new();
                head.extensions.insert(next);
                // Like a request of HTTP/2, it has its host in the URI.
                head.version = Version::HTTP_2;

                let client_sent_body = !body.is_end_stream();
                let response = Box::pin(Arc::clone(handler).handle(self.guard.id, Request::from_parts(head, body)));
                Some(Exchange { response, calls, client_sent_body, _connection: connection })
            }
            Head::Response(head) => {
                let (exchange, guest) = self.suspended.lock().take()?;
                // The guest may have stopped waiting.
                drop(guest.send(Response::from_parts(head, body)));
                Some(exchange)
            }
        }
    }

    /// Runs an exchange until the guest responds or calls the next handler, and returns that message.
    async fn advance(&self, mut exchange: Exchange) -> (Head, ResponseBody) {
        tokio::select! {
            biased;
            response = &mut exchange.response => {
                let (head, body) = response.into_parts();
                (Head::Response(head), body)
            }
            Some(NextCall { request, response }) = exchange.calls.recv() => {
                let (head, body) = request.into_parts();
                // A guest's body never has a known length, and many servers refuse a chunked GET request.
                let has_body = exchange.client_sent_body
                    || head.headers.contains_key(CONTENT_LENGTH)
                    || !(head.method.is_safe() || head.method == Method::DELETE);

                *self.suspended.lock() = Some((exchange, response));
                (Head::Request(head), if has_body { body } else { ResponseBody::default() })
            }
        }
    }
}

impl HttpServer for FilterServer {
    type Connection = FilterConnection;

    fn tasks(&self) -> &GuestTasks {
        self.0.tasks()
    }

    fn stores(&self) -> &StoreFactory {
        self.0.stores()
    }

    fn max_connections(&self) -> usize {
        self.0.max_connections()
    }

    fn drain_timeout(&self) -> Duration {
        self.0.drain_timeout()
    }

    async fn wait_until_idle(&self) {
        self.0.wait_until_idle().await;
    }

    fn configure(builder: &mut auto::Builder<GuestTasks>) {
        let mut http2 = builder.http2();
        http2.initial_stream_window_size(STREAM_WINDOW).initial_connection_window_size(CONNECTION_WINDOW);
        // The header would become part of the request for the backend.
        http2.auto_date_header(false).max_header_list_size(HEADERS_MAX);
    }

    fn open_connection(&self, client: SocketAddr) -> FilterConnection {
        FilterConnection { guard: self.0.open_connection(client), in_use: Arc::default(), suspended: Mutex::default() }
    }

    /// A connection that is closing accepts no stream, which an exchange needs for the backend's response.
    async fn wait_until_closable(connection: &FilterConnection) {
        drop(connection.in_use.lock().await);
    }

    async fn response(
        self: Arc<Self>,
        connection: Arc<FilterConnection>,
        request: Request<Incoming>,
    ) -> Response<ResponseBody> {
        // A filter can answer probes itself.
        if !Head::is_in(request.headers()) {
            return Arc::clone(&self.0).handle(connection.guard.id, request).await;
        }

        let (head, body) = request.into_parts();
        let Some(exchange) = connection.receive(&self.0, head.headers, body) else {
            return error_response(StatusCode::BAD_REQUEST, "the message does not fit the filter's exchange");
        };
        let (head, body) = connection.advance(exchange).await;

        let mut response = Response::new(body);
        *response.headers_mut() = head.encode();
        response
    }
}
