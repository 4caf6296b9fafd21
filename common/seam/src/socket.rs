//! Stream sockets by name: TCP in the real world, in-memory pipes in the simulated one.

use std::io;
use std::net::SocketAddr;

use nix::sys::socket::{setsockopt, sockopt};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::sim::HostId;
use crate::sim::net::{SimListener, SimNet};

/// TCP keepalive: after [`KEEPALIVE_IDLE`] seconds of silence, the kernel sends [`KEEPALIVE_COUNT`] probes,
/// [`KEEPALIVE_INTERVAL`] seconds apart, and then closes the connection.
const KEEPALIVE_IDLE: u32 = 30;
const KEEPALIVE_INTERVAL: u32 = 10;
const KEEPALIVE_COUNT: u32 = 3;
/// Connections that wait to be accepted.
const BACKLOG: u32 = 1024;

/// A connection.
pub type Stream = Box<dyn Connection>;

/// A bidirectional byte stream.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// Configures a TCP connection: small packets are sent at once, and keepalive probes detect a dead peer.
///
/// # Errors
/// Any I/O error.
pub fn configure_tcp(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    setsockopt(stream, sockopt::TcpKeepIdle, &KEEPALIVE_IDLE)?;
    setsockopt(stream, sockopt::TcpKeepInterval, &KEEPALIVE_INTERVAL)?;
    setsockopt(stream, sockopt::TcpKeepCount, &KEEPALIVE_COUNT)?;
    Ok(setsockopt(stream, sockopt::KeepAlive, &true)?)
}

/// Listens on a TCP address. `[::]` includes IPv4 whatever `net.ipv6.bindv6only` says, as in Kubernetes.
///
/// # Errors
/// If the address is in use, or not one of this machine.
pub fn listen_tcp(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => {
            let socket = TcpSocket::new_v6()?;
            setsockopt(&socket, sockopt::Ipv6V6Only, &false)?;
            socket
        }
    };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// A network. Clones are the same network.
#[derive(Clone, Debug)]
pub struct Sockets(Kind);

#[derive(Clone, Debug)]
enum Kind {
    Real,
    /// The simulated network, as seen by one host.
    Simulated(SimNet, HostId),
}

/// Accepts connections to one name.
#[derive(Debug)]
pub struct Listener(ListenerKind);

#[derive(Debug)]
enum ListenerKind {
    Real(TcpListener),
    Simulated(SimListener),
}

impl Sockets {
    /// The system's TCP stack.
    #[must_use]
    pub fn real() -> Self {
        Self(Kind::Real)
    }

    pub(crate) fn simulated(net: SimNet, host: HostId) -> Self {
        Self(Kind::Simulated(net, host))
    }

    /// Listens on a name: `address:port`, or any text in the simulated world.
    ///
    /// # Errors
    /// `AddrInUse` if the name is taken, or any other I/O error.
    pub async fn listen(&self, name: &str) -> io::Result<Listener> {
        Ok(Listener(match &self.0 {
            Kind::Real => ListenerKind::Real(TcpListener::bind(name).await?),
            Kind::Simulated(net, host) => ListenerKind::Simulated(net.listen(*host, name)?),
        }))
    }

    /// Connects to a name.
    ///
    /// # Errors
    /// `ConnectionRefused` if nobody listens on the name, or any other I/O error.
    pub async fn connect(&self, name: &str) -> io::Result<Stream> {
        Ok(match &self.0 {
            Kind::Real => {
                let stream = TcpStream::connect(name).await?;
                stream.set_nodelay(true)?;
                Box::new(stream)
            }
            Kind::Simulated(net, host) => Box::new(net.connect(*host, name).await?),
        })
    }
}

impl Listener {
    /// The name this listens on, with the port that the system chose if none was given.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn name(&self) -> io::Result<String> {
        match &self.0 {
            ListenerKind::Real(listener) => Ok(listener.local_addr()?.to_string()),
            ListenerKind::Simulated(listener) => Ok(listener.name().to_owned()),
        }
    }

    /// Waits for the next connection.
    ///
    /// # Errors
    /// Any I/O error.
    pub async fn accept(&mut self) -> io::Result<Stream> {
        Ok(match &mut self.0 {
            ListenerKind::Real(listener) => {
                let (stream, _) = listener.accept().await?;
                stream.set_nodelay(true)?;
                Box::new(stream)
            }
            ListenerKind::Simulated(listener) => Box::new(listener.accept().await?),
        })
    }
}
