//! The built-in registry: serves push and pull by the OCI distribution specification 1.1 from a [`RepositoryStore`].

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use http_util::connection::{self, Handler, Stream};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use nix::sys::socket::{setsockopt, sockopt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;

mod access;
mod response;
mod route;
mod blobs;
mod service;
mod manifests;
mod uploads;

pub use access::{Access, AccessError, Rights};

use service::RegistryService;
use uploads::Uploads;

/// Connections that wait to be accepted.
const BACKLOG: u32 = 1024;
use crate::repositories::RepositoryStore;

/// Connections served at the same time; more wait to be accepted.
const CONNECTIONS_MAX: usize = 256;
/// Delay after a connection could not be accepted, so that a lack of file descriptors does not cause a busy loop.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Timeout of TLS handshakes and of reading the head of a request, and so also of idle connections.
const HEADER_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval at which abandoned uploads are removed.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);
/// Time that an upload waits for its next request.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(600);

/// Configuration of the registry.
#[derive(Debug)]
pub struct RegistryConfig {
    /// Address; port 0 picks a free one.
    pub listen: SocketAddr,
    /// Users and their permissions.
    pub access: Access,
    /// HTTPS instead of HTTP.
    pub tls: Option<Arc<rustls::ServerConfig>>,
    /// Most bytes that the registry stores.
    pub quota: Option<u64>,
    /// Time that an upload waits for its next request before it is removed.
    pub upload_timeout: Duration,
    /// Further names (`host[:port]`) of the registry, beside its address.
    pub hosts: Vec<String>,
}

impl RegistryConfig {
    /// Configures plain HTTP, with the same permissions for everybody.
    #[must_use]
    pub fn plain(listen: SocketAddr, rights: Rights) -> Self {
        let access = Access::everybody(rights);
        Self { listen, access, tls: None, quota: None, upload_timeout: UPLOAD_TIMEOUT, hosts: Vec::new() }
    }
}

/// A running registry. It stops when this is dropped.
#[derive(Debug)]
pub struct Registry {
    address: SocketAddr,
    task: tokio::task::JoinHandle<()>,
}

impl Registry {
    /// Starts to serve a store.
    ///
    /// # Errors
    /// When the address cannot be bound.
    pub fn start(config: RegistryConfig, store: Arc<RepositoryStore>) -> BoxFuture<'static, std::io::Result<Self>> {
        Box::pin(async move {
            let listener = listen(config.listen)?;
            let address = listener.local_addr()?;
            store.set_hosts(hosts(address, config.hosts));
            let uploads = Arc::new(Uploads::new(config.upload_timeout, config.quota));
            let uses_tls = config.tls.is_some();
            let service = Arc::new(RegistryService { store, uploads, access: config.access, uses_tls });
            let task = tokio::spawn(accept(listener, config.tls.map(TlsAcceptor::from), service));
            Ok(Self { address, task })
        })
    }

    /// Address on which it listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Names of a registry at this address: the configured ones, its address, and those of loopback if it listens there.
fn hosts(address: SocketAddr, configured: Vec<String>) -> Vec<String> {
    let port = address.port();
    let is_local = address.ip().is_loopback() || address.ip().is_unspecified();
    let loopback = ["localhost", "127.0.0.1", "[::1]"].map(|host| format!("{host}:{port}"));
    let address_name = (!address.ip().is_unspecified()).then(|| address.to_string());
    configured.into_iter().chain(address_name).chain(loopback.into_iter().filter(|_| is_local)).collect()
}

/// Listens on an address. `[::]` includes IPv4 whatever `net.ipv6.bindv6only` says.
fn listen(address: SocketAddr) -> std::io::Result<TcpListener> {
    let socket = if address.is_ipv6() { TcpSocket::new_v6() } else { TcpSocket::new_v4() }?;
    if address.is_ipv6() {
        setsockopt(&socket, sockopt::Ipv6V6Only, &false)?;
    }
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

async fn accept(listener: TcpListener, tls: Option<TlsAcceptor>, service: Arc<RegistryService>) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    // The tasks of connections belong to this set, so that they stop with the registry.
    let mut connections = tokio::task::JoinSet::new();
    let mut expiry = tokio::time::interval(EXPIRY_INTERVAL.min(service.uploads.timeout()));
    loop {
        let connection = async {
            // The semaphore is never closed.
            let slot = Arc::clone(&slots).acquire_owned().await.ok();
            (listener.accept().await, slot)
        };
        let (accepted, slot) = tokio::select! {
            connection = connection => connection,
            _ = expiry.tick() => {
                service.uploads.expire();
                continue;
            }
        };
        let stream = match accepted {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection to the registry");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        while connections.try_join_next().is_some() {}
        let tls = tls.clone();
        let service = Arc::clone(&service);
        connections.spawn(async move {
            serve_connection(stream, tls, service).await;
            drop(slot);
        });
    }
}

async fn serve_connection(stream: TcpStream, tls: Option<TlsAcceptor>, service: Arc<RegistryService>) {
    let Some(tls) = tls else { return serve_http(Box::new(stream), service).await };
    match tokio::time::timeout(HEADER_TIMEOUT, tls.accept(stream)).await {
        Ok(Ok(stream)) => serve_http(Box::new(stream), service).await,
        Ok(Err(error)) => tracing::debug!(%error, "TLS handshake failed"),
        Err(elapsed) => tracing::debug!(%elapsed, "TLS handshake timed out"),
    }
}

async fn serve_http(stream: Stream, service: Arc<RegistryService>) {
    let handler = Handler::new(move |request| {
        let service = Arc::clone(&service);
        async move { service.respond(request).await }
    });
    let mut server = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
    server.http1().timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT);
    if let Err(error) = connection::serve(&server, stream, handler).await {
        tracing::debug!(%error, "connection to the registry failed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::image_builder::{ImageFile, linux_image};
    use crate::manifest::ProcessConfig;
    use crate::{BlobStore, Client, ClientConfig, PullError};

    async fn registry() -> (tempfile::TempDir, Registry, Arc<RepositoryStore>) {
        drop(rustls::crypto::ring::default_provider().install_default());
        let dir = tempfile::tempdir().unwrap();
        let blobs = Arc::new(BlobStore::open(&dir.path().join("blobs")).unwrap());
        let store = Arc::new(RepositoryStore::open(&dir.path().join("shelf"), blobs).unwrap());
        let file = ImageFile { path: "hello".into(), mode: 0o755, content: vec![7; 100_000] };
        let digest = linux_image(store.blobs(), &[file], ProcessConfig::default()).unwrap();
        store.publish("hello", "1", &digest).unwrap();
        let config = RegistryConfig::plain("127.0.0.1:0".parse().unwrap(), Rights::Pull);
        let registry = Registry::start(config, Arc::clone(&store)).await.unwrap();
        (dir, registry, store)
    }

    #[tokio::test]
    async fn a_published_image_can_be_pulled_by_tag_and_by_digest() {
        let (_dir, registry, store) = registry().await;
        let client = Client::new(ClientConfig::default());
        let here = tempfile::tempdir().unwrap();
        let blobs = Arc::new(BlobStore::open(here.path()).unwrap());
        let by_tag = format!("{}/hello:1", registry.address()).parse().unwrap();
        let (progress, mut readings) = tokio::sync::mpsc::channel(64);
        let pulled = client.pull(&by_tag, None, &blobs, Some(progress)).await.unwrap();
        let tagged = store.resolve_tag(&"hello".parse().unwrap(), &"1".parse().unwrap()).unwrap();
        assert_eq!(Some(&pulled.digest), tagged.as_ref());
        assert!(pulled.manifest.layers.iter().all(|layer| blobs.has(&layer.digest)));
        let mut last_report = None;
        while let Some(report) = readings.recv().await {
            last_report = Some(report);
        }
        assert!(last_report.is_some_and(|last_report| last_report.done == last_report.total));
        let by_digest = by_tag.pinned(&pulled.digest);
        assert_eq!(client.pull(&by_digest, None, &blobs, None).await.unwrap(), pulled);
    }

    #[tokio::test]
    async fn a_missing_image_and_an_altered_one_give_different_errors() {
        let (_dir, registry, store) = registry().await;
        let client = Client::new(ClientConfig::default());
        let here = tempfile::tempdir().unwrap();
        let blobs = Arc::new(BlobStore::open(here.path()).unwrap());
        let missing = format!("{}/hello:2", registry.address()).parse().unwrap();
        let outcome = client.pull(&missing, None, &blobs, None).await;
        assert!(matches!(outcome, Err(PullError::NotFound { .. })), "{outcome:?}");
        let good = format!("{}/hello:1", registry.address()).parse().unwrap();
        let layer = client.pull(&good, None, &blobs, None).await.unwrap().manifest.layers[0].clone();
        let altered = vec![0; usize::try_from(layer.size).unwrap()];
        std::fs::write(store.blobs().path(&layer.digest), altered).unwrap();
        std::fs::remove_file(blobs.path(&layer.digest)).unwrap();
        let outcome = client.pull(&good, None, &blobs, None).await;
        assert!(matches!(&outcome, Err(PullError::Mismatch { wanted, .. }) if *wanted == layer.digest), "{outcome:?}");
        assert!(!blobs.has(&layer.digest));
    }
}
