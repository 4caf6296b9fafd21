//! Sockets in the pods' networks. The shared worker is in none of them, so its shim creates the sockets.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::protocol::{FromShared, SocketKind};
use crate::worker::link::{FromWorker, Link};

/// Longest wait for a socket: the shim creates it at once unless it is busy.
const SOCKET_TIMEOUT: Duration = Duration::from_secs(30);

/// Sends messages of one guest to the shim.
#[derive(Clone, Debug)]
pub(in crate::worker) struct ShimSender {
    pub(super) link: Arc<AsyncFd<Arc<Link>>>,
    pub(super) guest: u64,
}

impl ShimSender {
    /// Sends a message that a worker of one container would send.
    pub(in crate::worker) async fn send_from_guest(&self, said: FromWorker) -> io::Result<()> {
        self.send(&FromShared::Said { guest: self.guest, said }).await
    }

    pub(super) async fn send(&self, message: &FromShared) -> io::Result<()> {
        self.link.async_io(Interest::WRITABLE, |link| link.send(message)).await
    }
}

/// Sockets that have been requested from another process.
#[derive(Debug, Default)]
pub(crate) struct PendingSockets {
    requests: Mutex<BTreeMap<u64, oneshot::Sender<io::Result<OwnedFd>>>>,
    next: AtomicU64,
}

impl PendingSockets {
    /// Returns the number of a new request, and its future result.
    pub(crate) fn expect(&self) -> (u64, oneshot::Receiver<io::Result<OwnedFd>>) {
        let (sender, result) = oneshot::channel();
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        self.requests().insert(number, sender);
        (number, result)
    }

    /// Completes a request. The caller may have stopped waiting.
    pub(crate) fn complete(&self, number: u64, result: io::Result<OwnedFd>) {
        if let Some(sender) = self.requests().remove(&number) {
            drop(sender.send(result));
        }
    }

    fn requests(&self) -> MutexGuard<'_, BTreeMap<u64, oneshot::Sender<io::Result<OwnedFd>>>> {
        self.requests.lock()
    }
}

/// Creates sockets in the network of a guest's pod.
#[derive(Clone, Debug)]
pub(super) struct SocketFactory {
    pub(super) shim: ShimSender,
    pub(super) pending: Arc<PendingSockets>,
}

impl SocketFactory {
    /// Creates a socket, neither bound nor connected.
    pub(super) async fn create(&self, kind: SocketKind) -> io::Result<OwnedFd> {
        let (number, result) = self.pending.expect();
        self.shim.send(&FromShared::Socket { guest: self.shim.guest, number, kind }).await?;
        let result = timeout(SOCKET_TIMEOUT, result).await.map_err(io::Error::from)?;
        result.unwrap_or_else(|_| Err(io::ErrorKind::BrokenPipe.into()))
    }
}
