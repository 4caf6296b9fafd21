//! The network of a container, as its outgoing requests and its backends use it.

use std::collections::HashSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use crypto::tls::ServerVerifier;
use parking_lot::Mutex;
use rustls::ClientConfig;
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::OnceCell;
use wasm_types::{ServiceNames, WorkerSpec};

use super::RemoteNetwork;
use super::failure::lookup_error;
use super::proxy::Proxies;
use super::target::without_brackets;
use super::trust_store::TrustStore;
use crate::output::Output;

/// Maximum number of messages about TLS and proxies in a container's log.
const MAX_REPORTS: usize = 32;

/// The routes and CAs of one container.
pub(crate) struct ContainerNetwork {
    /// Set if the process is in no network, as a shared worker.
    pub(super) remote: Option<Arc<dyn RemoteNetwork>>,
    pub(super) services: Option<ServiceNames>,
    pub(super) output: Output,
    /// Only for HTTP requests.
    pub(super) proxies: Proxies,
    trust_store: TrustStore,
    /// Holds the TLS sessions, so containers do not share it.
    tls: OnceCell<Arc<ClientConfig>>,
    reported: Mutex<HashSet<String>>,
}

impl ContainerNetwork {
    /// `spec` has the container's environment and directories, which select its CAs and proxies.
    pub(crate) fn new(spec: &WorkerSpec, output: &Output, remote: Option<Arc<dyn RemoteNetwork>>) -> Self {
        Self {
            remote,
            services: spec.services.clone(),
            output: output.clone(),
            proxies: Proxies::new(&spec.env),
            trust_store: TrustStore::new(&spec.env, &spec.preopens),
            tls: OnceCell::new(),
            reported: Mutex::default(),
        }
    }

    /// Writes a message to the container's log, unless it has one about this subject.
    pub(super) fn report_once(&self, subject: &str, message: &str) {
        let mut reported = self.reported.lock();
        if reported.len() < MAX_REPORTS && reported.insert(subject.to_owned()) {
            self.output.write_message(message);
        }
    }

    /// Connects to the first endpoint of a Service that accepts, or else to the host itself.
    async fn connect_to_service(&self, host: &str, port: u16) -> io::Result<TcpStream> {
        let endpoints = match &self.services {
            Some(services) => services.endpoints(host, port).await,
            None => Vec::new(),
        };

        let mut refused = None;
        for endpoint in endpoints {
            match self.connect_to_host(&endpoint.ip().to_string(), endpoint.port()).await {
                Err(error) => refused = Some(error),
                connected => return connected,
            }
        }
        match refused {
            Some(error) => Err(error),
            None => self.connect_to_host(host, port).await,
        }
    }

    async fn connect_to_host(&self, host: &str, port: u16) -> io::Result<TcpStream> {
        if let Some(remote) = &self.remote {
            return remote.connect(host, port).await;
        }

        let addresses: Vec<SocketAddr> =
            lookup_host((without_brackets(host), port)).await.map_err(lookup_error)?.collect();
        TcpStream::connect(addresses.as_slice()).await
    }

    async fn create_tls_config(&self) -> io::Result<Arc<ClientConfig>> {
        let roots = self.trust_store.load().await.map_err(io::Error::other)?;
        let builder = ServerVerifier::new(roots).client_config().map_err(io::Error::other)?;
        Ok(Arc::new(builder.with_no_client_auth()))
    }
}

#[async_trait]
impl backends::Network for ContainerNetwork {
    async fn connect(&self, host: &str, port: u16) -> io::Result<TcpStream> {
        let stream = self.connect_to_service(host, port).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    async fn tls(&self) -> io::Result<Arc<ClientConfig>> {
        // An error is not kept, because the volume with the bundle can still be updated.
        let config = self.tls.get_or_try_init(|| self.create_tls_config()).await;
        config.cloned().inspect_err(|error| self.report_once("CAs", &error.to_string()))
    }

    fn is_local(&self) -> bool {
        self.remote.is_none()
    }
}
