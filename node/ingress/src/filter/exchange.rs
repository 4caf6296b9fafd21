//! The proxy's side of an exchange with a filter.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Instant;

use http::{HeaderMap, Response};
use http_body::Body;
use http_channel::{CALLS_MAX, Connection, Content, Exchange, ExchangeError, Head, Received, plain};
use tokio::time::Sleep;

use super::{CLOSED, FilterFailure, FilterRequest, bad_gateway, too_many_calls};
use crate::body::{Progress, RequestBody};
use crate::channel::WorkerResponse;
use crate::deadline::Deadline;
use crate::forward::{HeadWait, Unanswered, too_large};

type Message = (Head, Received<RequestBody>);

/// The reason why a filter has sent no message.
enum NoMessage {
    Ended(ExchangeError),
    TimedOut(Unanswered),
}

/// An exchange in progress.
struct OpenExchange<'a> {
    request: &'a FilterRequest<'a>,
    connection: &'a Connection<RequestBody>,
    exchange: Exchange<RequestBody>,
    timer: Pin<&'a mut Sleep>,
    /// For the filter's latest message and its body.
    deadline: Deadline,
    /// Of the request's body, unless the filter has returned it.
    upload: Option<Arc<Progress>>,
}

/// Sends a request to a filter, and serves its calls until it responds.
pub(super) async fn exchange(
    request: &FilterRequest<'_>,
    connection: &Connection<RequestBody>,
    body: RequestBody,
) -> Result<WorkerResponse, FilterFailure> {
    let Some(exchange) = connection.begin() else { return Err(FilterFailure::NotBegun(Box::new(body), None)) };
    let timer = pin!(tokio::time::sleep_until(Instant::now().into()));
    let (upload, is_empty) = (body.progress(), body.is_end_stream());
    let mut open = OpenExchange { request, connection, exchange, timer, deadline: Deadline::default(), upload };

    let first = open.ask(request.head, body).await;
    if let Err(NoMessage::Ended(ExchangeError::Closed)) = first
        && let Some(body) = open.exchange.take_back(0).or_else(|| is_empty.then(RequestBody::default))
    {
        return Err(FilterFailure::Lost(Box::new(body)));
    }

    let outcome = open.serve_calls(first).await;
    // The filter has seen only that the body broke off.
    if open.upload.as_ref().is_some_and(|upload| upload.is_too_large()) {
        return Err(too_large().into());
    }
    let OpenExchange { exchange, deadline, .. } = open;
    Ok(WorkerResponse { response: outcome?, exchange: exchange.is_receiving().then_some(exchange), deadline })
}

impl OpenExchange<'_> {
    /// Sends a message, and waits for the next one of the filter.
    async fn ask(&mut self, head: &Head, body: RequestBody) -> Result<Message, NoMessage> {
        let (forwarding, begin, progress) = (self.request.chain.forwarding, Instant::now(), body.progress());
        self.deadline = forwarding.deadline.within(begin, forwarding.rule.backend_timeout);
        let timeouts = &forwarding.rule.timeouts;
        let wait = HeadWait { begin, deadline: self.deadline, timeouts, progress: progress.as_deref() };

        let exchange = &mut self.exchange;
        let asking = async {
            exchange.send(head, if body.is_end_stream() { Content::Empty } else { Content::Offered(body) }).await?;
            exchange.receive().await
        };
        tokio::select! {
            biased;
            message = asking => message.map_err(NoMessage::Ended),
            () = wait.expire(self.timer.as_mut()) => {
                // The peer may have vanished, which only a new connection shows.
                self.connection.retire();
                Err(NoMessage::TimedOut(wait.failure()))
            }
        }
    }

    /// Passes the filter's requests on, and returns its response.
    async fn serve_calls(
        &mut self,
        mut message: Result<Message, NoMessage>,
    ) -> Result<Response<RequestBody>, Unanswered> {
        for calls in 0.. {
            let (head, body) = message.map_err(|cause| match cause {
                NoMessage::Ended(ExchangeError::Closed) => bad_gateway(CLOSED),
                NoMessage::Ended(error) => bad_gateway(error),
                NoMessage::TimedOut(failure) => failure,
            })?;
            let is_final = head.is_final();
            let head = match head {
                Head::Request(head) if calls < CALLS_MAX => head,
                Head::Request(_) => break,
                Head::Response(head) => {
                    let is_bodiless = head.status.is_informational()
                        || matches!(self.request.head, Head::Request(it) if plain::is_bodiless(&it.method, head.status));
                    let body = if is_bodiless { RequestBody::default() } else { self.body(&head.headers, body, None)? };
                    return Ok(Response::from_parts(head, body));
                }
            };

            let body = self.body(&head.headers, body, self.request.chain.forwarding.rule.body_max)?;
            let response = tokio::select! {
                biased;
                response = self.request.call_next(head, body) => response,
                // The filter has stopped waiting, for example at its timeout.
                early = self.exchange.receive(), if !is_final => {
                    message = early.map_err(NoMessage::Ended);
                    continue;
                }
            };
            if is_final {
                return Ok(response);
            }
            let (head, body) = response.into_parts();
            message = self.ask(&Head::Response(head), body).await;
        }
        Err(too_many_calls())
    }

    /// Returns the body of a filter's message, which fails unless it has the length that the headers declare.
    fn body(
        &mut self,
        headers: &HeaderMap,
        body: Received<RequestBody>,
        max: Option<u64>,
    ) -> Result<RequestBody, Unanswered> {
        let body = match body {
            Received::Empty => RequestBody::default(),
            Received::Offered(body) => RequestBody::of_worker(body, max),
            Received::Returned(body) => {
                self.upload.take_if(|upload| body.progress().is_some_and(|own| Arc::ptr_eq(upload, &own)));
                body
            }
        };

        let body = match plain::declared_length(headers) {
            Ok(None) => Some(body),
            Ok(Some(length)) => body.with_length(length),
            Err(_) => None,
        };
        body.ok_or_else(|| bad_gateway("its Content-Length header does not match the body"))
    }
}
