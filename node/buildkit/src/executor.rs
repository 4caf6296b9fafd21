//! An executor for hyper whose tasks end with the connection that they belong to.

use tokio_util::sync::{CancellationToken, DropGuard};

/// Spawns the tasks of one connection.
#[derive(Clone, Debug)]
pub(crate) struct ScopedExecutor(CancellationToken);

impl ScopedExecutor {
    /// Returns an executor, and a guard that cancels all its tasks when it is dropped.
    pub(crate) fn new() -> (Self, DropGuard) {
        let token = CancellationToken::new();
        (Self(token.clone()), token.drop_guard())
    }
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for ScopedExecutor {
    fn execute(&self, task: F) {
        // A child token has its own list of waiters, so busy tasks do not contend for one lock.
        tokio::spawn(self.0.child_token().run_until_cancelled_owned(task));
    }
}
