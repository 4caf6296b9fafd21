//! Requests to other members, over pooled connections and with timeouts.

mod multiplexed;
pub(crate) mod connection;
pub(crate) mod message;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use seam::socket::Stream;
use seam::{Elapsed, Seam};
use tokio::sync::oneshot;

use crate::format::MEMBER_HELLO;
use crate::member_id::MemberId;
use connection::{PeerConnection, send_message};
use message::{Hello, Request, Response};
use multiplexed::{MultiplexedConnection, QueuedRequest};

/// Connections between members. The implementation verifies with certificates that the other end is a member of the
/// same cluster; the store only uses the streams.
pub trait Transport: fmt::Debug + Send + Sync + 'static {
    /// Connects to another member's address.
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>>;

    /// Waits for the next connection from another member.
    fn accept(&self) -> BoxFuture<'_, io::Result<Stream>>;
}

/// Timeout for opening a connection.
const CONNECT_MAX: Duration = Duration::from_secs(1);

/// Maximum number of idle connections for entries per member; further ones are closed.
const IDLE_MAX: usize = 4;

/// A member to connect to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Peer {
    /// `None` for any member at the address.
    pub(crate) id: Option<MemberId>,
    pub(crate) address: String,
}

/// Connections to one member.
#[derive(Default)]
struct ConnectionPool {
    /// Carries all requests but entries.
    multiplexed: Option<MultiplexedConnection>,
    /// Idle connections for entries, which must not wait behind other requests.
    idle: Vec<PeerConnection>,
    /// Whether the last attempt to connect has failed.
    unreachable: bool,
}

/// Addresses of another member.
struct MemberAddress {
    /// The address in the membership.
    registered: String,
    /// The address to connect to, which differs if the member has announced a new one.
    current: String,
}

/// Connections to all other members.
pub(crate) struct Peers {
    pub(crate) seam: Seam,
    transport: Option<Arc<dyn Transport>>,
    cluster: u128,
    member_id: MemberId,
    pools: Mutex<BTreeMap<Peer, ConnectionPool>>,
    addresses: Mutex<BTreeMap<MemberId, MemberAddress>>,
}

impl fmt::Debug for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Peers")
            .field("member_id", &self.member_id)
            .field("transport", &self.transport)
            .finish_non_exhaustive()
    }
}

impl Peers {
    pub(crate) fn new(seam: Seam, transport: Option<Arc<dyn Transport>>, cluster: u128, member_id: MemberId) -> Self {
        Self { seam, transport, cluster, member_id, pools: Mutex::default(), addresses: Mutex::default() }
    }

    /// Connections through the same transport to the members of another cluster, in which this member has no id.
    pub(crate) fn for_cluster(&self, cluster: u128) -> Self {
        Self::new(self.seam.clone(), self.transport.clone(), cluster, 0)
    }

    fn lock_addresses(&self) -> MutexGuard<'_, BTreeMap<MemberId, MemberAddress>> {
        self.addresses.lock()
    }

    /// Sets the addresses of the membership. An announced address is kept until the registered one changes.
    pub(crate) fn set_addresses(&self, members: impl Iterator<Item = (MemberId, String)>) {
        let mut addresses = self.lock_addresses();
        let mut earlier = std::mem::take(&mut *addresses);
        for (id, registered) in members.filter(|(id, _)| *id != self.member_id) {
            let unchanged = earlier.remove(&id).filter(|address| address.registered == registered);
            addresses
                .insert(id, unchanged.unwrap_or_else(|| MemberAddress { current: registered.clone(), registered }));
        }
    }

    /// Makes new connections to a member use the address that it has announced.
    pub(crate) fn redirect(&self, id: MemberId, announced: &str) {
        if let Some(address) = self.lock_addresses().get_mut(&id).filter(|address| address.current != announced) {
            tracing::info!(id, old = address.current, new = announced, "member announced a new address");
            announced.clone_into(&mut address.current);
        }
    }

    /// The current addresses of the other members.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.lock_addresses().values().map(|address| address.current.clone()).collect()
    }

    /// Id of this member.
    pub(crate) fn member_id(&self) -> MemberId {
        self.member_id
    }

    fn with_pool<T>(&self, peer: &Peer, act: impl FnOnce(&mut ConnectionPool) -> T) -> T {
        act(self.pools.lock().entry(peer.clone()).or_default())
    }

    /// Closes the connections to all members but those for which `keep` returns true.
    pub(crate) fn retain(&self, keep: impl Fn(&Peer) -> bool) {
        self.pools.lock().retain(|peer, _| keep(peer));
    }

    /// Opens a connection. Logs when a member becomes unreachable, and when it is reachable again.
    async fn connect_and_log(&self, peer: &Peer, appends: bool) -> io::Result<PeerConnection> {
        let result = self.connect(peer, appends).await;
        let unreachable = result.is_err();
        let changed = self.with_pool(peer, |pool| std::mem::replace(&mut pool.unreachable, unreachable) != unreachable);
        if changed {
            match &result {
                Err(error) => tracing::warn!(%error, id = peer.id, address = peer.address, "member unreachable"),
                Ok(_) => tracing::info!(id = peer.id, address = peer.address, "member reachable again"),
            }
        }
        result
    }

    async fn connect(&self, peer: &Peer, appends: bool) -> io::Result<PeerConnection> {
        let Some(transport) = &self.transport else {
            return Err(io::Error::other("this member was started without a transport to others"));
        };
        let current = peer.id.and_then(|id| Some(self.lock_addresses().get(&id)?.current.clone()));
        let address = current.as_ref().unwrap_or(&peer.address);
        let stream = self.seam.timeout(CONNECT_MAX, transport.connect(address)).await;
        let mut connection = PeerConnection::new(stream.map_err(timed_out)??);
        let hello = Hello { cluster: self.cluster, from: self.member_id, to: peer.id, appends };
        send_message(&mut connection.writer, MEMBER_HELLO, &hello).await?;
        Ok(connection)
    }

    /// Returns a connection for entries, idle or new. See [`Self::keep_idle`].
    pub(crate) async fn append_connection(&self, peer: &Peer) -> io::Result<PeerConnection> {
        while let Some(mut connection) = self.with_pool(peer, |pool| pool.idle.pop()) {
            if connection.is_idle() {
                return Ok(connection);
            }
        }
        self.connect_and_log(peer, true).await
    }

    /// Returns an idle connection for entries to the pool.
    pub(crate) fn keep_idle(&self, peer: &Peer, connection: PeerConnection) {
        self.with_pool(peer, |pool| {
            if pool.idle.len() < IDLE_MAX {
                pool.idle.push(connection);
            }
        });
    }

    /// Sends a request and waits for the response.
    ///
    /// # Errors
    /// When no response arrives in time, or another member responds. The request may have been processed all the same.
    pub(crate) async fn call(
        self: &Arc<Self>,
        peer: &Peer,
        request: Request,
        timeout: Duration,
    ) -> io::Result<Response> {
        let connection = self.with_pool(peer, |pool| match &pool.multiplexed {
            Some(connection) if !connection.is_closed() => connection.clone(),
            _ => pool.multiplexed.insert(multiplexed::open(self, peer.clone())).clone(),
        });
        let (reply, response) = oneshot::channel();
        let exchange = async {
            connection.send(QueuedRequest { request, reply }).await.map_err(io::Error::other)?;
            match response.await.map_err(io::Error::other)?.map_err(io::Error::other)? {
                Response::Stranger(reason) => Err(io::Error::other(reason)),
                response => Ok(response),
            }
        };
        let result = self.seam.timeout(timeout, exchange).await.unwrap_or_else(|elapsed| Err(timed_out(elapsed)));
        result.inspect_err(|_| {
            // The connection may be dead without having ended, or lead to the machine that has taken over the member's
            // former address. The next request opens a new one.
            self.with_pool(peer, |pool| {
                pool.multiplexed = pool.multiplexed.take().filter(|newest| !newest.same_channel(&connection));
            });
        })
    }
}

pub(crate) fn timed_out(elapsed: Elapsed) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, elapsed)
}

/// An error for a response that doesn't match the request.
pub(crate) fn unexpected_response(response: &Response) -> io::Error {
    io::Error::other(format!("unexpected response: {response:?}"))
}
