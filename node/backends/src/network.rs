//! The network through which backends reach their servers.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::net::TcpStream;

use crate::{Error, Result};

/// Maximum duration of one operation on a server, including the connection to it.
pub const OPERATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The network of a container. All connections go through it, so that they come from the pod's address.
#[async_trait]
pub trait Network: Send + Sync {
    /// Connects to a hostname or an IP address.
    async fn connect(&self, host: &str, port: u16) -> io::Result<TcpStream>;

    /// Returns a TLS configuration, without ALPN, that trusts the container's CAs.
    async fn tls(&self) -> io::Result<Arc<rustls::ClientConfig>>;

    /// Whether the calling process is itself in this network, so that a library can open its own sockets.
    fn is_local(&self) -> bool;
}

/// Runs an operation on `server` for at most [`OPERATION_TIMEOUT`].
///
/// # Errors
/// The operation failed or timed out.
pub async fn with_timeout<T>(server: &str, operation: impl Future<Output = Result<T>>) -> Result<T> {
    let result = tokio::time::timeout(OPERATION_TIMEOUT, operation).await;
    result.unwrap_or_else(|_| Err(Error::Timeout(server.to_owned())))
}
