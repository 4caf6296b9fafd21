//! The worker's side of an exchange with the proxy.
//!
//! The guest gets bodies that the proxy sends only when they are read. wasmtime keeps such a body as it is when the guest
//! passes on a message, or moves the unread stream to a new one. It is then returned to the proxy by its number.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body::{Body, Frame};
use http_body_util::BodyExt;
use http_channel::{Content, Exchange, ExchangeError, Head, Probe, Received, plain};
use tokio::sync::{mpsc, oneshot};
use wasm_host::outgoing::NextCall;
use wasmtime_wasi_http::{Error, WasiBody};

use super::{attach_next_handler, has_body};
use crate::worker::instance_pool::ConnectionId;
use crate::worker::lame_duck::LameDuck;
use crate::worker::request::{RequestHandler, error_response};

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
    let calls = attach_next_handler(&mut head);
    let (method, client_sent_body) = (head.method.clone(), !matches!(body, Received::Empty));
    let mut request = Request::from_parts(head, for_guest(body));
    let span = handler.instances.stores.tracer().start_server_span(&mut request);

    let response = {
        let responding = pin!(Arc::clone(&handler).handle(connection, request));
        tokio::select! {
            biased;
            response = responding => response,
            () = relay_calls(&mut exchange, calls, client_sent_body) => return,
        }
    };

    let (head, body) = span.end_after(response).into_parts();
    let body = if plain::is_bodiless(&method, head.status) { Content::Empty } else { for_proxy(&exchange, body) };
    if let Err(ExchangeError::Protocol(error)) = exchange.send(&Head::Response(head), body).await {
        handler.output.write_message(&format!("cannot send the filter's response: {error}"));
        let (head, body) = error_response(StatusCode::INTERNAL_SERVER_ERROR, "the guest failed").into_parts();
        exchange.send(&Head::Response(head), Content::Offered(body)).await.ok();
    }
}

/// Passes the guest's calls to the proxy, one at a time, until the proxy ends the exchange.
async fn relay_calls(exchange: &mut Exchange<WasiBody>, mut calls: mpsc::Receiver<NextCall>, client_sent_body: bool) {
    let mut guest: Option<oneshot::Sender<Response<WasiBody>>> = None;
    loop {
        tokio::select! {
            biased;
            message = exchange.receive() => {
                let (Ok((Head::Response(head), body)), Some(guest)) = (message, guest.take()) else { return };
                // The guest may have stopped waiting.
                drop(guest.send(Response::from_parts(head, for_guest(body))));
            }
            Some(NextCall { request, response }) = calls.recv(), if guest.is_none() => {
                let (head, body) = request.into_parts();
                let body = if has_body(&head, client_sent_body) { for_proxy(exchange, body) } else { Content::Empty };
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
