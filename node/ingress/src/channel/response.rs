//! The body of a response that comes from a Wasm worker.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Response;
use http_body::{Body, Frame};
use http_channel::Exchange;
use tokio::time::Sleep;

use crate::body::{ActiveRequest, BodyError, RequestBody, ResponseBody};
use crate::deadline::Deadline;

/// The response of a server, or the final one of a filter.
pub(crate) struct WorkerResponse {
    pub response: Response<RequestBody>,
    /// The exchange, if a body still passes through a filter.
    pub exchange: Option<Exchange<RequestBody>>,
    /// For the end of the response.
    pub deadline: Deadline,
}

/// A body that a worker writes, or that a filter has passed on unread.
#[derive(Debug)]
pub(crate) struct WorkerBody {
    pub inner: RequestBody,
    deadline: Deadline,
    read_timeout: Duration,
    /// Runs while the next frame is awaited.
    timer: Option<Pin<Box<Sleep>>>,
    _exchange: Option<Exchange<RequestBody>>,
    _request: ActiveRequest,
}

impl WorkerResponse {
    /// Returns the response for the client, which counts `request` when it ends.
    pub(crate) fn into_response(self, mut request: ActiveRequest, read_timeout: Duration) -> Response<ResponseBody> {
        let Self { response, exchange, deadline } = self;
        request.status = response.status();
        response.map(|inner| {
            if inner.is_end_stream() {
                return ResponseBody::Own(None);
            }
            let body =
                WorkerBody { inner, deadline, read_timeout, timer: None, _exchange: exchange, _request: request };
            ResponseBody::Worker(Box::new(body))
        })
    }
}

impl WorkerBody {
    pub(crate) fn poll(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if self.inner.is_response() {
            // It has its own timeouts.
            return Pin::new(&mut self.inner).poll_frame(context);
        }
        if self.deadline.has_passed() {
            return Poll::Ready(Some(Err(BodyError::TimedOut)));
        }

        let polled = Pin::new(&mut self.inner).poll_frame(context);
        if polled.is_ready() {
            self.timer = None;
            return polled;
        }
        let start =
            || Box::pin(tokio::time::sleep_until(self.deadline.end_of(Instant::now(), self.read_timeout).into()));
        self.timer.get_or_insert_with(start).as_mut().poll(context).map(|()| Some(Err(BodyError::TimedOut)))
    }
}
