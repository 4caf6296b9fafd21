//! Ports of the node that lead to containers.
//!
//! The kernel forwards the packets. A bound socket only keeps other programs from a port, and chooses free ones.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};

use network::contract::{PortAddress, Protocol};
use nix::sys::socket::{Backlog, Shutdown, listen, setsockopt, shutdown, sockopt};
use serde::{Deserialize, Serialize};
use tokio::net::TcpSocket;

use crate::error::{Error, Result};
use crate::spec::ports::{Binding, Port, Transport};

/// A port of the node, and the container's port that it leads to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PublishedPort {
    pub(crate) host: SocketAddr,
    pub(crate) port: Port,
}

/// A published port that no other program can take as long as this exists.
#[derive(Debug)]
pub(super) struct PortReservation {
    pub(super) port: PublishedPort,
    _socket: OwnedFd,
}

impl PublishedPort {
    pub(super) fn address(&self) -> PortAddress {
        let protocol = if self.port.transport == Transport::Tcp { Protocol::Tcp } else { Protocol::Udp };
        PortAddress { address: self.host.ip(), protocol, port: self.host.port() }
    }
}

impl PortReservation {
    /// Takes a port. The kernel chooses one for port 0.
    pub(super) fn of(PublishedPort { host, port }: PublishedPort) -> io::Result<Self> {
        let (host, socket) = match port.transport {
            Transport::Udp => UdpSocket::bind(host).and_then(|socket| Ok((socket.local_addr()?, socket.into())))?,
            Transport::Tcp => {
                let socket = if host.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
                if host.is_ipv6() {
                    setsockopt(&socket, sockopt::Ipv6V6Only, &true)?;
                }
                socket.bind(host).or_else(|_| bind_despite_closed_connections(&socket, host))?;
                (socket.local_addr()?, socket.as_fd().try_clone_to_owned()?)
            }
        };
        Ok(Self { port: PublishedPort { host, port }, _socket: socket })
    }
}

/// Binds a port that the closed connections of an earlier server still occupy. That needs `SO_REUSEADDR`, which lets
/// others bind the port too until the socket has listened once.
fn bind_despite_closed_connections(socket: &TcpSocket, address: SocketAddr) -> io::Result<()> {
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    listen(socket, Backlog::new(0)?)?;
    shutdown(socket.as_raw_fd(), Shutdown::Read)?;
    socket.set_reuseaddr(false)
}

/// Takes the ports for a container with these addresses.
pub(super) fn reserve(bindings: &[Binding], addresses: &[IpAddr]) -> Result<Vec<PortReservation>> {
    let all: IpAddr =
        if addresses.iter().any(IpAddr::is_ipv4) { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let reserve = |binding: &Binding| {
        let address = binding.address.unwrap_or(all);
        if address == Ipv6Addr::LOCALHOST || addresses.iter().all(|own| own.is_ipv4() != address.is_ipv4()) {
            return Err(Error::unsupported(format!(
                "publishing a port on {address}, which cannot be routed to the container"
            )));
        }

        let mut last_error = io::Error::from(io::ErrorKind::AddrInUse);
        for number in binding.host_ports.clone() {
            match PortReservation::of(PublishedPort { host: SocketAddr::new(address, number), port: binding.port }) {
                Ok(reservation) => return Ok(reservation),
                Err(error) => last_error = error,
            }
        }
        let cause = if last_error.kind() == io::ErrorKind::AddrInUse {
            "port is already allocated".into()
        } else {
            last_error.to_string()
        };
        Err(Error::system(format!("publish {}", SocketAddr::new(address, *binding.host_ports.start())))(cause))
    };
    bindings.iter().map(reserve).collect()
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_port_is_reserved_once_even_if_it_has_closed_connections() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = PublishedPort { host: server.local_addr().unwrap(), port: Port::parse("80").unwrap() };
        let _client = TcpStream::connect(port.host).unwrap();
        drop(server.accept().unwrap());
        assert!(PortReservation::of(port).is_err());

        drop(server);
        let _reservation = PortReservation::of(port).unwrap();

        assert!(PortReservation::of(port).is_err());
        assert!(TcpListener::bind(port.host).is_err());
        assert!(TcpStream::connect(port.host).is_err());
    }
}
