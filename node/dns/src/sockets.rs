//! The sockets of the DNS server. The agent binds them, and the DNS process serves them.

use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::fd::AsRawFd;

use nix::sys::socket::{
    AddressFamily, Backlog, SockFlag, SockType, SockaddrStorage, bind, listen, setsockopt, socket, sockopt,
};

/// Maximum number of UDP sockets of an address. The kernel spreads clients over them.
const SOCKETS_MAX: usize = 4;
/// Bytes of queries that wait in a socket.
const RECEIVE_BUFFER: usize = 1 << 20;

/// Bound, non-blocking sockets of one address. Queries wait in them until they are served.
#[derive(Debug)]
pub struct BoundSockets {
    /// Sockets for datagrams, which share a port.
    pub udp: Vec<UdpSocket>,
    /// Socket for connections.
    pub tcp: TcpListener,
}

impl BoundSockets {
    /// Listens on an address. The system chooses the ports if its port is 0.
    ///
    /// # Errors
    /// If the address does not exist or is in use.
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        let tcp = TcpListener::bind(address)?;
        tcp.set_nonblocking(true)?;
        // Connections wait here while a crashed process is replaced.
        listen(&tcp, Backlog::MAXCONN)?;

        let first = datagram_socket(address)?;
        let address = first.local_addr()?;
        let mut udp = vec![first];
        for _ in 1..parallelism() {
            udp.push(datagram_socket(address)?);
        }
        Ok(Self { udp, tcp })
    }
}

/// The number of UDP sockets of an address, and of the threads that can serve them at once.
pub(crate) fn parallelism() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from).min(SOCKETS_MAX)
}

/// Binds a socket that shares its address with others of this user.
fn datagram_socket(address: SocketAddr) -> io::Result<UdpSocket> {
    let family = if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
    let socket = socket(family, SockType::Datagram, flags, None)?;
    setsockopt(&socket, sockopt::ReusePort, &true)?;
    // The kernel may allow less.
    setsockopt(&socket, sockopt::RcvBuf, &RECEIVE_BUFFER)?;
    bind(socket.as_raw_fd(), &SockaddrStorage::from(address))?;
    Ok(socket.into())
}
