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

/// Maximum number of frames that are read ahead.
const MAX_PREFETCHED_FRAMES: usize = 64;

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

    /// Reads the body ahead for the next attempt, and returns whether it ends within `limit` bytes and has no trailers.
    /// Dropping the future loses nothing.
    pub(super) async fn prefetch(&self, limit: usize) -> bool {
        std::future::poll_fn(|cx| self.source().poll_prefetch(cx, limit)).await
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
        if self.error.is_some() {
            return Poll::Ready(Some(Err(BodyAborted)));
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

    fn poll_prefetch(&mut self, cx: &mut Context<'_>, limit: usize) -> Poll<bool> {
        while self.size <= limit
            && self.trailers.is_none()
            && let Some(frames) = self.frames.as_mut().filter(|frames| frames.len() < MAX_PREFETCHED_FRAMES)
        {
            if self.has_ended {
                return Poll::Ready(true);
            }
            match ready!(Pin::new(&mut self.body).poll_frame(cx)).map(|frame| frame.map(Frame::into_data)) {
                // It is kept however large it is, because no attempt has read it.
                Some(Ok(Ok(data))) => self.size += frames.push_mut(data).len(),
                Some(Ok(Err(frame))) => self.trailers = frame.into_trailers().ok(),
                Some(Err(error)) => (self.error, self.frames) = (Some(error), None),
                None => self.has_ended = true,
            }
        }
        Poll::Ready(false)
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

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use http_body_util::BodyExt;
    use http_body_util::channel::Channel;

    use super::*;

    #[tokio::test]
    async fn prefetching_loses_nothing_and_accepts_only_small_complete_bodies() {
        for (first, is_complete, expected) in
            [(10, true, Some(true)), (10, false, None), (2 * MAX_REPLAY_SIZE, true, Some(false))]
        {
            let (mut sender, channel) = Channel::<Bytes, Error>::new(2);
            sender.send_data(vec![7; first].into()).await.unwrap();
            let body = ReplayBody::new(channel.boxed_unsync()).replay().unwrap();
            let sender = (!is_complete).then_some(sender);
            assert_eq!(body.prefetch(100).now_or_never(), expected, "{first} bytes");

            let mut length = first;
            if let Some(mut sender) = sender {
                sender.send_data(Bytes::from("rest")).await.unwrap();
                length += 4;
            }
            assert_eq!(body.collect().await.unwrap().to_bytes().len(), length);
        }
    }
}
