//! The database connections of one container. Most instances live for one request, so sessions outlive them.

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout};

use crate::{Error, Network, OPERATION_TIMEOUT, Result};

/// Maximum number of sessions of a container, on all servers of one kind together.
const MAX_SESSIONS: usize = 32;

/// Time after which an idle session is closed. It is also the interval at which that is checked.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Idle time after which a session is tested before its next use, because its server may be gone.
const TEST_AFTER: Duration = Duration::from_secs(1);

/// Maximum duration of that test.
const TEST_TIMEOUT: Duration = Duration::from_secs(2);

/// An authenticated session on a database server. Dropping it closes the connection.
#[async_trait]
pub(crate) trait PooledSession: Send + Sized + 'static {
    /// Server, credentials and options. A session is reused only for an equal address.
    type Address: PartialEq + Sync;

    /// Name of the kind of server, for messages.
    const PRODUCT: &'static str;

    /// Connects and logs in, within [`OPERATION_TIMEOUT`].
    async fn open(network: &dyn Network, address: &Self::Address) -> Result<Self>;

    fn address(&self) -> &Self::Address;

    /// Whether the connection is known to be closed, without asking the server.
    fn is_closed(&mut self) -> bool;

    /// Returns whether the server still responds.
    async fn ping(&mut self) -> bool;

    /// Rolls back the open transaction and removes the session's state. Returns whether nothing is left of it.
    async fn reset(&mut self) -> bool;

    /// Closes a session whose statement is still running.
    async fn cancel(self, network: &dyn Network);
}

/// The sessions of a container on one kind of server.
pub(crate) struct SessionPool<S> {
    network: Arc<dyn Network>,
    /// One permit for each session that is not idle.
    permits: Arc<Semaphore>,
    idle: Mutex<Idle<S>>,
}

struct Idle<S> {
    /// Sessions with the time of their return, oldest first.
    sessions: VecDeque<(S, Instant)>,
    /// Whether the task that closes old sessions is running.
    is_expiring: bool,
}

impl<S> fmt::Debug for SessionPool<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionPool").field("available", &self.permits.available_permits()).finish_non_exhaustive()
    }
}

impl<S: PooledSession> SessionPool<S> {
    /// Creates an empty pool.
    pub(crate) fn new(network: Arc<dyn Network>) -> Arc<Self> {
        let idle = Mutex::new(Idle { sessions: VecDeque::new(), is_expiring: false });
        Arc::new(Self { network, permits: Arc::new(Semaphore::new(MAX_SESSIONS)), idle })
    }

    /// Returns a session in its initial state. If all are in use, it waits for one.
    pub(crate) async fn lease(self: &Arc<Self>, address: &S::Address) -> Result<Lease<S>> {
        let permit = timeout(OPERATION_TIMEOUT, Arc::clone(&self.permits).acquire_owned()).await;
        let permit = permit.ok().and_then(std::result::Result::ok).ok_or_else(|| {
            Error::failed(
                format!("connect to {}", S::PRODUCT),
                format!("all {MAX_SESSIONS} connections of the container are in use"),
            )
        })?;

        let session = match self.reuse(address).await {
            Some(session) => session,
            None => S::open(&*self.network, address).await?,
        };
        Ok(Lease { held: Some((session, permit)), pool: Arc::clone(self), state: State::Ready })
    }

    fn idle(&self) -> MutexGuard<'_, Idle<S>> {
        self.idle.lock()
    }

    /// Takes the most recently used session of an address if it still works, or else makes room for a new one.
    async fn reuse(&self, address: &S::Address) -> Option<S> {
        let (mut session, since) = {
            let sessions = &mut self.idle().sessions;
            sessions.retain_mut(|(session, _)| !session.is_closed());
            let found = sessions.iter().rposition(|(session, _)| session.address() == address);
            let found = found.and_then(|index| sessions.remove(index));
            let excess = sessions.len().saturating_sub(self.permits.available_permits());
            sessions.drain(..excess);
            found?
        };

        let works = since.elapsed() < TEST_AFTER || timeout(TEST_TIMEOUT, session.ping()).await == Ok(true);
        works.then_some(session)
    }

    fn put_back(self: &Arc<Self>, session: S) {
        let mut idle = self.idle();
        idle.sessions.push_back((session, Instant::now()));
        if !std::mem::replace(&mut idle.is_expiring, true) {
            tokio::spawn(expire(Arc::downgrade(self)));
        }
    }
}

/// Closes old idle sessions until none is left.
async fn expire<S: PooledSession>(pool: Weak<SessionPool<S>>) {
    loop {
        sleep(IDLE_TIMEOUT).await;
        let Some(pool) = pool.upgrade() else { return };
        let mut idle = pool.idle();
        idle.sessions.retain(|(_, since)| since.elapsed() < IDLE_TIMEOUT);
        idle.is_expiring = !idle.sessions.is_empty();
        if !idle.is_expiring {
            return;
        }
    }
}

/// State of a leased session. It decides what happens to the session when the lease is dropped.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    /// It is reset and returns to the pool.
    Ready,
    /// Its statement is cancelled, and it is closed.
    Running,
}

/// A session that is in use.
pub(crate) struct Lease<S: PooledSession> {
    /// `None` only while the lease is dropped.
    held: Option<(S, OwnedSemaphorePermit)>,
    pool: Arc<SessionPool<S>>,
    pub(crate) state: State,
}

impl<S: PooledSession> fmt::Debug for Lease<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lease").finish_non_exhaustive()
    }
}

impl<S: PooledSession> Lease<S> {
    pub(crate) fn session(&mut self) -> Option<&mut S> {
        self.held.as_mut().map(|(session, _)| session)
    }
}

impl<S: PooledSession> Drop for Lease<S> {
    fn drop(&mut self) {
        let (Some((mut session, permit)), Ok(runtime)) = (self.held.take(), Handle::try_current()) else { return };
        let (pool, state) = (Arc::clone(&self.pool), self.state);
        runtime.spawn(async move {
            match state {
                State::Ready if timeout(OPERATION_TIMEOUT, session.reset()).await == Ok(true) => pool.put_back(session),
                State::Running => session.cancel(&*pool.network).await,
                State::Ready => drop(session),
            }
            drop(permit);
        });
    }
}
