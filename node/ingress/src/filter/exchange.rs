//! The proxy's side of an exchange with a filter.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Instant;

use filter_protocol::{CALLS_MAX, Connection, Content, Exchange, ExchangeError, Head, Received};
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, Method, Response, StatusCode};
use http_body::Body;
use tokio::time::Sleep;

use super::{Answer, CLOSED, FilterFailure, Step, bad_gateway, too_many_calls};
use crate::body::{Progress, RequestBody};
use crate::deadline::Deadline;
use crate::forward::{HeadWait, Unanswered, too_large};

type Message = (Head, Received<RequestBody>);

/// The reason why a filter has sent no message.
enum Silence {
    Ended(ExchangeError),
    TimedOut(Unanswered),
}

/// An exchange in progress.
struct Dialogue<'a> {
    step: &'a Step<'a>,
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
    step: &Step<'_>,
    connection: &Connection<RequestBody>,
    body: RequestBody,
) -> Result<Answer, FilterFailure> {
    let Some(exchange) = connection.begin() else { return Err(FilterFailure::NotBegun(Box::new(body), None)) };
    let timer = pin!(tokio::time::sleep_until(Instant::now().into()));
    let (upload, is_empty) = (body.progress(), body.is_end_stream());
    let mut dialogue = Dialogue { step, connection, exchange, timer, deadline: Deadline::default(), upload };

    let first = dialogue.ask(step.head, body).await;
    if let Err(Silence::Ended(ExchangeError::Closed)) = first
        && let Some(body) = dialogue.exchange.take_back(0).or_else(|| is_empty.then(RequestBody::default))
    {
        return Err(FilterFailure::Lost(Box::new(body)));
    }

    let outcome = dialogue.serve_calls(first).await;
    // The filter has seen only that the body broke off.
    if dialogue.upload.as_ref().is_some_and(|upload| upload.is_too_large()) {
        return Err(too_large().into());
    }
    let Dialogue { exchange, deadline, .. } = dialogue;
    Ok(Answer { response: outcome?, exchange: exchange.is_receiving().then_some(exchange), deadline })
}

impl Dialogue<'_> {
    /// Sends a message, and waits for the next one of the filter.
    async fn ask(&mut self, head: &Head, body: RequestBody) -> Result<Message, Silence> {
        let (forwarding, begin, progress) = (self.step.chain.forwarding, Instant::now(), body.progress());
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
            message = asking => message.map_err(Silence::Ended),
            () = wait.expire(self.timer.as_mut()) => {
                // The peer may have vanished, which only a new connection shows.
                self.connection.retire();
                Err(Silence::TimedOut(wait.failure()))
            }
        }
    }

    /// Passes the filter's requests on, and returns its response.
    async fn serve_calls(
        &mut self,
        mut message: Result<Message, Silence>,
    ) -> Result<Response<RequestBody>, Unanswered> {
        for calls in 0.. {
            let (head, body) = message.map_err(|silence| match silence {
                Silence::Ended(ExchangeError::Closed) => bad_gateway(CLOSED),
                Silence::Ended(error) => bad_gateway(error),
                Silence::TimedOut(failure) => failure,
            })?;
            let head = match head {
                Head::Request(head) if calls < CALLS_MAX => head,
                Head::Request(_) => break,
                Head::Response(head) => {
                    // These have the length of a body that is not sent.
                    let is_bodiless = matches!(self.step.head, Head::Request(request) if request.method == Method::HEAD)
                        || matches!(head.status, StatusCode::NOT_MODIFIED | StatusCode::NO_CONTENT)
                        || head.status.is_informational();
                    let body = if is_bodiless { RequestBody::default() } else { self.body(&head.headers, body, None)? };
                    return Ok(Response::from_parts(head, body));
                }
            };

            let body = self.body(&head.headers, body, self.step.chain.forwarding.rule.body_max)?;
            let (head, body) = tokio::select! {
                biased;
                response = self.step.call_next(head, body) => response,
                // The filter has stopped waiting, for example at its timeout.
                early = self.exchange.receive() => {
                    message = early.map_err(Silence::Ended);
                    continue;
                }
            };
            message = self.ask(&head, body).await;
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
            Received::Offered(body) => RequestBody::of_filter(body, max),
            Received::Returned(body) => {
                self.upload.take_if(|upload| body.progress().is_some_and(|own| Arc::ptr_eq(upload, &own)));
                body
            }
        };

        let mut values = headers.get_all(CONTENT_LENGTH).iter();
        let Some(first) = values.next() else { return Ok(body) };
        let is_valid = first.as_bytes().iter().all(u8::is_ascii_digit) && values.all(|other| other == first);
        let length = first.to_str().ok().filter(|_| is_valid).and_then(|length| length.parse().ok());
        let body = length.and_then(|length| body.with_length(length));
        body.ok_or_else(|| bad_gateway("its Content-Length header does not match the body"))
    }
}
