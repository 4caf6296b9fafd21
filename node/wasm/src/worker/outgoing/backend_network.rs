//! The network of a container, as its backends use it.

use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use tokio::net::TcpStream;

use super::send::{Network, Target};
use super::{RemoteNetwork, ServiceNames, TLS, read_authorities};

/// Connects backends in the same way as outgoing HTTP requests.
pub(in crate::worker) struct BackendNetwork {
    pub(in crate::worker) remote: Option<Arc<dyn RemoteNetwork>>,
    pub(in crate::worker) services: Option<ServiceNames>,
}

#[async_trait]
impl backends::Network for BackendNetwork {
    async fn connect(&self, host: &str, port: u16) -> io::Result<TcpStream> {
        let network = Network { remote: self.remote.as_deref(), services: self.services.as_ref() };
        let stream = network.connect(&Target { host: host.to_owned(), port, tls: false }).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    async fn tls(&self) -> io::Result<Arc<rustls::ClientConfig>> {
        let connector = TLS.get_or_try_init(read_authorities).await;
        Ok(Arc::clone(connector.map_err(|error| io::Error::other(error.to_string()))?.config()))
    }

    fn is_local(&self) -> bool {
        self.remote.is_none()
    }
}
