//! The body of a request, which is read to its end even if the request is refused.
//!
//! If a server closes a connection on which data still arrives, the client's next write fails, and most clients then
//! report that instead of the response (RFC 9112, section 9.6).

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::time::timeout;

/// Longest time for which the rest of a body is discarded. The client gets the response meanwhile.
const DISCARD_TIME_MAX: Duration = Duration::from_secs(30);
/// Longest pause of the client within that time.
const DISCARD_SILENCE_MAX: Duration = Duration::from_secs(5);

/// The body of a request. When it is dropped, a task discards the rest.
#[derive(Debug)]
pub(super) struct RequestBody(Option<Incoming>);

impl RequestBody {
    pub(super) fn new(body: Incoming) -> Self {
        Self(Some(body))
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Some(body) = &mut self.0 else { return Poll::Ready(None) };
        let frame = std::task::ready!(Pin::new(body).poll_frame(context));
        if frame.is_none() {
            self.0 = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or_else(|| SizeHint::with_exact(0), Incoming::size_hint)
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        let Some(mut body) = self.0.take().filter(|body| !body.is_end_stream()) else { return };
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let discard = async move { while let Ok(Some(Ok(_))) = timeout(DISCARD_SILENCE_MAX, body.frame()).await {} };
        runtime.spawn(async { timeout(DISCARD_TIME_MAX, discard).await });
    }
}
