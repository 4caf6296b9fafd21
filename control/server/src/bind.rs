//! Binds ports and reads keys before the store exists, because other members connect through the same ports.

use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use seam::Seam;
use store::{Transport, WaitStatus};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::audit::Audit;
use crate::certificate_metrics::CertificateFiles;
use crate::config::{self, ServerConfig, StartError};
use crate::keyring::Keyring;
use crate::listen::Listener;
use crate::member_transport::{self, IncomingConnections, MemberTransport};

/// A server with bound ports that does not serve yet. Clients of the API wait until it does. Dropping it closes the
/// ports.
pub struct BoundServer {
    pub(crate) config: ServerConfig,
    pub(crate) seam: Seam,
    pub(crate) keyring: Arc<Keyring>,
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) listener: Listener,
    /// Closes the ports when it is dropped.
    pub(crate) stop: DropGuard,
    /// Records requests, if there is a policy.
    pub(crate) audit: Option<Arc<Audit>>,
    incoming: Option<IncomingConnections>,
}

impl std::fmt::Debug for BoundServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BoundServer").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}

impl BoundServer {
    /// Reads the keys and binds all ports, or none.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn open(config: ServerConfig, seam: Seam) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let audit =
                config.audit.clone().map(|audit| Audit::start(audit, &seam)).transpose().map_err(StartError::Audit)?;
            let keyring = Arc::new(Keyring::open(&config, &seam)?);
            seam.metrics().register_collector(CertificateFiles(config.pki_dir.clone()));
            let (members, incoming) = member_transport::incoming_channel();
            let (sockets, addresses) = bind(&config.listen)?;
            let stop = CancellationToken::new();
            let listener = Listener::new(Arc::clone(&keyring), members, seam.clone(), stop.clone());
            for socket in sockets {
                seam.spawn("listener", listener.clone().accept(socket));
            }
            Ok(Self {
                config,
                seam,
                keyring,
                addresses,
                listener,
                stop: stop.drop_guard(),
                audit,
                incoming: Some(incoming),
            })
        })
    }

    /// The address at which other members reach this one; empty if it listens nowhere.
    #[must_use]
    pub fn address(&self) -> String {
        let reachable = config::reachable_addresses(&self.config.advertise, &self.addresses);
        reachable.first().map(ToString::to_string).unwrap_or_default()
    }

    /// The channel for the status of a store that waits for other members. Administrators get that status, and backups.
    #[must_use]
    pub fn wait_status(&self) -> watch::Sender<Option<WaitStatus>> {
        self.listener.wait_status.clone()
    }

    /// Connections between members, for the store; `None` if they have been taken before.
    pub fn transport(&mut self) -> Option<Arc<dyn Transport>> {
        Some(Arc::new(MemberTransport::new(Arc::clone(&self.keyring), self.incoming.take()?)))
    }
}

fn bind(addresses_to_bind: &[SocketAddr]) -> Result<(Vec<TcpListener>, Vec<SocketAddr>), StartError> {
    let mut sockets = Vec::new();
    let mut addresses = Vec::new();
    for address in addresses_to_bind {
        let error = |source| listen_error(*address, source);
        let socket = seam::socket::listen_tcp(*address).map_err(error)?;
        addresses.push(socket.local_addr().map_err(error)?);
        sockets.push(socket);
    }
    Ok((sockets, addresses))
}

fn listen_error(address: SocketAddr, source: std::io::Error) -> StartError {
    match source.kind() {
        std::io::ErrorKind::AddrInUse => StartError::PortInUse { address },
        _ => StartError::Listen { address, source },
    }
}
