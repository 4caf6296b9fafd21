//! Tasks of a guest: connections, requests and calls. They end with the guest, even in a shared worker.

use std::pin::pin;
use std::sync::Arc;

use hyper::rt::Executor;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio_util::task::TaskTracker;

use super::cancellation::Cancellation;

/// The tasks of one guest.
#[derive(Clone, Debug, Default)]
pub(super) struct GuestTasks {
    tracker: TaskTracker,
    cancellation: Arc<Cancellation>,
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
        // A cancelled task must not be polled: to a connection, its guest's end would look like the end of the response.
        let cancellation = Arc::clone(&self.cancellation);
        self.tracker.spawn_on(async move { cancellation.run(pin!(work)).await }, runtime)
    }

    /// Cancels all tasks, and waits until their resources are released.
    pub(super) async fn cancel_all(self) {
        self.cancellation.cancel();
        self.tracker.close();
        self.tracker.wait().await;
    }
}

impl<F: Future<Output: Send + 'static> + Send + 'static> Executor<F> for GuestTasks {
    fn execute(&self, work: F) {
        drop(self.spawn(work));
    }
}
