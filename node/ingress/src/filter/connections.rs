//! The connections of one thread to the workers of filters: one for each endpoint and namespace.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::ingress::annotations::Timeouts;
use arc_swap::ArcSwapOption;
use filter_protocol::Connection;
use filter_protocol::handshake::{self, Audience, HandshakeError, ProxyKey, Version};
use http::StatusCode;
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
/// Time for which an endpoint is taken to speak only version 1. Its container may restart with a newer worker.
const VERSION_1_TIME: Duration = Duration::from_secs(10);

/// The way to a worker.
#[derive(Debug)]
pub(super) enum Link {
    Open(Connection<RequestBody>),
    /// It spoke only version 1 at this time.
    Version1(Instant),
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
    key: Arc<ArcSwapOption<ProxyKey>>,
    entries: Mutex<BTreeMap<SocketAddr, Vec<Entry>>>,
}

impl Link {
    fn is_usable(&self, now: Instant) -> bool {
        match self {
            Self::Open(connection) => connection.is_usable(),
            Self::Version1(since) => now < *since + VERSION_1_TIME,
            Self::Failed(_) => false,
        }
    }
}

impl FilterConnections {
    pub(crate) fn new(key: Arc<ArcSwapOption<ProxyKey>>) -> Self {
        Self { key, entries: Mutex::default() }
    }

    /// Retires connections that were not used for long.
    pub(crate) fn close_idle(&self) {
        let now = Instant::now();
        self.entries.lock().retain(|_, entries| {
            entries.retain(|entry| {
                now < entry.last_use + IDLE_TIME && entry.link.get().is_none_or(|link| link.is_usable(now))
            });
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

        if entry.link.get().is_some_and(|link| !link.is_usable(now)) {
            entry.link = SharedLink::default();
        }
        entry.last_use = now;
        Arc::clone(&entry.link)
    }

    /// Makes the next request for a worker begin with a handshake.
    pub(super) fn forget(&self, audience: Audience<'_>) {
        if let Some(entries) = self.entries.lock().get_mut(&audience.address) {
            entries.retain(|entry| entry.namespace != audience.namespace);
        }
    }

    /// Connects to a worker.
    pub(super) async fn open(&self, audience: Audience<'_>, timeouts: &Timeouts) -> Link {
        let address = audience.address;
        let connecting = async {
            let stream = timeout(timeouts.connect, TcpStream::connect(address)).await??;
            stream.set_nodelay(true).map(|()| stream)
        };
        let mut stream = match connecting.await {
            Ok(stream) => stream,
            Err(error) => {
                tracing::debug!(%error, %address, "cannot connect to a filter");
                return Link::Failed(None);
            }
        };

        let key = self.key.load_full();
        let handshake = handshake::connect(&mut stream, key.as_deref(), audience);
        let failure = match timeout(HANDSHAKE_TIME.min(timeouts.read), handshake).await {
            Ok(Ok(Version::One)) => return Link::Version1(Instant::now()),
            Ok(Ok(Version::Two)) => {
                let (connection, driver) = Connection::of_proxy();
                tokio::spawn(async move {
                    if let Err(error) = driver.run(stream, drop).await {
                        tracing::debug!(%error, %address, "connection to a filter ended");
                    }
                });
                return Link::Open(connection);
            }
            Ok(Err(HandshakeError::OtherProtocol)) => bad_gateway(NOT_A_FILTER),
            Ok(Err(error @ HandshakeError::Connection(_))) => bad_gateway(error),
            Ok(Err(error)) => bad_gateway(format_args!("its pod has refused the proxy: {error}")),
            Err(_) => (StatusCode::GATEWAY_TIMEOUT, "its pod did not answer the handshake in time\n".to_owned()),
        };
        Link::Failed(Some(failure))
    }
}
