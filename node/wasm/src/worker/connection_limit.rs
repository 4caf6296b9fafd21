//! Connection limit of a server: if all connections are in use, old ones are closed for new ones.
//!
//! A client that opens connections and sends no request holds each until the timeout for its head, and so does one that
//! keeps them alive between requests. Otherwise such connections would block all other clients for as long.
//!
//! A new connection for which no room appears at once is refused. Left in the kernel's queue, it would hold up the probes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

/// Wait for a connection to close, after which twice as many are asked. Those with a request in progress take longer.
const CLOSE_WAIT: Duration = Duration::from_millis(2);

/// Maximum number of times that a new connection asks others to close.
const CLOSE_ATTEMPTS: u32 = 4;

/// Maximum number of connections beyond the limit that are being examined, and of those that are served as probes.
const MAX_SURPLUS: usize = 256;
const MAX_PROBES: usize = 8;

/// Longest wait for the request of a connection beyond the limit.
const REQUEST_WAIT: Duration = Duration::from_millis(100);

/// Bytes of that request that are examined.
const EXAMINED_BYTES: usize = 2048;

/// Response to a refused connection.
const REFUSAL: &[u8] =
    b"HTTP/1.1 503 Service Unavailable\r\nretry-after: 1\r\nconnection: close\r\ncontent-length: 20\r\n\r\ntoo many connections";

/// Time for which a new connection is not evicted. A busy server may not have read its request yet.
const GRACE_PERIOD: Duration = Duration::from_secs(2);

/// Limit of a server's open connections.
#[derive(Debug)]
pub(super) struct ConnectionLimit {
    permits: Arc<Semaphore>,
    surplus: Arc<Semaphore>,
    probes: Arc<Semaphore>,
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
        let [permits, surplus, probes] = [limit, MAX_SURPLUS, MAX_PROBES].map(|count| Arc::new(Semaphore::new(count)));
        Arc::new(Self { permits, surplus, probes, open: Mutex::default(), next: AtomicU64::new(0) })
    }

    /// Returns a permit for a new connection, if the limit allows one.
    pub(super) fn try_acquire(self: &Arc<Self>) -> Option<ConnectionPermit> {
        Arc::clone(&self.permits).try_acquire_owned().ok().map(|permit| self.register(permit))
    }

    /// Waits until another connection beyond the limit may be examined.
    pub(super) async fn acquire_surplus(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.surplus).acquire_owned().await.ok()
    }

    /// Returns a permit for a connection beyond the limit, if it is a probe or another one closes. Otherwise refuses it.
    pub(super) async fn admit_surplus(
        self: &Arc<Self>,
        stream: &TcpStream,
        is_probe: impl FnOnce(&[u8]) -> bool,
    ) -> Option<ConnectionPermit> {
        let mut head = [0; EXAMINED_BYTES];
        let length = timeout(REQUEST_WAIT, stream.peek(&mut head)).await.ok().and_then(Result::ok).unwrap_or_default();
        let permit = match is_probe(&head[..length]).then(|| Arc::clone(&self.probes).try_acquire_owned()) {
            Some(Ok(permit)) => Some(permit),
            Some(Err(_)) | None => self.make_room().await,
        };

        if permit.is_none() {
            // Closing a socket with unread data resets it, which could discard the response. The client may be gone.
            drop(stream.try_read(&mut head));
            drop(stream.try_write(REFUSAL));
        }
        permit.map(|permit| self.register(permit))
    }

    fn register(self: &Arc<Self>, permit: OwnedSemaphorePermit) -> ConnectionPermit {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let eviction = Arc::<Notify>::default();
        self.open.lock().unused.insert(number, (Arc::clone(&eviction), Instant::now() + GRACE_PERIOD));
        let is_used = AtomicBool::new(false);
        ConnectionPermit { limit: Arc::clone(self), number, is_used, eviction, _permit: permit }
    }

    async fn make_room(&self) -> Option<OwnedSemaphorePermit> {
        let mut acquiring = std::pin::pin!(Arc::clone(&self.permits).acquire_owned());
        for attempt in 0..CLOSE_ATTEMPTS {
            self.evict(1 << attempt);
            if let Ok(permit) = timeout(CLOSE_WAIT, &mut acquiring).await {
                return permit.ok();
            }
        }
        None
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
        let used = limit.try_acquire().unwrap();
        let silent = limit.try_acquire().unwrap();
        let new = limit.try_acquire().unwrap();
        used.mark_used();
        limit.open.lock().unused.get_mut(&silent.number).unwrap().1 = Instant::now();
        limit.open.lock().unused.get_mut(&new.number).unwrap().1 += Duration::from_secs(3600);

        let mut fourth = std::pin::pin!(limit.make_room());
        assert!(futures::poll!(&mut fourth).is_pending());
        assert!(silent.evicted().now_or_never().is_some() && used.evicted().now_or_never().is_none());

        assert!(fourth.await.is_none(), "nothing has closed");
        assert!(used.evicted().now_or_never().is_some());
        drop(used);
        let fourth = limit.try_acquire().unwrap();
        assert!(new.evicted().now_or_never().is_none());
        drop((fourth, silent, new));
        assert_eq!(limit.evict(usize::MAX), 0);
    }
}
