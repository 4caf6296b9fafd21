//! The proxy: workers, each with a thread and connections of its own, and the ports at which clients arrive.

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::future::BoxFuture;
use http_channel::handshake::{InvalidKey, ProxyKey};
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::sys::resource::{Resource, getrlimit};
use nix::sys::socket::{self, AddressFamily, Backlog, SockFlag, SockType, SockaddrStorage, setsockopt, sockopt};
use rustls::ClientConfig;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};

use crate::access_log::AccessLog;
use crate::activity::Activity;
use crate::drain::{Drain, DrainGuard};
use crate::filter::FilterConnections;
use crate::quota::{Quota, Slot, client_network};
use crate::rate_limit::RateLimiter;
use crate::server::{DISCARDS_MAX, Port, Server, http_config, tls_config};
use crate::table::Tables;
use crate::upstream::{IDLE_CHECK, Upstreams};
use http_util::unread_body::Discards;

/// Maximum number of connections and HTTP/2 streams of clients. One client's share stays below the number of ports from
/// which Linux connects to an endpoint.
const CONNECTIONS_MAX: usize = 32_768;
/// Open files of the process for each connection: the client's socket, the endpoint's, and an idle one.
const FILES_PER_CONNECTION: usize = 3;
/// Time for which a client may leave a response unread, or a connection unused.
const STALL_TIME: Duration = Duration::from_secs(60);
/// Seconds of silence after which the kernel checks that a client still exists.
const KEEPALIVE_IDLE: u32 = 60;
/// Connections that wait in the kernel.
const BACKLOG: i32 = 4096;
/// Connections that wait for their worker.
const QUEUE_MAX: usize = 1024;
/// Wait after an error of the system, such as too many open files.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// Limits that keep one client from starving the others.
#[derive(Clone, Copy, Debug)]
pub struct ClientLimits {
    /// Maximum number of connections and HTTP/2 streams. The last quarter is reserved for clients that have few.
    pub connections: usize,
    /// Time for which a client may leave a response unread, or a connection unused.
    pub stall_time: Duration,
}

impl Default for ClientLimits {
    fn default() -> Self {
        let files = getrlimit(Resource::RLIMIT_NOFILE).ok().and_then(|(limit, _)| usize::try_from(limit).ok());
        let connections = CONNECTIONS_MAX.min(files.unwrap_or(usize::MAX) / FILES_PER_CONNECTION);
        Self { connections, stall_time: STALL_TIME }
    }
}

/// A running proxy. It ends when it is dropped.
#[derive(Debug)]
pub struct Proxy {
    tables: Arc<ArcSwap<Tables>>,
    /// Notifies requests that wait for an endpoint.
    changes: watch::Sender<()>,
    access_log: Arc<OnceLock<AccessLog>>,
    workers: Arc<[Worker]>,
    quota: Arc<Quota<IpAddr>>,
    drain: Arc<Drain>,
    filter_keys: Arc<ArcSwap<Vec<ProxyKey>>>,
}

/// A port at which clients are accepted, until it is dropped. Dropping it closes this process's descriptor soon
/// after, and affects neither accepted connections nor other processes that have the socket.
#[derive(Debug)]
pub struct Listener {
    _open: oneshot::Sender<Infallible>,
    /// Address at which it listens.
    pub address: SocketAddr,
}

/// A client on the way to its worker.
type Accepted = (std::net::TcpStream, SocketAddr, Port, Slot<IpAddr>, DrainGuard);

/// A thread that serves connections.
#[derive(Debug)]
struct Worker {
    runtime: Handle,
    connections: Arc<AtomicUsize>,
    queue: mpsc::Sender<Accepted>,
}

impl Proxy {
    /// Starts the workers. `https_port` is the port to which clients without TLS are redirected, and `endpoint_tls` how
    /// endpoints are trusted that use TLS. `activity` learns which Services are used.
    ///
    /// # Errors
    /// If the system refuses a thread.
    pub fn start(
        workers: usize,
        https_port: u16,
        endpoint_tls: &ClientConfig,
        activity: &Activity,
    ) -> io::Result<Self> {
        Self::with_limits(workers, https_port, endpoint_tls, activity, ClientLimits::default())
    }

    /// Starts the workers like [`Proxy::start`], with other limits.
    ///
    /// # Errors
    /// If the system refuses a thread.
    pub fn with_limits(
        workers: usize,
        https_port: u16,
        endpoint_tls: &ClientConfig,
        activity: &Activity,
        limits: ClientLimits,
    ) -> io::Result<Self> {
        let quota = Quota::new(limits.connections);
        let limiter = RateLimiter::new();
        let tables: Arc<ArcSwap<Tables>> = Arc::default();
        let tls = Arc::new(tls_config(&tables).map_err(io::Error::other)?);
        let changes = watch::Sender::new(());
        let access_log: Arc<OnceLock<AccessLog>> = Arc::default();
        let drain: Arc<Drain> = Arc::default();
        let filter_keys: Arc<ArcSwap<Vec<ProxyKey>>> = Arc::default();
        let start = |_| {
            Worker::start(Server {
                tables: Arc::clone(&tables),
                upstreams: Arc::new(Upstreams::new(endpoint_tls, FilterConnections::new(Arc::clone(&filter_keys)))),
                http: http_config(limits.stall_time),
                stall_time: limits.stall_time,
                quota: Arc::clone(&quota),
                limiter: Arc::clone(&limiter),
                tls: Arc::clone(&tls),
                https_port,
                changes: changes.subscribe(),
                activity: activity.clone(),
                access_log: Arc::clone(&access_log),
                drain: Arc::clone(&drain),
                discards: Discards::new(DISCARDS_MAX),
            })
        };
        let workers = (0..workers.max(1)).map(start).collect::<io::Result<Vec<_>>>()?.into();
        Ok(Self { tables, changes, access_log, workers, quota, drain, filter_keys })
    }

    /// Replaces the routing tables. Requests that are being served are not affected.
    pub fn set_tables(&self, tables: Tables) {
        self.tables.store(Arc::new(tables));
        self.changes.send_replace(());
    }

    /// Turns the access log on for new requests. Only the first call has an effect.
    pub fn set_access_log(&self, log: AccessLog) {
        self.access_log.get_or_init(|| log);
    }

    /// Sets the Ed25519 seeds of the keys with which the proxy proves itself to HTTP filters on new connections. They are
    /// tried in order.
    ///
    /// # Errors
    /// If no key can be derived from one.
    pub fn set_filter_keys(&self, seeds: &[[u8; 32]]) -> Result<(), InvalidKey> {
        self.filter_keys.store(Arc::new(seeds.iter().map(ProxyKey::from_seed).collect::<Result<_, _>>()?));
        Ok(())
    }

    /// Accepts clients at a socket from [`bind`], which other processes may share. `port` is the one of the routing
    /// tables that they are for.
    ///
    /// # Errors
    /// If the descriptor is not a socket, or the system refuses to watch it.
    pub fn accept(&self, listener: std::net::TcpListener, port: u16, is_https: bool) -> io::Result<Listener> {
        self.accept_at(listener, Port { number: port, is_https, node: None })
    }

    pub(crate) fn accept_at(&self, listener: std::net::TcpListener, port: Port) -> io::Result<Listener> {
        let address = listener.local_addr()?;
        // Another process may take the connection that has woken this one up.
        fcntl(&listener, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;

        // On a worker's thread, its share of the clients needs no other thread to wake up.
        let runtime = self.workers.first().map_or_else(Handle::current, |worker| worker.runtime.clone());
        let _context = runtime.enter();
        let listener = TcpListener::from_std(listener)?;
        let (open, closed) = oneshot::channel();
        let (workers, quota) = (Arc::clone(&self.workers), Arc::clone(&self.quota));
        runtime.spawn(accept(listener, closed, workers, quota, Arc::clone(&self.tables), port, self.drain.guard()));
        Ok(Listener { _open: open, address })
    }

    /// Begins a graceful shutdown, which completes when all listeners are dropped and the last connection has ended. The
    /// proxy must be kept until then, and the caller limits the time.
    ///
    /// HTTP/2 clients get a GOAWAY frame. An HTTP/1 connection is closed only after its next response or the usual idle
    /// time, because a request may be on its way. Responses and upgraded connections run to their end.
    pub fn drain(&self) -> BoxFuture<'static, ()> {
        let drain = Arc::clone(&self.drain);
        drain.begin();
        let flushed = self.access_log.get().map(AccessLog::flush);
        Box::pin(async move {
            drain.completed().await;
            if let Some(flushed) = flushed {
                flushed.await;
            }
        })
    }
}

/// Creates a non-blocking, listening socket for [`Proxy::accept`]. Clients wait in its backlog until a proxy accepts them.
///
/// # Errors
/// If the address is taken, or not that of this machine.
pub fn bind(address: SocketAddr) -> io::Result<std::net::TcpListener> {
    let family = if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    let listener = socket::socket(family, SockType::Stream, SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC, None)?;
    setsockopt(&listener, sockopt::ReuseAddr, &true)?;
    // Accepted connections inherit it.
    setsockopt(&listener, sockopt::TcpNoDelay, &true)?;
    // Frees the slots of clients that vanish while an upgraded connection is idle.
    setsockopt(&listener, sockopt::KeepAlive, &true)?;
    setsockopt(&listener, sockopt::TcpKeepIdle, &KEEPALIVE_IDLE)?;
    if address.is_ipv6() {
        // The default depends on `net.ipv6.bindv6only`.
        setsockopt(&listener, sockopt::Ipv6V6Only, &false)?;
    }

    socket::bind(listener.as_raw_fd(), &SockaddrStorage::from(address))?;
    // `Backlog::new` refuses more than the C library's `SOMAXCONN`, which is 128 with musl.
    socket::listen(&listener, Backlog::new(BACKLOG).unwrap_or(Backlog::MAXALLOWABLE))?;
    Ok(listener.into())
}

/// Passes clients to the worker with the fewest connections, until the sender of `closed` is dropped.
async fn accept(
    listener: TcpListener,
    mut closed: oneshot::Receiver<Infallible>,
    workers: Arc<[Worker]>,
    quota: Arc<Quota<IpAddr>>,
    tables: Arc<ArcSwap<Tables>>,
    port: Port,
    guard: DrainGuard,
) {
    loop {
        let load = |worker: &&Worker| worker.connections.load(Ordering::Relaxed);
        let Some(worker) = workers.iter().min_by_key(load) else { return };
        // The task stops only here, where it holds no connection.
        let accepted = tokio::select! {
            biased;
            _ = &mut closed => return drop(listener),
            accepted = listener.accept() => accepted.and_then(|(stream, client)| Ok((stream.into_std()?, client))),
        };
        match accepted {
            Ok((stream, client)) => {
                let peer = port.node.unwrap_or(client.ip());
                let take =
                    if tables.load().trusted_proxies.contains(peer) { Quota::take_for_proxy } else { Quota::take };
                // Left in the kernel's queue, the connection would hold up those of other clients.
                let Some(slot) = take(&quota, client_network(peer)) else {
                    tracing::debug!(%client, "too many connections to Ingresses; closing a new one");
                    continue;
                };
                worker.connections.fetch_add(1, Ordering::Relaxed);
                if worker.queue.send((stream, client, port, slot, guard.clone())).await.is_err() {
                    return;
                }
            }
            Err(error) => {
                tracing::debug!(%error, "cannot accept a client of an Ingress; retrying");
                tokio::time::sleep(ACCEPT_RETRY).await;
            }
        }
    }
}

impl Worker {
    fn start(server: Server) -> io::Result<Self> {
        let (queue, mut clients) = mpsc::channel::<Accepted>(QUEUE_MAX);
        let connections: Arc<AtomicUsize> = Arc::default();
        let count = Arc::clone(&connections);
        let server = Arc::new(server);
        // Tasks of one thread never wait for another, which halves the cost of a request.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let serve = async move {
            let cleaner = Arc::clone(&server.upstreams);
            tokio::spawn(async move {
                loop {
                    tokio::time::sleep(IDLE_CHECK).await;
                    cleaner.close_idle();
                }
            });
            while let Some((stream, client, port, slot, guard)) = clients.recv().await {
                let (server, count) = (Arc::clone(&server), Arc::clone(&count));
                tokio::spawn(async move {
                    server.serve(stream, client, port, slot).await;
                    count.fetch_sub(1, Ordering::Relaxed);
                    drop(guard);
                });
            }
        };
        thread::Builder::new().name("ingress".to_owned()).spawn(move || runtime.block_on(serve))?;
        Ok(Self { runtime: handle, connections, queue })
    }
}
