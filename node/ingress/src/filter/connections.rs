//! The connections of one thread to the workers of filters: one for each endpoint and namespace.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::ingress::annotations::Timeouts;
use arc_swap::ArcSwap;
use http::StatusCode;
use http_channel::Connection;
use http_channel::handshake::{self, Audience, HandshakeError, ProxyKey};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::OnceCell;
use tokio::time::timeout;

use super::{NOT_A_FILTER, bad_gateway};
use crate::body::RequestBody;
use crate::forward::Unanswered;

/// Time without a new exchange after which a connection is retired.
const IDLE_TIME: Duration = Duration::from_secs(60);
/// Longest wait for a worker's side of the handshake. Another endpoint is tried afterwards.
const HANDSHAKE_TIME: Duration = Duration::from_secs(15);

/// The way to a worker.
#[derive(Debug)]
pub(super) enum Link {
    Open(Connection<RequestBody>),
    /// It cannot be used, with the answer for the client unless it has just not accepted the connection.
    Failed(Option<Unanswered>),
}

/// A link, which all requests that arrive during its handshake wait for.
pub(super) type SharedLink = Arc<OnceCell<Link>>;

#[derive(Debug)]
struct Entry {
    /// The signature of a handshake is for one namespace.
    namespace: String,
    link: SharedLink,
    last_use: Instant,
}

#[derive(Debug)]
pub(crate) struct FilterConnections {
    /// The keys to sign with, in the order in which they are tried.
    keys: Arc<ArcSwap<Vec<ProxyKey>>>,
    entries: Mutex<BTreeMap<SocketAddr, Vec<Entry>>>,
}

impl Link {
    fn is_usable(&self) -> bool {
        match self {
            Self::Open(connection) => connection.is_usable(),
            Self::Failed(_) => false,
        }
    }
}

impl FilterConnections {
    pub(crate) fn new(keys: Arc<ArcSwap<Vec<ProxyKey>>>) -> Self {
        Self { keys, entries: Mutex::default() }
    }

    /// Retires connections that were not used for long.
    pub(crate) fn close_idle(&self) {
        let now = Instant::now();
        self.entries.lock().retain(|_, entries| {
            entries.retain(|entry| now < entry.last_use + IDLE_TIME && entry.link.get().is_none_or(Link::is_usable));
            !entries.is_empty()
        });
    }

    /// Returns the link to a worker, which is empty if it still has to be opened.
    pub(super) fn link(&self, audience: Audience<'_>, now: Instant) -> SharedLink {
        let mut entries = self.entries.lock();
        let entries = entries.entry(audience.address).or_default();
        let Some(entry) = entries.iter_mut().find(|entry| entry.namespace == audience.namespace) else {
            let link = SharedLink::default();
            entries.push(Entry { namespace: audience.namespace.to_owned(), link: Arc::clone(&link), last_use: now });
            return link;
        };

        if entry.link.get().is_some_and(|link| !link.is_usable()) {
            entry.link = SharedLink::default();
        }
        entry.last_use = now;
        Arc::clone(&entry.link)
    }

    /// Connects to a worker.
    pub(super) async fn open(&self, audience: Audience<'_>, timeouts: &Timeouts) -> Link {
        let (address, keys) = (audience.address, self.keys.load_full());
        let mut keys = keys.iter();
        loop {
            let mut stream = match connect(address, timeouts).await {
                Ok(stream) => stream,
                Err(error) => {
                    tracing::debug!(%error, %address, "cannot connect to a filter");
                    return Link::Failed(None);
                }
            };

            let handshake = handshake::connect(&mut stream, keys.next(), audience);
            let failure = match timeout(HANDSHAKE_TIME.min(timeouts.read), handshake).await {
                Ok(Ok(())) => return start(stream, address),
                // A worker keeps the key that it was started with, also after a rotation.
                Ok(Err(HandshakeError::WrongSignature)) if !keys.as_slice().is_empty() => continue,
                Ok(Err(HandshakeError::OtherProtocol)) => bad_gateway(NOT_A_FILTER),
                Ok(Err(error @ HandshakeError::Connection(_))) => bad_gateway(error),
                Ok(Err(error)) => bad_gateway(format_args!("its pod has refused the proxy: {error}")),
                Err(_) => (StatusCode::GATEWAY_TIMEOUT, "its pod did not answer the handshake in time\n".to_owned()),
            };
            return Link::Failed(Some(failure));
        }
    }
}

async fn connect(address: SocketAddr, timeouts: &Timeouts) -> std::io::Result<TcpStream> {
    let stream = timeout(timeouts.connect, TcpStream::connect(address)).await??;
    stream.set_nodelay(true).map(|()| stream)
}

/// Runs a connection whose handshake has succeeded.
fn start(stream: TcpStream, address: SocketAddr) -> Link {
    let (connection, mut driver) = Connection::to_filter();
    tokio::spawn(async move {
        if let Err(error) = driver.run(stream, drop).await {
            tracing::debug!(%error, %address, "connection to a filter ended");
        }
    });
    Link::Open(connection)
}
