//! An in-memory network: named listeners, connections, and links that can be cut in one direction or both.
//!
//! It behaves like TCP. Data arrives in order and with a delay. A cut link holds back data and new connections until
//! it is restored. The end of a process closes its connections.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, duplex, split};
use tokio::sync::{mpsc, watch};

use super::{Executor, Host, HostId};
use crate::random::Random;

/// Bytes in flight in one direction of a connection, like a socket's buffer.
const BUFFER: usize = 64 * 1024;

/// Backlog of a listener: further connections wait.
const BACKLOG: usize = 128;

/// Minimum and maximum delay of a packet between two machines: the network of a rack.
const DELAY: (Duration, Duration) = (Duration::from_micros(50), Duration::from_micros(500));

/// The host whose tasks move the data. It is never killed.
const NETWORK_HOST: HostId = HostId::MAX;

/// Links, as pairs of source and destination.
type Links = BTreeSet<(HostId, HostId)>;

/// A simulated network. Clones are the same network.
#[derive(Clone, Debug)]
pub struct SimNet {
    listeners: Arc<Mutex<BTreeMap<String, ListenerEntry>>>,
    cut: watch::Sender<Links>,
    bytes_sent: Arc<Mutex<BTreeMap<(HostId, HostId), u64>>>,
    executor: Executor,
    random: Random,
}

#[derive(Clone, Debug)]
struct ListenerEntry {
    host: HostId,
    queue: mpsc::Sender<DuplexStream>,
}

/// Accepts connections to one name of a simulated network.
#[derive(Debug)]
pub(crate) struct SimListener {
    name: String,
    backlog: mpsc::Receiver<DuplexStream>,
}

impl SimNet {
    pub(super) fn new(executor: &Executor, random: Random) -> Self {
        Self {
            listeners: Arc::default(),
            cut: watch::Sender::default(),
            bytes_sent: Arc::default(),
            executor: executor.for_host(NETWORK_HOST),
            random,
        }
    }

    /// Holds back all data from one host to another. The other direction is unaffected.
    pub fn cut(&self, from: &Host, to: &Host) {
        self.cut.send_modify(|cut| {
            cut.insert((from.id(), to.id()));
        });
    }

    /// Number of bytes that have arrived from one host at another.
    #[must_use]
    pub fn bytes_sent(&self, from: &Host, to: &Host) -> u64 {
        let bytes_sent = self.bytes_sent.lock();
        bytes_sent.get(&(from.id(), to.id())).copied().unwrap_or(0)
    }

    /// Restores all links.
    pub fn heal(&self) {
        self.cut.send_modify(Links::clear);
    }

    fn lock_listeners(&self) -> MutexGuard<'_, BTreeMap<String, ListenerEntry>> {
        self.listeners.lock()
    }

    pub(crate) fn listen(&self, host: HostId, name: &str) -> io::Result<SimListener> {
        let mut listeners = self.lock_listeners();
        if listeners.get(name).is_some_and(|listener| !listener.queue.is_closed()) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        let (queue, backlog) = mpsc::channel(BACKLOG);
        listeners.insert(name.to_owned(), ListenerEntry { host, queue });
        Ok(SimListener { name: name.to_owned(), backlog })
    }

    pub(crate) async fn connect(&self, from: HostId, name: &str) -> io::Result<DuplexStream> {
        let find = || self.lock_listeners().get(name).cloned().ok_or(io::ErrorKind::ConnectionRefused);
        let to = find()?.host;
        self.delay((from, to)).await;
        self.delay((to, from)).await;
        let (client, client_end) = duplex(BUFFER);
        let (server_end, server) = duplex(BUFFER);
        find()?.queue.send(server).await.map_err(|_| io::ErrorKind::ConnectionRefused)?;
        let net = self.clone();
        self.executor.spawn(async move {
            let (client_reader, client_writer) = split(client_end);
            let (server_reader, server_writer) = split(server_end);
            let to_server = net.forward((from, to), client_reader, server_writer);
            let to_client = net.forward((to, from), server_reader, client_writer);
            if let Err(error) = futures::future::try_join(to_server, to_client).await {
                tracing::debug!(%error, "simulated connection failed");
            }
        });
        Ok(client)
    }

    /// Waits for the network's delay, and for the link to be restored if it is cut.
    async fn delay(&self, link: (HostId, HostId)) {
        self.executor.sleep(self.random.between(DELAY.0, DELAY.1)).await;
        // The sender lives as long as `self`.
        drop(self.cut.subscribe().wait_for(|cut| !cut.contains(&link)).await);
    }

    /// Forwards data in one direction until the end of the stream.
    async fn forward<R, W>(&self, link: (HostId, HostId), mut reader: R, mut writer: W) -> io::Result<()>
    where
        R: AsyncRead + Unpin,
        W: AsyncWrite + Unpin,
    {
        let mut buffer = vec![0; BUFFER];
        loop {
            let length = reader.read(&mut buffer).await?;
            self.delay(link).await;
            *self.bytes_sent.lock().entry(link).or_default() += length as u64;
            if length == 0 {
                return writer.shutdown().await;
            }
            writer.write_all(&buffer[..length]).await?;
        }
    }
}

impl SimListener {
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) async fn accept(&mut self) -> io::Result<DuplexStream> {
        self.backlog.recv().await.ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}
