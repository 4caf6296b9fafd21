//! Network of a pod in a shared worker: connections come from the pod's own addresses.

use std::io;
use std::net::{SocketAddr, TcpStream as StdTcpStream};

use futures::future::BoxFuture;
use tokio::net::{TcpSocket, TcpStream};
use wasm_host::outgoing::{RemoteNetwork, lookup_error};

use super::protocol::{DnsFiles, SocketKind};
use super::resolver;
use super::sockets::SocketFactory;

/// Connects from a pod's network.
pub(in crate::worker) struct PodNetwork {
    pub(super) sockets: SocketFactory,
    pub(super) names: DnsFiles,
}

impl RemoteNetwork for PodNetwork {
    fn connect<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<TcpStream>> {
        Box::pin(self.connect_to(host, port))
    }
}

impl PodNetwork {
    /// Tries all addresses of a name in order.
    async fn connect_to(&self, host: &str, port: u16) -> io::Result<TcpStream> {
        let addresses = match host.trim_start_matches('[').trim_end_matches(']').parse() {
            Ok(address) => vec![address],
            Err(_) => resolver::resolve(&self.names, &self.sockets, host).await.map_err(lookup_error)?,
        };
        let mut last_error = io::Error::from(io::ErrorKind::NotFound);
        for address in addresses {
            match connect(&self.sockets, SocketAddr::new(address, port)).await {
                Ok(stream) => return Ok(stream),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }
}

pub(super) async fn connect(sockets: &SocketFactory, address: SocketAddr) -> io::Result<TcpStream> {
    let kind = if address.is_ipv4() { SocketKind::Tcp4 } else { SocketKind::Tcp6 };
    let socket = StdTcpStream::from(sockets.create(kind).await?);
    TcpSocket::from_std_stream(socket).connect(address).await
}
