//! Connection limit of a server: if all connections are in use, the oldest without a request is closed.
//!
//! A client that opens connections and sends no request holds each until the timeout for its head. Otherwise a thousand
//! such connections would block all other clients for as long.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::cancellation::Cancellation;

/// Limit of a server's open connections.
#[derive(Debug)]
pub(super) struct ConnectionLimit {
    permits: Arc<Semaphore>,
    /// Connections without a request so far, oldest first.
    idle: Mutex<BTreeMap<u64, Arc<Cancellation>>>,
    next: AtomicU64,
}

/// Permit of a connection, until it is dropped.
#[derive(Debug)]
pub(super) struct ConnectionPermit {
    limit: Arc<ConnectionLimit>,
    number: u64,
    eviction: Arc<Cancellation>,
    _permit: OwnedSemaphorePermit,
}

impl ConnectionLimit {
    pub(super) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { permits: Arc::new(Semaphore::new(limit)), idle: Mutex::default(), next: AtomicU64::new(0) })
    }

    /// Returns a permit for a new connection. If there is none, the oldest idle connection is evicted.
    pub(super) async fn acquire(self: &Arc<Self>) -> Option<ConnectionPermit> {
        let permit = match Arc::clone(&self.permits).try_acquire_owned() {
            Ok(permit) => permit,
            Err(_) => {
                if let Some((_, oldest)) = self.idle().pop_first() {
                    oldest.cancel();
                }
                Arc::clone(&self.permits).acquire_owned().await.ok()?
            }
        };
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let eviction = Arc::new(Cancellation::default());
        self.idle().insert(number, Arc::clone(&eviction));
        Some(ConnectionPermit { limit: Arc::clone(self), number, eviction, _permit: permit })
    }

    fn idle(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Cancellation>>> {
        self.idle.lock()
    }
}

impl ConnectionPermit {
    /// Marks the connection as used: it is not evicted any more.
    pub(super) fn mark_active(&self) {
        self.limit.idle().remove(&self.number);
    }

    /// Serves the connection; `None` if it is evicted.
    pub(super) fn unless_evicted<F: Future>(&self, serving: Pin<&mut F>) -> impl Future<Output = Option<F::Output>> {
        self.eviction.run(serving)
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.mark_active();
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::pin::pin;

    use super::*;

    async fn wait_for_eviction(permit: &ConnectionPermit) {
        permit.unless_evicted(pin!(pending::<()>())).await;
    }

    /// Whether the connection is evicted.
    async fn is_evicted(permit: &ConnectionPermit) -> bool {
        tokio::time::timeout(std::time::Duration::from_millis(10), wait_for_eviction(permit)).await.is_ok()
    }

    #[tokio::test]
    async fn oldest_idle_connection_is_evicted() {
        let limit = ConnectionLimit::new(3);
        let first = limit.acquire().await.unwrap();
        let second = limit.acquire().await.unwrap();
        let third = limit.acquire().await.unwrap();
        first.mark_active();
        let fourth = tokio::spawn({
            let limit = Arc::clone(&limit);
            async move { limit.acquire().await }
        });
        wait_for_eviction(&second).await;
        assert!(!fourth.is_finished(), "a new connection waits until another one closes");
        drop(second);
        let fourth = fourth.await.unwrap().unwrap();
        assert!(!is_evicted(&first).await && !is_evicted(&third).await && !is_evicted(&fourth).await);
        drop((first, third, fourth));
        assert!(limit.idle().is_empty());
    }
}
