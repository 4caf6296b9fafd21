//! Our runtime on a socket, for `crictl` and other CRI clients.
//!
//! All pods of the node are shown, those of the API too. Pods that CRI clients create have another
//! [`SandboxOwner`](runtime_contract::SandboxOwner): the agent ignores them, and clients cannot change its pods.
//!
//! Reading order: [`socket`] listens, [`runtime_service`] and [`images`] implement the services, [`pods`] and
//! [`containers`] create and remove, [`from_cri`] and [`to_cri`] convert, [`inventory`] finds pods and containers,
//! [`streaming`] has `exec`, `attach` and `port-forward`.

mod containers;
mod error;
mod events;
mod from_cri;
mod images;
mod inventory;
mod pods;
mod runtime_service;
mod socket;
mod stats;
mod streaming;
mod to_cri;

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::v1::image_service_server::ImageServiceServer;
use crate::v1::runtime_service_server::RuntimeServiceServer;
use async_trait::async_trait;
use file_io::file_tree::remove_tree;
use futures::future::LocalBoxFuture;
use runtime_contract::{Runtime, RuntimeError, SandboxConfig, SandboxId};
use std_ext::CollectBTree;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio_stream::wrappers::UnixListenerStream;

pub use socket::{SocketError, open_socket, remove_stale};
use streaming::StreamingServer;

/// Longest message, in bytes, as with containerd and CRI-O.
const MESSAGE_MAX: usize = 16 << 20;
/// Concurrent requests of one connection.
const REQUESTS_MAX: u32 = 256;

/// Configuration of the CRI server.
#[derive(Clone, Debug)]
pub struct ServeConfig {
    /// Socket, which only root may use.
    pub listen: PathBuf,
    /// Directory for the logs of containers whose client specifies none.
    pub logs: PathBuf,
    /// Directory of images.
    pub images: PathBuf,
}

/// Reason why the runtime cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The socket cannot be opened.
    #[error(transparent)]
    Socket(#[from] SocketError),
    /// The streaming server cannot listen on loopback.
    #[error("start the CRI streaming server on loopback: {0}")]
    Sessions(#[source] io::Error),
    /// The existing pods cannot be listed.
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    /// The log directory cannot be cleaned up.
    #[error("remove old logs in {dir}: {cause}")]
    Logs {
        /// Directory.
        dir: PathBuf,
        /// Cause.
        #[source]
        cause: io::Error,
    },
}

/// A pod's network namespace and addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NetworkAttachment {
    /// Network namespace; `None` for the node's.
    pub netns: Option<PathBuf>,
    /// One address per family, the primary one first.
    pub addresses: Vec<IpAddr>,
}

/// Pod network for pods of CRI clients.
#[async_trait]
pub trait PodNetwork: Send + Sync + Debug {
    /// Gives a pod its own network. `namespace` is set for pods with a user namespace, which owns it.
    async fn attach(&self, id: &SandboxId, namespace: Option<OwnedFd>) -> io::Result<NetworkAttachment>;

    /// Forwards the host ports of an attached pod. Fails if another pod has one of them.
    fn open_host_ports(&self, pod: &SandboxConfig) -> io::Result<()>;

    /// Removes a pod from the network, and closes its host ports. Succeeds if it has none.
    async fn detach(&self, id: &SandboxId) -> io::Result<()>;
}

/// The running server; stops when dropped. Pods keep running.
#[derive(Debug)]
pub struct Server {
    listen: PathBuf,
    tasks: [JoinHandle<()>; 2],
}

impl Drop for Server {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
        if let Err(error) = std::fs::remove_file(&self.listen) {
            tracing::debug!(%error, socket = %self.listen.display(), "cannot remove the CRI socket");
        }
    }
}

/// Implementation of CRI's runtime and image services.
#[derive(Clone, Debug)]
struct CriService {
    runtime: Arc<dyn Runtime>,
    network: Arc<dyn PodNetwork>,
    sessions: Arc<StreamingServer>,
    config: Arc<ServeConfig>,
    cpu_rates: Arc<stats::CpuRates>,
    /// Held while a pod or container is created, so that two of one name cannot both pass the check.
    creation_lock: Arc<Mutex<()>>,
}

impl Server {
    /// Opens the socket and serves it.
    ///
    /// # Errors
    /// Another process serves the socket, or a directory or address is not available.
    pub fn start(
        config: ServeConfig,
        runtime: Arc<dyn Runtime>,
        network: Arc<dyn PodNetwork>,
    ) -> LocalBoxFuture<'static, Result<Self, ServeError>> {
        Box::pin(async move {
            let pods = runtime.list_pod_sandboxes().await?.into_iter().map(|pod| pod.config.id.0);
            let cleaned = remove_stale_logs(&config.logs, &pods.collect_btree());
            cleaned.map_err(|cause| ServeError::Logs { dir: config.logs.clone(), cause })?;
            let listener = open_socket(&config.listen)?;
            let listen = config.listen.clone();
            let (sessions, streaming) =
                StreamingServer::serve(Arc::clone(&runtime)).await.map_err(ServeError::Sessions)?;
            let config = Arc::new(config);
            let cpu_rates = Arc::default();
            let creation_lock = Arc::default();
            let service = CriService { runtime, network, sessions, config, cpu_rates, creation_lock };
            let runtime_service = RuntimeServiceServer::new(service.clone()).max_decoding_message_size(MESSAGE_MAX);
            let image_service = ImageServiceServer::new(service).max_decoding_message_size(MESSAGE_MAX);
            let mut server = tonic::transport::Server::builder().max_concurrent_streams(REQUESTS_MAX);
            let router = server.add_service(runtime_service).add_service(image_service);
            let serving = tokio::spawn(async move {
                if let Err(error) = router.serve_with_incoming(UnixListenerStream::new(listener)).await {
                    tracing::error!(%error, "CRI server failed");
                }
            });
            Ok(Self { listen, tasks: [serving, streaming] })
        })
    }
}

/// Removes logs of pods that no longer exist, which only happens after a power cut.
fn remove_stale_logs(logs: &Path, pods: &BTreeSet<Arc<str>>) -> io::Result<()> {
    std::fs::create_dir_all(logs)?;
    for entry in std::fs::read_dir(logs)? {
        let entry = entry?;
        if !entry.file_name().to_str().is_some_and(|name| pods.contains(name)) {
            remove_tree(entry.path())?;
        }
    }
    Ok(())
}
