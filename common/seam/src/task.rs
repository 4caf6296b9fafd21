//! A background task and its handle, and blocking work that a task waits for.

use futures::future::{AbortHandle, Abortable, FutureExt};
use tokio::sync::watch;

/// Handle to a task that [`crate::Seam::spawn`] started. Dropping it leaves the task running.
#[derive(Clone, Debug)]
pub struct Task {
    name: &'static str,
    abort: AbortHandle,
    ended: watch::Receiver<()>,
}

impl Task {
    /// Wraps a future so that the handle can abort it and wait for its end. Works with any executor.
    pub(crate) fn new<F>(name: &'static str, future: F) -> (Self, impl Future<Output = ()> + Send + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (abort, registration) = AbortHandle::new_pair();
        let (guard, ended) = watch::channel(());
        // An async block would need room for the future twice: where it is captured, and where it is awaited.
        let wrapped = Abortable::new(future, registration).map(move |outcome| {
            if outcome.is_err() {
                tracing::debug!(task = name, "task aborted");
            }
            drop(guard);
        });
        (Self { name, abort, ended }, wrapped)
    }

    /// The name given at the start.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Aborts the task at its next await.
    pub fn abort(&self) {
        self.abort.abort();
    }

    /// Waits until the task has finished, was aborted, or has panicked.
    pub async fn ended(&self) {
        let mut ended = self.ended.clone();
        while ended.changed().await.is_ok() {}
    }
}

/// Runs blocking work outside the async tasks, in the current tracing span. It needs tokio, and cannot be simulated.
pub async fn blocking<T: Send + 'static, E: Send + 'static>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, E> {
    let span = tracing::Span::current();
    match tokio::task::spawn_blocking(move || span.in_scope(work)).await {
        Ok(outcome) => outcome,
        // The work is never aborted, so only its own panic ends it without a result.
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}
