//! Response bodies that the guest is still writing.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_LENGTH;
use http::{Method, Response, StatusCode};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::sleep;
use wasm_host::metrics::{PendingRequest, RequestOutcome};
use wasmtime_wasi_http::Error;
use wasmtime_wasi_http::p2::body::HyperOutgoingBody;

use super::request_timeout::WatchedBody;

/// Time that a guest may go on after its client has disconnected, to notice it and clean up.
const DISCONNECT_GRACE: Duration = Duration::from_secs(1);

/// State that a guest shares with its response body.
#[derive(Debug, Default)]
pub(super) struct ResponseState {
    started: AtomicBool,
    ended: AtomicBool,
    unwanted: AtomicBool,
    aborted: AtomicBool,
    client_gone: Notify,
    count: Mutex<Count>,
}

/// A request is counted when its response has been returned and has ended, which can happen in either order.
#[derive(Debug, Default)]
struct Count {
    request: Option<PendingRequest>,
    outcome: Option<RequestOutcome>,
}

impl Count {
    fn record(&mut self) {
        if let Some(outcome) = self.outcome
            && let Some(request) = self.request.take()
        {
            request.finish(outcome);
        }
    }
}

impl ResponseState {
    /// Wraps the response, whose body the guest may still be writing.
    pub(super) fn start(
        self: &Arc<Self>,
        method: &Method,
        response: Response<WatchedBody<HyperOutgoingBody>>,
    ) -> Response<HyperOutgoingBody> {
        self.started.store(true, Ordering::Relaxed);
        let pending = PendingBody::expected(method, &response);
        if pending == PendingBody::Nothing {
            self.end(RequestOutcome::Answered);
        }
        response.map(|body| TrackedBody { body, pending, state: Arc::clone(self) }.boxed_unsync())
    }

    /// Counts a request when its response ends, as failed if that is broken off.
    pub(super) fn count_at_end(&self, request: PendingRequest) {
        let mut count = self.count.lock();
        count.request = Some(request);
        count.record();
    }

    fn end(&self, outcome: RequestOutcome) {
        let mut count = self.count.lock();
        count.outcome.get_or_insert(outcome);
        count.record();
    }

    /// Whether the response's head has been sent.
    pub(super) fn has_started(&self) -> bool {
        self.started.load(Ordering::Relaxed)
    }

    /// Records that the client has disconnected before the response.
    pub(super) fn mark_unwanted(&self) {
        self.unwanted.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_unwanted(&self) -> bool {
        self.unwanted.load(Ordering::Relaxed)
    }

    /// Whether the whole response has been sent.
    pub(super) fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Relaxed)
    }

    /// Marks the response as incomplete. Must be called before the guest's streams close, which would look like the
    /// regular end.
    pub(super) fn abort(&self) {
        self.aborted.store(true, Ordering::Relaxed);
    }

    /// Resolves some time after the client has disconnected.
    pub(super) async fn client_left(&self) {
        self.client_gone.notified().await;
        sleep(DISCONNECT_GRACE).await;
    }
}

/// Part of a body that has not been sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PendingBody {
    Nothing,
    Bytes(u64),
    /// Everything until the guest ends the body.
    Rest,
}

impl PendingBody {
    fn expected<B>(method: &Method, response: &Response<B>) -> Self {
        if method == Method::HEAD || [StatusCode::NO_CONTENT, StatusCode::NOT_MODIFIED].contains(&response.status()) {
            return Self::Nothing;
        }
        let length = response.headers().get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
        length.map_or(Self::Rest, |length| Self::Bytes(length).after_sending(0))
    }

    fn after_sending(self, sent: usize) -> Self {
        match self {
            Self::Bytes(length) => match length.saturating_sub(sent as u64) {
                0 => Self::Nothing,
                remaining => Self::Bytes(remaining),
            },
            Self::Rest | Self::Nothing => self,
        }
    }
}

/// Response body that notices a disconnected client.
struct TrackedBody {
    body: WatchedBody<HyperOutgoingBody>,
    pending: PendingBody,
    state: Arc<ResponseState>,
}

impl Body for TrackedBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        let frame =
            frame.or_else(|| self.state.aborted.load(Ordering::Relaxed).then_some(Err(Error::HttpResponseIncomplete)));
        self.pending = match frame.as_ref().map(|frame| frame.as_ref().map(Frame::data_ref)) {
            Some(Ok(Some(data))) => self.pending.after_sending(data.len()),
            // The body ends with trailers, an error, or no further frame.
            Some(Ok(None) | Err(_)) | None => PendingBody::Nothing,
        };
        if self.pending == PendingBody::Nothing || self.body.is_end_stream() {
            self.state.end(if matches!(frame, Some(Err(_))) {
                RequestOutcome::Failed
            } else {
                RequestOutcome::Answered
            });
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for TrackedBody {
    fn drop(&mut self) {
        self.state.end(RequestOutcome::Answered);
        // The server does not poll a body that says that it has ended.
        if self.pending == PendingBody::Nothing || self.body.is_end_stream() {
            self.state.ended.store(true, Ordering::Relaxed);
        } else {
            self.state.client_gone.notify_one();
        }
    }
}
