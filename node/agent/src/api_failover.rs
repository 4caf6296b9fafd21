//! Connections to the API through any member of the control plane that answers.
//!
//! The agent's clients name one server, as usual. Their connections go to a member that answers. If it disappears or
//! stops working, its connections end, and the clients reconnect to another member, as after any broken connection.

mod requests;

use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::Uri;
use hyper_rustls::{FixedServerNameResolver, HttpsConnector};
use hyper_util::client::legacy::Client as Http;
use hyper_util::client::legacy::ResponseFuture;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::{TokioExecutor, TokioIo};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::client::retry::RetryPolicy;
use kube::client::{Body, ClientBuilder, ConfigExt, RustlsTlsError};
use kube::{Client, Config};
use parking_lot::{Mutex, MutexGuard};
use rustls_pki_types::ServerName;
use seam::Seam;
use serde::{Deserialize, Serialize};
use service_proxy::ServiceWatch;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tower::Service;
use tower::retry::RetryLayer;

use self::requests::RequestRecorder;

/// Timeout of a connection to a member: one that is cut off does not answer at all.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A name that the certificate of every API server contains.
const SERVER_NAME: &str = "kubernetes";
/// Name of the members file in the agent's directory, and the version of its format.
const FILE: &str = "members.json";
const VERSION: u32 = 1;

/// The members file.
#[derive(Debug, Serialize, Deserialize)]
struct MembersFile {
    version: u32,
    members: Vec<String>,
}

/// A connector that uses the first member that answers, and moves on to the next one on failure. Clones share their
/// state.
#[derive(Clone, Debug)]
pub(crate) struct FailoverConnector {
    seam: Seam,
    file: PathBuf,
    /// The member in the kubeconfig. It always stays in the list, because the addresses under which others know it may
    /// not be reachable from here.
    configured_member: String,
    members: Arc<Mutex<Members>>,
}

#[derive(Debug, Default)]
struct Members {
    /// `HOST:PORT` of each member; the first one is in use.
    addresses: VecDeque<String>,
    /// Ends all connections to the member in use.
    disconnect: CancellationToken,
}

/// Sends a request over the connections of one set of credentials.
type Transport = Arc<dyn Fn(http::Request<Body>) -> ResponseFuture + Send + Sync>;

/// Replaces the credentials of a client and all its clones. Requests that have begun keep their connections.
pub(crate) struct ClientCredentials {
    connector: FailoverConnector,
    transport: watch::Sender<Transport>,
}

impl std::fmt::Debug for ClientCredentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClientCredentials").finish_non_exhaustive()
    }
}

impl ClientCredentials {
    pub(crate) fn replace(&self, config: &Config) -> Result<(), kube::Error> {
        self.transport.send_replace(self.connector.transport(config)?);
        Ok(())
    }
}

/// Members of the control plane that an agent has stored in its directory, as `HOST:PORT`.
#[must_use]
pub fn known_members(dir: &Path) -> Vec<String> {
    let file = std::fs::read(dir.join(FILE)).ok().and_then(|text| serde_json::from_slice::<MembersFile>(&text).ok());
    file.filter(|file| file.version == VERSION).map(|file| file.members).unwrap_or_default()
}

/// Endpoints of the API's Service, as `HOST:PORT`. A remote member may advertise a loopback address, which is useless
/// here, so these are kept only if `near` is set: the configured server then runs on this machine.
fn api_members<'a>(slices: impl Iterator<Item = &'a EndpointSlice>, near: bool) -> Vec<String> {
    let of_api = |slice: &&EndpointSlice| {
        let service = slice.metadata.labels.as_ref().and_then(|labels| labels.get("kubernetes.io/service-name"));
        slice.metadata.namespace.as_deref() == Some("default") && service.is_some_and(|name| name == "kubernetes")
    };
    let mut members = Vec::new();
    for slice in slices.filter(of_api) {
        let port = slice.ports.iter().flatten().find_map(|port| u16::try_from(port.port?).ok());
        let addresses = slice.endpoints.iter().flatten().flat_map(|endpoint| &endpoint.addresses);
        let addresses = addresses.filter_map(|address| address.parse::<IpAddr>().ok());
        let addresses = addresses.filter(|address| near || !address.is_loopback());
        members.extend(
            port.into_iter().flat_map(|port| addresses.clone().map(move |ip| SocketAddr::new(ip, port).to_string())),
        );
    }
    members
}

fn is_watch(uri: &Uri) -> bool {
    uri.query().is_some_and(|query| query.split('&').any(|parameter| parameter == "watch=true"))
}

impl FailoverConnector {
    /// Starts with the kubeconfig's server, and the stored members.
    pub(crate) fn open(server: &Uri, dir: &Path, seam: Seam) -> Self {
        let port = server.port_u16().unwrap_or(443);
        let configured_member = format!("{}:{port}", server.host().unwrap_or_default());
        let connector = Self { seam, file: dir.join(FILE), configured_member, members: Arc::default() };
        connector.set_members(known_members(dir));
        connector
    }

    /// A client that connects through this connector.
    pub(crate) fn client(&self, config: &Config) -> Result<(Client, ClientCredentials), kube::Error> {
        let (namespace, base_uri) = (config.default_namespace.clone(), config.base_uri_layer());
        let (transport, current) = watch::channel(self.transport(config)?);
        let recorder = RequestRecorder::new(&self.seam);
        let http = tower::service_fn(move |request: http::Request<Body>| {
            let transport = Arc::clone(&*current.borrow());
            recorder.clone().send(request, move |request| transport(request))
        });
        let retrying = RetryLayer::new(RetryPolicy::server_retry());
        let client = ClientBuilder::new(http, namespace).with_layer(&retrying).with_layer(&base_uri).build();
        Ok((client, ClientCredentials { connector: self.clone(), transport }))
    }

    /// Requests share one HTTP/2 connection, so a burst of them needs no TLS handshakes. Each watch has a connection of its
    /// own, because a server allows only so many streams on one.
    fn transport(&self, config: &Config) -> Result<Transport, kube::Error> {
        let name = ServerName::try_from(SERVER_NAME).map_err(RustlsTlsError::InvalidServerName);
        let name = Arc::new(FixedServerNameResolver::new(name.map_err(kube::Error::RustlsTls)?));
        let tls = config.rustls_client_config()?;
        let [requests, watches] = [(true, "h2"), (false, "http/1.1")].map(|(is_http2, protocol)| {
            let mut tls = tls.clone();
            tls.alpn_protocols = vec![protocol.into()];
            let connector = HttpsConnector::new(self.clone(), tls, false, Arc::clone(&name) as _);
            Http::builder(TokioExecutor::new()).http2_only(is_http2).build::<_, Body>(connector)
        });
        Ok(Arc::new(move |request| if is_watch(request.uri()) { &watches } else { &requests }.request(request)))
    }

    /// Address of the member in the kubeconfig, unless a name stands for it.
    pub(crate) fn configured_address(&self) -> Option<SocketAddr> {
        self.configured_member.parse().ok()
    }

    fn members(&self) -> MutexGuard<'_, Members> {
        self.members.lock()
    }

    /// Whether the configured member runs on this machine, so that others may do so, too.
    fn is_local(&self) -> bool {
        let host = self.configured_member.rsplit_once(':').map_or("", |(host, _)| host.trim_matches(['[', ']']));
        host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
    }

    /// Replaces the members, except the configured one. The member in use stays in use if it is still listed.
    fn set_members(&self, advertised: Vec<String>) {
        let mut members: VecDeque<String> = [self.configured_member.clone()].into();
        members.extend(advertised.into_iter().filter(|member| *member != self.configured_member));
        let mut state = self.members();
        match state.addresses.front().and_then(|current| members.iter().position(|member| member == current)) {
            Some(at) => members.rotate_left(at),
            None => std::mem::take(&mut state.disconnect).cancel(),
        }
        state.addresses = members;
    }

    /// Updates the members from the API's Service, and stores them for the next start.
    pub(crate) async fn watch_members(self, services: ServiceWatch) {
        let is_near = self.is_local();
        let mut stored = Vec::new();
        let mut changes = services.changes();
        while changes.changed().await.is_ok() {
            changes.borrow_and_update();
            // A server on loopback publishes the cluster IP, which is no member: it leads to this agent's own relay.
            let Some(cluster_ip) = services.api_addresses().first().map(SocketAddr::ip) else { continue };
            let mut advertised = services.with_slices(|slices| api_members(slices, is_near));
            advertised.retain(|member| member.parse::<SocketAddr>().is_ok_and(|member| member.ip() != cluster_ip));
            if advertised.is_empty() || advertised == stored {
                continue;
            }
            self.set_members(advertised.clone());
            let write = serde_json::to_vec(&MembersFile { version: VERSION, members: advertised.clone() })
                .map_err(io::Error::from)
                .and_then(|text| self.seam.disk().write_durably(&self.file, &text));
            if let Err(error) = write {
                tracing::warn!(%error, file = %self.file.display(), "cannot store the members of the control plane");
            }
            stored = advertised;
        }
    }

    /// Moves on to the next member, if there is one, because the present one does not work.
    pub(crate) fn switch_member(&self) {
        let next = self.members().addresses.get(1).cloned();
        if let Some(next) = next {
            self.use_member(&next);
        }
    }

    /// Uses a member. The returned token ends its connections.
    fn use_member(&self, member: &str) -> CancellationToken {
        let mut state = self.members();
        if let Some(at) = state.addresses.iter().position(|address| address == member).filter(|at| *at > 0) {
            tracing::info!(member, before = state.addresses[0], "switching to another member of the control plane");
            state.addresses.rotate_left(at);
            std::mem::take(&mut state.disconnect).cancel();
        }
        state.disconnect.clone()
    }

    async fn connect(self) -> io::Result<TokioIo<MemberConnection>> {
        let members = self.members().addresses.clone();
        let mut failed = io::Error::from(io::ErrorKind::NotConnected);
        for member in members {
            let connected = self.seam.timeout(CONNECT_TIMEOUT, TcpStream::connect(&*member)).await;
            match connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
                Ok(stream) => {
                    seam::socket::configure_tcp(&stream)?;
                    let disconnected = Box::pin(self.use_member(&member).cancelled_owned());
                    return Ok(TokioIo::new(MemberConnection { stream, disconnected }));
                }
                Err(error) => failed = io::Error::new(error.kind(), format!("connect to {member}: {error}")),
            }
        }
        Err(failed)
    }
}

impl Service<Uri> for FailoverConnector {
    type Response = TokioIo<MemberConnection>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<TokioIo<MemberConnection>>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        Box::pin(self.clone().connect())
    }
}

/// A connection to a member, which ends when another one is used.
#[derive(Debug)]
pub(crate) struct MemberConnection {
    stream: TcpStream,
    disconnected: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl MemberConnection {
    fn stream(&mut self, cx: &mut Context<'_>) -> io::Result<Pin<&mut TcpStream>> {
        match self.disconnected.as_mut().poll(cx) {
            Poll::Ready(()) => Err(io::Error::new(io::ErrorKind::ConnectionAborted, "switched to another API server")),
            Poll::Pending => Ok(Pin::new(&mut self.stream)),
        }
    }
}

impl Connection for MemberConnection {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl AsyncRead for MemberConnection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.stream(cx)?.poll_read(cx, buffer)
    }
}

impl AsyncWrite for MemberConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.stream(cx)?.poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream(cx)?.poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests;
