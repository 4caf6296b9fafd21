//! The worker's side of an exchange with the proxy.
//!
//! The guest gets bodies that the proxy sends only when they are read. wasmtime keeps such a body as it is when the guest
//! passes on a message, or moves the unread stream to a new one. It is then returned to the proxy by its number.
//!
//! The call of a request-only filter returns a placeholder at once. If the guest returns that, its call becomes the final
//! message, which saves a round trip.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderName, HeaderValue, Request, Response, StatusCode};
use http_body::{Body, Frame};
use http_body_util::BodyExt;
use http_channel::{Content, Exchange, ExchangeError, FinalCall, Head, Probe, Received, plain};
use tokio::sync::{mpsc, oneshot};
use wasm_host::outgoing::NextCall;
use wasmtime_wasi_http::{Error, WasiBody};

use super::{attach_next_handler, has_body};
use crate::worker::instance_pool::ConnectionId;
use crate::worker::lame_duck::LameDuck;
use crate::worker::request::{RequestHandler, error_response};

/// The only header of a placeholder.
const PLACEHOLDER: HeaderName = HeaderName::from_static("bireme-placeholder");

/// The state of the guest's calls of the next handler.
struct Calls {
    receiver: mpsc::Receiver<NextCall>,
    client_sent_body: bool,
    is_request_only: bool,
    /// The call that has got a placeholder.
    deferred: Option<(Parts, Content<WasiBody>)>,
}

fn placeholder() -> Response<WasiBody> {
    let mut response = Response::new(WasiBody::default());
    *response.status_mut() = StatusCode::NO_CONTENT;
    response.headers_mut().insert(PLACEHOLDER, HeaderValue::from_static("1"));
    response
}

fn is_placeholder<B>(response: &Response<B>) -> bool {
    let headers = response.headers();
    response.status() == StatusCode::NO_CONTENT && headers.len() == 1 && headers.contains_key(PLACEHOLDER)
}

/// Runs the guest for one request of the proxy. The proxy learns of an early return, because that drops the exchange.
pub(super) async fn serve(
    handler: Arc<RequestHandler>,
    connection: ConnectionId,
    lame_duck: Arc<LameDuck>,
    mut exchange: Exchange<WasiBody>,
) {
    exchange.yield_to_responses().await;
    let Ok((Head::Request(mut head), body)) = exchange.receive().await else { return };
    lame_duck.record_request(&mut head.headers);
    let is_request_only = head.headers.remove(http_channel::REQUEST_ONLY).is_some();
    let (receiver, method) = (attach_next_handler(&mut head), head.method.clone());
    let mut calls =
        Calls { receiver, client_sent_body: !matches!(body, Received::Empty), is_request_only, deferred: None };
    let mut request = Request::from_parts(head, for_guest(body));
    let span = handler.instances.stores.tracer().start_server_span(&mut request);

    let mut response = {
        let responding = pin!(Arc::clone(&handler).handle(connection, request));
        tokio::select! {
            biased;
            response = responding => response,
            () = relay_calls(&mut exchange, &mut calls) => return,
        }
    };

    if let Some((mut head, body)) = calls.deferred {
        head.extensions.insert(FinalCall);
        if !is_placeholder(&response) {
            if !response.status().is_server_error() {
                let remedy =
                    "return the next handler's response unchanged, or remove the filter from request-only-filters";
                handler.output.write_message(&format!("a request-only filter has changed its response: {remedy}"));
                response = error_response(StatusCode::INTERNAL_SERVER_ERROR, "the guest failed");
            }
        } else if let Err(error) = exchange.send(&Head::Request(head), body).await {
            tracing::debug!(%error, "cannot send the call of a filter");
            response = error_response(StatusCode::INTERNAL_SERVER_ERROR, "the guest failed");
        } else {
            return drop(span.end_after(response));
        }
    }

    let (head, body) = span.end_after(response).into_parts();
    let body = if plain::is_bodiless(&method, head.status) { Content::Empty } else { for_proxy(&exchange, body) };
    if let Err(ExchangeError::Protocol(error)) = exchange.send(&Head::Response(head), body).await {
        handler.output.write_message(&format!("cannot send the filter's response: {error}"));
        let (head, body) = error_response(StatusCode::INTERNAL_SERVER_ERROR, "the guest failed").into_parts();
        exchange.send(&Head::Response(head), Content::Offered(body)).await.ok();
    }
}

/// Passes the guest's calls to the proxy, one at a time, until the proxy ends the exchange.
async fn relay_calls(exchange: &mut Exchange<WasiBody>, calls: &mut Calls) {
    let mut guest: Option<oneshot::Sender<Response<WasiBody>>> = None;
    loop {
        tokio::select! {
            biased;
            message = exchange.receive() => {
                let (Ok((Head::Response(head), body)), Some(guest)) = (message, guest.take()) else { return };
                // The guest may have stopped waiting.
                drop(guest.send(Response::from_parts(head, for_guest(body))));
            }
            Some(NextCall { request, response }) = calls.receiver.recv(), if guest.is_none() => {
                // Only one call can be deferred, and it must not be overtaken.
                if calls.deferred.is_some() {
                    continue;
                }
                let (head, body) = request.into_parts();
                let body = if has_body(&head, calls.client_sent_body) { for_proxy(exchange, body) } else { Content::Empty };
                // A guest may write its own body before it returns, which needs a reader.
                if std::mem::take(&mut calls.is_request_only) && !matches!(body, Content::Offered(_)) {
                    calls.deferred = Some((head, body));
                    drop(response.send(placeholder()));
                    continue;
                }
                // Otherwise the call fails, for example because its headers are too large.
                guest = exchange.send(&Head::Request(head), body).await.ok().map(|()| response);
            }
        }
    }
}

fn for_guest(body: Received<WasiBody>) -> WasiBody {
    match body {
        Received::Empty => WasiBody::default(),
        Received::Offered(body) => body.map_err(|_| Error::ConnectionTerminated).boxed_unsync(),
        Received::Returned(body) => body,
    }
}

fn for_proxy(exchange: &Exchange<WasiBody>, mut body: WasiBody) -> Content<WasiBody> {
    match exchange.probe(&mut body) {
        Probe::Unread(number) => Content::Returned(number),
        Probe::Other(Poll::Ready(None)) => Content::Empty,
        Probe::Other(Poll::Pending) => Content::Offered(body),
        Probe::Other(Poll::Ready(first)) => Content::Offered(ProbedBody { first, rest: body }.boxed_unsync()),
    }
}

/// A body whose first frame has already been taken from it.
struct ProbedBody {
    first: Option<Result<Frame<Bytes>, Error>>,
    rest: WasiBody,
}

impl Body for ProbedBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        match self.first.take() {
            Some(first) => Poll::Ready(Some(first)),
            None => Pin::new(&mut self.rest).poll_frame(cx),
        }
    }
}
