//! Progress reports of the tasks of a build.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use tokio::sync::mpsc;

use crate::contract::{Event, Progress};
use crate::error::Result;

static NEXT_ID: AtomicU64 = AtomicU64::new(1);

/// A step, a transfer or an export, as the client sees it.
#[derive(Debug)]
pub struct Task {
    id: u64,
    progress: Progress,
    is_cached: AtomicBool,
}

impl Task {
    pub(crate) async fn start(progress: &Progress, name: impl Into<String>) -> Self {
        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        let task = Self { id, progress: progress.clone(), is_cached: AtomicBool::new(false) };
        task.send(Event::Started { task: id, name: name.into() }).await;
        task
    }

    /// Returns another handle, for work that continues after a cancellation.
    pub(crate) fn share(&self) -> Self {
        Self { id: self.id, progress: self.progress.clone(), is_cached: AtomicBool::new(false) }
    }

    /// Reports output of a process.
    pub async fn output(&self, is_error: bool, bytes: Bytes) {
        self.send(Event::Output { task: self.id, is_error, bytes }).await;
    }

    /// Reports an activity that has ended.
    pub(crate) async fn done(&self, activity: impl Into<String>, bytes: u64) {
        self.send(self.status(activity.into(), bytes, 0, true)).await;
    }

    /// Reports the progress of an activity, unless the client is behind.
    pub(crate) fn advance(&self, activity: &str, current: u64, total: u64) {
        drop(self.progress.try_send(self.status(activity.to_owned(), current, total, false)));
    }

    pub(crate) async fn warn(&self, message: impl Into<String>) {
        self.send(Event::Warning { task: self.id, message: message.into() }).await;
    }

    pub(crate) fn mark_cached(&self) {
        self.is_cached.store(true, Ordering::Relaxed);
    }

    /// Runs a transfer from or to a registry, and reports its progress.
    pub(crate) async fn track<F: Future>(
        &self,
        activity: &str,
        transfer: impl FnOnce(mpsc::Sender<registry_client::Progress>) -> F,
    ) -> F::Output {
        let (sender, mut receiver) = mpsc::channel(1);
        let (mut transfer, mut transferred) = (Box::pin(transfer(sender)), 0);
        let output = loop {
            tokio::select! {
                output = &mut transfer => break output,
                Some(progress) = receiver.recv() => {
                    transferred = progress.done;
                    self.advance(activity, progress.done, progress.total);
                }
            }
        };

        self.done(activity, transferred).await;
        output
    }

    /// Reports the end with this result, and passes it on.
    pub(crate) async fn finish<T>(&self, result: Result<T>) -> Result<T> {
        let error = result.as_ref().err().map(ToString::to_string);
        let is_cached = error.is_none() && self.is_cached.load(Ordering::Relaxed);
        self.send(Event::Finished { task: self.id, is_cached, error }).await;
        result
    }

    fn status(&self, activity: String, current: u64, total: u64, is_done: bool) -> Event {
        Event::Status { task: self.id, activity, current, total, is_done }
    }

    async fn send(&self, event: Event) {
        // A build does not depend on anybody watching it.
        drop(self.progress.send(event).await);
    }
}
