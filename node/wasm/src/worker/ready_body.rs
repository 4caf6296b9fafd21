//! The beginning of a response body, which is read while its guest runs without a task.
//!
//! Most guests write their whole response in that time. It is then sent at once, with its length.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::FutureExt;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use wasmtime_wasi_http::Error;

use super::request::ResponseBody;

/// Bytes and frames after which no further ones are read ahead.
const READ_AHEAD_BYTES: usize = 64 << 10;
const READ_AHEAD_FRAMES: usize = 64;

/// A body whose first frames have been read.
pub(super) struct ReadyBody {
    frames: VecDeque<Frame<Bytes>>,
    /// Bytes of their data.
    length: usize,
    /// `None` if there are no more.
    rest: Option<ResponseBody>,
    /// Whether the frames determine the response's length, which they do not for a `HEAD` request or with trailers.
    has_length: bool,
}

impl ReadyBody {
    pub(super) fn new(body: ResponseBody, has_length: bool) -> Self {
        Self { frames: VecDeque::new(), length: 0, rest: Some(body), has_length }
    }

    /// Reads the frames that are ready.
    pub(super) fn read_ahead(&mut self) -> Result<(), Error> {
        while self.length <= READ_AHEAD_BYTES
            && self.frames.len() < READ_AHEAD_FRAMES
            && let Some(frame) = self.rest.as_mut().and_then(|rest| rest.frame().now_or_never())
        {
            let Some(frame) = frame.transpose()? else {
                self.rest = None;
                break;
            };
            self.length += frame.data_ref().map_or(0, Bytes::len);
            self.has_length &= frame.is_data();
            self.frames.push_back(frame);
        }
        Ok(())
    }
}

impl Body for ReadyBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        if let Some(frame) = self.frames.pop_front() {
            self.length -= frame.data_ref().map_or(0, Bytes::len);
            return Poll::Ready(Some(Ok(frame)));
        }
        self.rest.as_mut().map_or(Poll::Ready(None), |rest| Pin::new(rest).poll_frame(cx))
    }

    fn is_end_stream(&self) -> bool {
        self.has_length && self.frames.is_empty() && self.rest.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let rest = self.rest.as_ref().map_or(Some(0), |rest| rest.size_hint().exact());
        rest.filter(|_| self.has_length).map_or_default(|rest| SizeHint::with_exact(self.length as u64 + rest))
    }
}
