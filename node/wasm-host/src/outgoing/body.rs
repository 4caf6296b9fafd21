//! Bodies of outgoing requests and of their responses.

use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, Sleep, sleep};
use wasmtime_wasi_http::{Error, WasiBody};

/// Maximum size of a request body that is kept for a retry, in bytes.
const MAX_REPLAY_SIZE: usize = 64 << 10;

/// Maximum number of frames that are kept for a retry.
const MAX_REPLAY_FRAMES: usize = 256;

/// A request body that can be sent again as long as only its beginning has been read.
pub(super) struct ReplayBody {
    source: Arc<Mutex<ReplaySource>>,
    attempt: u32,
    /// Number of frames that this attempt has read.
    position: usize,
    size_hint: SizeHint,
}

struct ReplaySource {
    body: WasiBody,
    /// The only attempt that may read.
    attempt: u32,
    /// Data that has been read from `body`; `None` if it was too much.
    frames: Option<Vec<Bytes>>,
    size: usize,
    trailers: Option<HeaderMap>,
    has_ended: bool,
    error: Option<Error>,
}

/// Error of a [`ReplayBody`]. [`ReplayBody::take_error`] returns its cause.
#[derive(Debug, thiserror::Error)]
#[error("the request body was aborted")]
pub(super) struct BodyAborted;

impl ReplayBody {
    pub(super) fn new(body: WasiBody) -> Self {
        let (size_hint, has_ended) = (body.size_hint(), body.is_end_stream());
        let source = ReplaySource {
            body,
            attempt: 0,
            frames: Some(Vec::new()),
            size: 0,
            trailers: None,
            has_ended,
            error: None,
        };
        Self { source: Arc::new(Mutex::new(source)), attempt: 0, position: 0, size_hint }
    }

    /// Returns the body from its beginning, and aborts earlier copies; `None` if too much has been read.
    pub(super) fn replay(&self) -> Option<Self> {
        let mut source = self.source();
        source.frames.as_ref()?;
        source.attempt += 1;
        let size_hint = self.size_hint;
        Some(Self { source: Arc::clone(&self.source), attempt: source.attempt, position: 0, size_hint })
    }

    /// Returns the error of the original body.
    pub(super) fn take_error(&self) -> Option<Error> {
        self.source().error.take()
    }

    fn source(&self) -> MutexGuard<'_, ReplaySource> {
        self.source.lock()
    }
}

impl ReplaySource {
    fn poll_frame(&mut self, cx: &mut Context<'_>, position: usize) -> Poll<Option<Result<Frame<Bytes>, BodyAborted>>> {
        if let Some(frames) = &self.frames {
            if let Some(data) = frames.get(position) {
                return Poll::Ready(Some(Ok(Frame::data(data.clone()))));
            }
            if let Some(trailers) = self.trailers.as_ref().filter(|_| position == frames.len()) {
                return Poll::Ready(Some(Ok(Frame::trailers(trailers.clone()))));
            }
        }
        if self.has_ended {
            return Poll::Ready(None);
        }

        Poll::Ready(match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
            Some(Ok(frame)) => {
                self.keep(&frame);
                Some(Ok(frame))
            }
            Some(Err(error)) => {
                (self.error, self.frames) = (Some(error), None);
                Some(Err(BodyAborted))
            }
            None => {
                self.has_ended = true;
                None
            }
        })
    }

    fn keep(&mut self, frame: &Frame<Bytes>) {
        let Some(frames) = &mut self.frames else { return };
        let Some(data) = frame.data_ref() else {
            self.trailers = frame.trailers_ref().cloned();
            return;
        };

        self.size += data.len();
        frames.push(data.clone());
        if self.size > MAX_REPLAY_SIZE || frames.len() > MAX_REPLAY_FRAMES {
            self.frames = None;
        }
    }
}

impl Body for ReplayBody {
    type Data = Bytes;
    type Error = BodyAborted;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyAborted>>> {
        let mut source = self.source();
        if source.attempt != self.attempt {
            return Poll::Ready(Some(Err(BodyAborted)));
        }
        let frame = ready!(source.poll_frame(cx, self.position));
        drop(source);

        self.position += 1;
        self.size_hint = SizeHint::default();
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        let source = self.source();
        source.has_ended && source.size == 0 && source.trailers.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        self.size_hint
    }
}

/// A request body that fails when its instance and the response have been dropped.
///
/// A connection outlives the instance, whose unfinished body would otherwise just end, and look complete to the server.
pub(super) struct InstanceBody {
    pub(super) body: WasiBody,
    pub(super) instance: Weak<()>,
}

impl Body for InstanceBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        if self.instance.strong_count() == 0 {
            return Poll::Ready(Some(Err(Error::ConnectionTerminated)));
        }
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Response body that fails if no data arrives in time.
pub(super) struct TimeoutBody<B> {
    body: B,
    timeout: Duration,
    deadline: Pin<Box<Sleep>>,
}

impl<B> TimeoutBody<B> {
    pub(super) fn new(body: B, timeout: Duration) -> Self {
        Self { body, timeout, deadline: Box::pin(sleep(timeout)) }
    }
}

impl<B: Body<Data = Bytes, Error = Error> + Unpin> Body for TimeoutBody<B> {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            if let Some(deadline) = Instant::now().checked_add(self.timeout) {
                self.deadline.as_mut().reset(deadline);
            }
            return Poll::Ready(frame);
        }
        self.deadline.as_mut().poll(cx).map(|()| Some(Err(Error::ConnectionReadTimeout)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
