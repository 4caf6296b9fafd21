//! Cancellation of futures that are polled for every request.
//!
//! Unlike with a `CancellationToken`, a poll takes no lock, and work that ends in its first poll never registers a waker.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, Waker};

use tokio::sync::Notify;

/// A signal that ends futures. It cannot be taken back.
#[derive(Debug, Default)]
pub(super) struct Cancellation {
    is_cancelled: AtomicBool,
    waiters: Notify,
}

impl Cancellation {
    pub(super) fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::SeqCst);
        self.waiters.notify_waiters();
    }

    /// Runs a future to its end, or returns `None` once it is cancelled. It is not polled after that.
    pub(super) async fn run<F: Future>(&self, mut work: Pin<&mut F>) -> Option<F::Output> {
        // This is created before the flag is read, so it gets the notification of any cancellation that the flag misses.
        let mut notified = pin!(self.waiters.notified());
        let mut registered: Option<Waker> = None;

        poll_fn(|context| {
            if self.is_cancelled.load(Ordering::SeqCst) {
                return Poll::Ready(None);
            }
            if let Poll::Ready(output) = work.as_mut().poll(context) {
                return Poll::Ready(Some(output));
            }
            if registered.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
                return Poll::Pending;
            }

            registered = Some(context.waker().clone());
            notified.as_mut().poll(context).map(|()| None)
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::sync::Arc;

    use futures::FutureExt;

    use super::*;

    #[test]
    fn work_is_not_polled_after_a_cancellation() {
        let cancellation = Cancellation::default();
        assert_eq!(cancellation.run(pin!(ready(1))).now_or_never(), Some(Some(1)));

        cancellation.cancel();
        assert_eq!(cancellation.run(pin!(ready(1))).now_or_never(), Some(None));
    }

    #[test]
    fn a_cancellation_during_the_first_poll_is_not_lost() {
        let cancellation = Cancellation::default();
        let work = async {
            cancellation.cancel();
            pending::<()>().await;
        };
        assert_eq!(cancellation.run(pin!(work)).now_or_never(), Some(None));
    }

    #[tokio::test]
    async fn the_task_that_polled_last_is_woken() {
        let cancellation = Arc::new(Cancellation::default());
        let signal = Arc::clone(&cancellation);
        let mut waiting = Box::pin(async move { signal.run(pin!(pending::<()>())).await });
        assert!(futures::poll!(&mut waiting).is_pending());
        let task = tokio::spawn(waiting);
        tokio::task::yield_now().await;

        cancellation.cancel();
        assert_eq!(task.await.unwrap(), None);
    }
}
