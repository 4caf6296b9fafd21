//! Tasks of a guest: connections, requests and calls. They end with the guest, even in a shared worker.

use hyper::rt::Executor;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The tasks of one guest.
#[derive(Clone, Debug, Default)]
pub(super) struct GuestTasks {
    tracker: TaskTracker,
    cancelled: CancellationToken,
}

impl GuestTasks {
    /// Spawns a task. It returns `None` if the guest ends first.
    pub(super) fn spawn<F>(&self, work: F) -> JoinHandle<Option<F::Output>>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        self.spawn_on(work, &Handle::current())
    }

    /// Like [`GuestTasks::spawn`], on the runtime of any thread.
    pub(super) fn spawn_on<F>(&self, work: F, runtime: &Handle) -> JoinHandle<Option<F::Output>>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let cancelled = self.cancelled.clone();
        let task = async move {
            tokio::select! {
                // Cancellation first: if a connection polled its guest once more, the guest's end would look like the
                // end of the response.
                biased;
                () = cancelled.cancelled() => None,
                output = work => Some(output),
            }
        };
        self.tracker.spawn_on(task, runtime)
    }

    /// Cancels all tasks, and waits until their resources are released.
    pub(super) async fn cancel_all(self) {
        self.cancelled.cancel();
        self.tracker.close();
        self.tracker.wait().await;
    }
}

impl<F: Future<Output: Send + 'static> + Send + 'static> Executor<F> for GuestTasks {
    fn execute(&self, work: F) {
        drop(self.spawn(work));
    }
}
