//! Deadline of an HTTP request.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use http_body::{Body, Frame, SizeHint};
use tokio::time::{Instant, sleep_until};
use wasm_types::WorkerSpec;

use super::ticker::to_nanos;

/// Time limit of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestTimeout {
    /// For the whole request, including both bodies and work after the response.
    Total(Duration),
    /// For the time since the request or its response last made progress.
    Idle(Duration),
}

impl RequestTimeout {
    /// Returns the configured timeout, or else the default.
    pub(super) fn new(configured: Option<Duration>) -> Self {
        configured.map_or(Self::Idle(WorkerSpec::DEFAULT_REQUEST_TIMEOUT), Self::Total)
    }

    pub(super) fn duration(self) -> Duration {
        match self {
            Self::Total(duration) | Self::Idle(duration) => duration,
        }
    }
}

/// Time at which a request is stopped.
#[derive(Debug)]
pub(super) struct Deadline {
    timeout: RequestTimeout,
    started_at: Instant,
    /// Nanoseconds from the start until an idle timeout was last restarted.
    restarted_after: AtomicU64,
}

impl Deadline {
    pub(super) fn start(timeout: RequestTimeout) -> Arc<Self> {
        Arc::new(Self { timeout, started_at: Instant::now(), restarted_after: AtomicU64::new(0) })
    }

    pub(super) fn at(&self) -> Instant {
        self.started_at + Duration::from_nanos(self.restarted_after.load(Ordering::Relaxed)) + self.timeout.duration()
    }

    /// Restarts an idle timeout.
    pub(super) fn record_progress(&self) {
        if let RequestTimeout::Idle(_) = self.timeout {
            self.restarted_after.store(to_nanos(self.started_at.elapsed()), Ordering::Relaxed);
        }
    }

    /// Resolves once the deadline has passed.
    pub(super) async fn expired(&self) {
        loop {
            let at = self.at();
            sleep_until(at).await;
            if self.at() == at {
                return;
            }
        }
    }

    /// Wraps a body, so that each of its frames counts as progress.
    pub(super) fn watch<B>(self: &Arc<Self>, body: B) -> WatchedBody<B> {
        WatchedBody { body, deadline: Arc::clone(self) }
    }
}

/// Body whose frames count as progress of a request.
pub(super) struct WatchedBody<B> {
    body: B,
    deadline: Arc<Deadline>,
}

impl<B: Body + Unpin> Body for WatchedBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if matches!(frame, Some(Ok(_))) {
            self.deadline.record_progress();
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

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http_body_util::{BodyExt, Full};

    use super::*;

    const LIMIT: Duration = Duration::from_millis(20);

    #[test]
    fn only_the_default_is_an_idle_timeout() {
        assert_eq!(RequestTimeout::new(None), RequestTimeout::Idle(Duration::from_secs(60)));
        assert_eq!(RequestTimeout::new(Some(LIMIT)), RequestTimeout::Total(LIMIT));
    }

    #[tokio::test]
    async fn frames_postpone_only_an_idle_timeout() {
        for (timeout, is_postponed) in [(RequestTimeout::Idle(LIMIT), true), (RequestTimeout::Total(LIMIT), false)] {
            let deadline = Deadline::start(timeout);
            let first = deadline.at();
            let mut expired = std::pin::pin!(deadline.expired());
            let was_pending = futures::poll!(&mut expired).is_pending();

            sleep_until(first).await;
            deadline.watch(Full::new(Bytes::from("data"))).collect().await.unwrap();
            assert_eq!(deadline.at() > first, is_postponed, "{timeout:?}");

            // On a busy machine, it may have expired before the first poll.
            if was_pending {
                expired.await;
                assert!(Instant::now() >= deadline.at(), "{timeout:?}");
            }
        }
    }
}
