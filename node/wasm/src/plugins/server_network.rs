//! Connections of plugins. Their process stands in no network, so the server connects for them.

use std::io;
use std::net::TcpStream as StdTcpStream;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use futures::future::BoxFuture;
use plugin_protocol::FromPlugins;
use tokio::net::TcpStream;
use tokio::net::unix::OwnedWriteHalf;
use tokio::sync::Mutex;
use wasm_host::outgoing::RemoteNetwork;

use super::child::send;
use crate::worker::shared::PendingSockets;

/// Connections that were requested from the server.
pub(super) struct RequestedConnections {
    sender: Arc<Mutex<OwnedWriteHalf>>,
    pending: PendingSockets,
}

impl RequestedConnections {
    /// `sender` leads to the server.
    pub(super) fn new(sender: &Arc<Mutex<OwnedWriteHalf>>) -> Arc<Self> {
        Arc::new(Self { sender: Arc::clone(sender), pending: PendingSockets::default() })
    }

    /// Passes the server's answer on.
    pub(super) fn complete(&self, number: u64, result: io::Result<OwnedFd>) {
        self.pending.complete(number, result);
    }
}

/// The server's network, as far as a plugin may reach it.
pub(super) struct ServerNetwork {
    pub(super) connections: Arc<RequestedConnections>,
    /// Number of the plugin.
    pub(super) plugin: u64,
}

impl RemoteNetwork for ServerNetwork {
    fn connect<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<TcpStream>> {
        Box::pin(async move {
            let (number, socket) = self.connections.pending.expect();
            let request = FromPlugins::Connect { number, plugin: self.plugin, host: host.to_owned(), port };
            send(&self.connections.sender, &request).await.map_err(io::Error::other)?;
            let socket = socket.await.unwrap_or_else(|_| Err(io::ErrorKind::BrokenPipe.into()))?;
            let stream = StdTcpStream::from(socket);
            stream.set_nonblocking(true)?;
            TcpStream::from_std(stream)
        })
    }

    fn remedy(&self) -> Option<&'static str> {
        Some("add it to spec.outgoingHosts of the Plugin")
    }
}
