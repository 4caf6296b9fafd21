//! The part of an HTTP/1 request's body that its server does not read.
//!
//! hyper would close the connection, and a client that is still sending would get a reset instead of the response.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::header::EXPECT;
use http::{Request, Version};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Longest time for discarding a body, and for waiting for each of its parts.
const DISCARD_TIME: Duration = Duration::from_secs(30);
const DISCARD_IDLE_TIME: Duration = Duration::from_secs(5);

/// Permits to discard bodies.
#[derive(Clone, Debug)]
pub struct Discards(Arc<Semaphore>);

impl Discards {
    /// Allows this many bodies to be discarded at a time. Each needs a buffer.
    pub fn new(limit: usize) -> Self {
        Self(Arc::new(Semaphore::new(limit)))
    }

    /// Makes the rest of a request's body be read when it is dropped.
    pub fn watch(&self, request: Request<Incoming>) -> Request<DiscardedBody> {
        // HTTP/2 can end a stream without losing its response.
        let is_needed = request.version() != Version::HTTP_2 && !request.body().is_end_stream();
        let is_sending = !request.headers().contains_key(EXPECT);
        request.map(|body| DiscardedBody { body: Some(body), discards: is_needed.then(|| self.clone()), is_sending })
    }
}

/// The body of a request.
#[derive(Debug)]
pub struct DiscardedBody {
    /// `None` after its end.
    body: Option<Incoming>,
    discards: Option<Discards>,
    /// `false` while the client waits to be asked for it.
    is_sending: bool,
}

impl Body for DiscardedBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        self.is_sending = true;
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(body).poll_frame(cx));
        if frame.is_none() {
            self.body = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or(SizeHint::with_exact(0), Body::size_hint)
    }
}

impl Drop for DiscardedBody {
    fn drop(&mut self) {
        if let Some(mut body) = self.body.take().filter(|body| self.is_sending && !body.is_end_stream())
            && let Some(Ok(permit)) = self.discards.take().map(|discards| discards.0.try_acquire_owned())
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(timeout(DISCARD_TIME, async move {
                while let Ok(Some(Ok(_))) = timeout(DISCARD_IDLE_TIME, body.frame()).await {}
                drop(permit);
            }));
        }
    }
}
