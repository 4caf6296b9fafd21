//! The proxy: workers, each with a thread and connections of its own, and the ports at which clients arrive.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use arc_swap::ArcSwap;
use rustls::ClientConfig;
use tokio::net::{TcpListener, TcpSocket};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};

use crate::activity::Activity;
use crate::server::{Port, Server, http_config, tls_config};
use crate::table::Tables;
use crate::upstream::{IDLE_CHECK, Upstreams};

/// Connections of clients at one time. Further ones wait in the kernel.
const CONNECTIONS_MAX: usize = 32_768;
/// Connections that wait in the kernel.
const BACKLOG: u32 = 4096;
/// Connections that wait for their worker.
const QUEUE_MAX: usize = 1024;
/// Wait after an error of the system, such as too many open files.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// A running proxy. It ends when it is dropped.
#[derive(Debug)]
pub struct Proxy {
    tables: Arc<ArcSwap<Tables>>,
    /// Notifies requests that wait for an endpoint.
    changes: watch::Sender<()>,
    workers: Arc<[Worker]>,
}

/// A port at which clients are accepted, until it is dropped.
#[derive(Debug)]
pub struct Listener {
    task: tokio::task::JoinHandle<()>,
    /// Address at which it listens.
    pub address: SocketAddr,
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A thread that serves connections.
#[derive(Debug)]
struct Worker {
    runtime: Handle,
    connections: Arc<AtomicUsize>,
    queue: mpsc::Sender<(std::net::TcpStream, SocketAddr, Port)>,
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
        let tables: Arc<ArcSwap<Tables>> = Arc::default();
        let tls = Arc::new(tls_config(&tables).map_err(io::Error::other)?);
        let changes = watch::Sender::new(());
        let start = |_| {
            Worker::start(Server {
                tables: Arc::clone(&tables),
                upstreams: Arc::new(Upstreams::new(endpoint_tls)),
                http: http_config(),
                tls: Arc::clone(&tls),
                https_port,
                changes: changes.subscribe(),
                activity: activity.clone(),
            })
        };
        let workers = (0..workers.max(1)).map(start).collect::<io::Result<Vec<_>>>()?.into();
        Ok(Self { tables, changes, workers })
    }

    /// Replaces the routing tables. Requests that are being served are not affected.
    pub fn set_tables(&self, tables: Tables) {
        self.tables.store(Arc::new(tables));
        self.changes.send_replace(());
    }

    /// Accepts clients at an address. `port` is the one of the routing tables that they are for.
    ///
    /// # Errors
    /// If the address is taken, or not that of this machine.
    pub async fn listen(&self, address: SocketAddr, port: u16, is_https: bool) -> io::Result<Listener> {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(true)?;
        // Accepted connections inherit it.
        socket.set_nodelay(true)?;
        socket.bind(address)?;
        // On a worker's thread, its share of the clients needs no other thread to wake up.
        let runtime = self.workers.first().map_or_else(Handle::current, |worker| worker.runtime.clone());
        let _context = runtime.enter();
        let listener = socket.listen(BACKLOG)?;
        let address = listener.local_addr()?;
        let port = Port { number: port, is_https };
        let task = runtime.spawn(accept(listener, Arc::clone(&self.workers), port));
        Ok(Listener { task, address })
    }
}

/// Passes clients to the worker with the fewest connections.
async fn accept(listener: TcpListener, workers: Arc<[Worker]>, port: Port) {
    loop {
        let load = |worker: &&Worker| worker.connections.load(Ordering::Relaxed);
        let Some(worker) = workers.iter().min_by_key(load) else { return };
        if load(&worker) * workers.len() >= CONNECTIONS_MAX {
            tokio::time::sleep(ACCEPT_RETRY).await;
            continue;
        }
        let accepted = listener.accept().await.and_then(|(stream, client)| Ok((stream.into_std()?, client)));
        match accepted {
            Ok((stream, client)) => {
                worker.connections.fetch_add(1, Ordering::Relaxed);
                if worker.queue.send((stream, client, port)).await.is_err() {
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
        let (queue, mut clients) = mpsc::channel::<(std::net::TcpStream, SocketAddr, Port)>(QUEUE_MAX);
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
            while let Some((stream, client, port)) = clients.recv().await {
                let (server, count) = (Arc::clone(&server), Arc::clone(&count));
                tokio::spawn(async move {
                    server.serve(stream, client, port).await;
                    count.fetch_sub(1, Ordering::Relaxed);
                });
            }
        };
        thread::Builder::new().name("ingress".to_owned()).spawn(move || runtime.block_on(serve))?;
        Ok(Self { runtime: handle, connections, queue })
    }
}
