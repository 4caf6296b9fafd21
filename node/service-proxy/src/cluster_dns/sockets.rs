//! The addresses on which the DNS server listens. The agent binds their sockets, or gets them from a running process.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use daemon::Sockets;
use dns::{BoundSockets, TCP_PREFIX, UDP_PREFIX};
use nix::sys::socket::{SockType, SockaddrStorage, getsockname, getsockopt, sockopt};
use seam::Seam;

use super::{NodeDns, PORT};

/// Wait before an address is tried again on which the server cannot listen.
const RETRY: Duration = Duration::from_secs(1);

/// The sockets of one of the node's addresses.
#[derive(Clone, Debug)]
pub(super) struct ListeningAddress {
    pub(super) udp: SocketAddr,
    pub(super) tcp: SocketAddr,
    pub(super) sockets: Sockets,
}

impl ListeningAddress {
    /// Listens on an address. If another program has the port on all addresses, the Service leads to another port.
    fn bind(address: IpAddr) -> io::Result<Self> {
        let bound = match BoundSockets::bind(SocketAddr::new(address, PORT)) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                tracing::info!(%address, "port 53 is in use; the DNS Service leads to another port");
                BoundSockets::bind(SocketAddr::new(address, 0))
            }
            result => result,
        }?;
        let sockets = [OwnedFd::from(bound.tcp)].into_iter().chain(bound.udp.into_iter().map(OwnedFd::from));
        Self::of(sockets.map(Arc::new)).pop().ok_or_else(|| io::ErrorKind::NotConnected.into())
    }

    /// Sorts sockets by their addresses. These come from the kernel, because a process may have sent the sockets. An address
    /// needs both protocols.
    pub(super) fn of(sockets: impl Iterator<Item = Arc<OwnedFd>>) -> Vec<Self> {
        let mut addresses: BTreeMap<IpAddr, (Option<SocketAddr>, Option<SocketAddr>, Sockets)> = BTreeMap::new();
        for socket in sockets {
            let Some((address, socket_type)) = describe(&socket) else { continue };
            let (udp, tcp, sockets) = addresses.entry(address.ip()).or_default();
            let (place, prefix) = match socket_type {
                SockType::Datagram => (udp, UDP_PREFIX),
                SockType::Stream => (tcp, TCP_PREFIX),
                _ => continue,
            };
            *place = Some(address);
            sockets.insert(format!("{prefix}{address}/{}", sockets.len()), socket);
        }
        addresses.into_values().filter_map(|(udp, tcp, sockets)| Some(Self { udp: udp?, tcp: tcp?, sockets })).collect()
    }
}

fn describe(socket: &OwnedFd) -> Option<(SocketAddr, SockType)> {
    let address: SockaddrStorage = getsockname(socket.as_raw_fd()).ok()?;
    let v4 = address.as_sockaddr_in().map(|address| SocketAddr::from(*address));
    let address = v4.or_else(|| address.as_sockaddr_in6().map(|address| SocketAddr::from(*address)))?;
    Some((address, getsockopt(socket, sockopt::SockType).ok()?))
}

/// Listens on the wanted addresses, beginning with the sockets of a running process.
pub(super) async fn listen(dns: &NodeDns, seam: &Seam, mut listening: Vec<ListeningAddress>) {
    let mut wanted = dns.0.wanted.subscribe();
    let mut is_new = true;
    loop {
        let addresses = wanted.borrow_and_update().clone();
        let before = listening.len();
        listening.retain(|open| addresses.contains(&open.udp.ip()));
        is_new |= listening.len() != before;

        let mut is_complete = true;
        for address in addresses {
            if listening.iter().any(|open| open.udp.ip() == address) {
                continue;
            }
            match ListeningAddress::bind(address) {
                Ok(open) => {
                    listening.push(open);
                    is_new = true;
                }
                Err(error) => {
                    tracing::warn!(%address, %error, "cannot listen for DNS queries; retrying");
                    is_complete = false;
                }
            }
        }
        if std::mem::take(&mut is_new) {
            dns.0.listening.send_replace(Some(listening.clone()));
        }

        // The sender lives as long as `dns`.
        let changed = wanted.changed();
        if is_complete {
            changed.await.unwrap_or_default();
        } else {
            seam.timeout(RETRY, changed).await.unwrap_or(Ok(())).unwrap_or_default();
        }
    }
}
