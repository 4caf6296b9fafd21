//! Gives up on clients that do not read, like the `send_timeout` of nginx. A timer runs only while data waits for a client.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::rt::Executor;
use tokio::time::{Instant, Sleep};

tokio::task_local! {
    /// Whether the body of this task's HTTP/2 stream had a frame when it was polled, if that has just happened.
    static HAD_FRAME: Cell<Option<bool>>;
}

/// Limits the time for which one write is blocked.
#[derive(Debug)]
pub(crate) struct StallTimer {
    limit: Duration,
    is_running: bool,
    /// Created when a write blocks for the first time.
    sleep: Option<Pin<Box<Sleep>>>,
}

impl StallTimer {
    pub(crate) fn new(limit: Duration) -> Self {
        Self { limit, is_running: false, sleep: None }
    }

    /// Notes that a write has made progress.
    pub(crate) fn stop(&mut self) {
        self.is_running = false;
    }

    /// Notes that a write is blocked. Ready when that has lasted too long.
    pub(crate) fn poll_blocked(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let sleep = self.sleep.get_or_insert_with(|| Box::pin(tokio::time::sleep(self.limit)));
        if !std::mem::replace(&mut self.is_running, true) {
            sleep.as_mut().reset(Instant::now() + self.limit);
        }
        sleep.as_mut().poll(context)
    }
}

/// Runs the HTTP/2 streams of clients, and resets those whose flow-control window stays closed.
///
/// hyper neither reports that it waits for a window nor polls the body meanwhile. So a stream counts as blocked from the
/// moment its body returns a frame until the body is polled again.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StreamExecutor {
    pub limit: Duration,
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for StreamExecutor {
    fn execute(&self, stream: F) {
        let mut timer = StallTimer::new(self.limit);
        let watched = async move {
            let mut stream = pin!(stream);
            let mut is_blocked = false;
            poll_fn(|context| {
                if stream.as_mut().poll(context).is_ready() {
                    return Poll::Ready(());
                }
                if let Some(had_frame) = HAD_FRAME.with(Cell::take) {
                    is_blocked = had_frame;
                    timer.stop();
                }
                if is_blocked { timer.poll_blocked(context) } else { Poll::Pending }
            })
            .await;
        };
        tokio::spawn(HAD_FRAME.scope(Cell::new(None), watched));
    }
}

/// Tells the [`StreamExecutor`] that the body of the current task's stream was polled.
pub(crate) fn note_body_poll(had_frame: bool) {
    HAD_FRAME.try_with(|cell| cell.set(Some(had_frame))).ok();
}
