//! The graceful shutdown of a proxy: tells connections that it has begun, and waits until they have ended.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, Waker};

use http::header::CONNECTION;
use http::{HeaderValue, Response, StatusCode, Version};
use tokio::sync::{Notify, watch};

/// The state of a proxy's graceful shutdown.
#[derive(Debug, Default)]
pub(crate) struct Drain {
    has_begun: AtomicBool,
    beginning: Notify,
    /// Has a receiver for each guard.
    guards: watch::Sender<()>,
}

/// Keeps a drain from completing. Each listener and each connection has one.
#[derive(Clone, Debug)]
pub(crate) struct DrainGuard {
    _receiver: watch::Receiver<()>,
}

impl Drain {
    pub(crate) fn guard(&self) -> DrainGuard {
        DrainGuard { _receiver: self.guards.subscribe() }
    }

    pub(crate) fn begin(&self) {
        self.has_begun.store(true, Ordering::Relaxed);
        self.beginning.notify_waiters();
    }

    fn has_begun(&self) -> bool {
        self.has_begun.load(Ordering::Relaxed)
    }

    /// Waits until the drain has begun.
    pub(crate) async fn begun(&self) {
        let mut notified = pin!(self.beginning.notified());
        let mut registered: Option<Waker> = None;
        poll_fn(|context| {
            // Polling `notified` takes a lock that all workers share, and a connection is polled for each request.
            if !registered.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
                registered = Some(context.waker().clone());
                if notified.as_mut().poll(context).is_ready() {
                    return Poll::Ready(());
                }
            }
            if self.has_begun() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Waits until no guard is left.
    pub(crate) async fn completed(&self) {
        self.guards.closed().await;
    }

    /// During a drain, makes a response the last one of its HTTP/1 connection. `version` is that of the request.
    pub(crate) fn close_after<B>(&self, version: Version, response: &mut Response<B>) {
        if version != Version::HTTP_2 && self.has_begun() && response.status() != StatusCode::SWITCHING_PROTOCOLS {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            // hyper would add `keep-alive` to an HTTP/1.1 response for an HTTP/1.0 client.
            *response.version_mut() = version;
        }
    }
}
