//! Connection limit of a server: if all connections are in use, old ones are closed for new ones.
//!
//! A client that opens connections and sends no request holds each until the timeout for its head, and so does one that
//! keeps them alive between requests. Otherwise such connections would block all other clients, and probes, for as long.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

/// Wait for a connection to close, after which twice as many are asked. Those with a request in progress take longer.
const CLOSE_WAIT: Duration = Duration::from_millis(2);

/// Time for which a new connection is not evicted. A busy server may not have read its request yet.
const GRACE_PERIOD: Duration = Duration::from_secs(2);

/// Limit of a server's open connections.
#[derive(Debug)]
pub(super) struct ConnectionLimit {
    permits: Arc<Semaphore>,
    open: Mutex<OpenConnections>,
    next: AtomicU64,
}

/// The connections that have not been asked to close, oldest first.
#[derive(Debug, Default)]
struct OpenConnections {
    /// Those without a request so far, and the ends of their grace periods.
    unused: BTreeMap<u64, (Arc<Notify>, Instant)>,
    used: BTreeMap<u64, Arc<Notify>>,
}

impl OpenConnections {
    fn take_next_to_evict(&mut self, now: Instant) -> Option<Arc<Notify>> {
        match self.unused.first_entry().filter(|oldest| oldest.get().1 <= now) {
            Some(oldest) => Some(oldest.remove().0),
            None => self.used.pop_first().map(|(_, eviction)| eviction),
        }
    }
}

/// Permit of a connection, until it is dropped.
#[derive(Debug)]
pub(super) struct ConnectionPermit {
    limit: Arc<ConnectionLimit>,
    number: u64,
    is_used: AtomicBool,
    eviction: Arc<Notify>,
    _permit: OwnedSemaphorePermit,
}

impl ConnectionLimit {
    pub(super) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { permits: Arc::new(Semaphore::new(limit)), open: Mutex::default(), next: AtomicU64::new(0) })
    }

    /// Returns a permit for a new connection. If there is none, other connections are evicted until one has closed.
    pub(super) async fn acquire(self: &Arc<Self>) -> Option<ConnectionPermit> {
        let permit = match Arc::clone(&self.permits).try_acquire_owned() {
            Ok(permit) => permit,
            Err(_) => Box::pin(self.make_room()).await?,
        };
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let eviction = Arc::<Notify>::default();
        self.open.lock().unused.insert(number, (Arc::clone(&eviction), Instant::now() + GRACE_PERIOD));
        let is_used = AtomicBool::new(false);
        Some(ConnectionPermit { limit: Arc::clone(self), number, is_used, eviction, _permit: permit })
    }

    async fn make_room(&self) -> Option<OwnedSemaphorePermit> {
        let mut acquiring = std::pin::pin!(Arc::clone(&self.permits).acquire_owned());
        let mut count = 1_usize;
        loop {
            let evicted = self.evict(count);
            let wait = if evicted == 0 { GRACE_PERIOD / 8 } else { CLOSE_WAIT };
            if let Ok(permit) = timeout(wait, &mut acquiring).await {
                return permit.ok();
            }
            count = (2 * evicted).max(1);
        }
    }

    /// Asks up to `count` connections to close, and returns their number.
    fn evict(&self, count: usize) -> usize {
        let (mut open, now) = (self.open.lock(), Instant::now());
        std::iter::from_fn(|| open.take_next_to_evict(now)).take(count).inspect(|it| it.notify_one()).count()
    }
}

impl ConnectionPermit {
    /// Records a request.
    pub(super) fn mark_used(&self) {
        if self.is_used.swap(true, Ordering::Relaxed) {
            return;
        }
        let mut open = self.limit.open.lock();
        if let Some((eviction, _)) = open.unused.remove(&self.number) {
            open.used.insert(self.number, eviction);
        }
    }

    /// Whether the connection has had a request.
    pub(super) fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Relaxed)
    }

    /// Waits until the connection should close.
    pub(super) async fn evicted(&self) {
        self.eviction.notified().await;
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut open = self.limit.open.lock();
        open.unused.remove(&self.number);
        open.used.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn silent_connections_are_evicted_first_and_new_ones_never() {
        let limit = ConnectionLimit::new(3);
        let used = limit.acquire().await.unwrap();
        let silent = limit.acquire().await.unwrap();
        let new = limit.acquire().await.unwrap();
        used.mark_used();
        limit.open.lock().unused.get_mut(&silent.number).unwrap().1 = Instant::now();
        limit.open.lock().unused.get_mut(&new.number).unwrap().1 += Duration::from_secs(3600);

        let mut fourth = std::pin::pin!(limit.acquire());
        assert!(futures::poll!(&mut fourth).is_pending());
        assert!(silent.evicted().now_or_never().is_some() && used.evicted().now_or_never().is_none());

        tokio::select! {
            _ = &mut fourth => panic!("a new connection waits until another one closes"),
            () = used.evicted() => drop(used),
        }
        let fourth = fourth.await.unwrap();
        assert!(new.evicted().now_or_never().is_none());
        drop((fourth, silent, new));
        assert_eq!(limit.evict(usize::MAX), 0);
    }
}
