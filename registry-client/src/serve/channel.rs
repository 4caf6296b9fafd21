//! Connections from the frontend to the backend, one for each request.
//!
//! The frontend has no address to connect to, so nobody else has one either. Instead the backend offers it one end of a
//! new socket pair over a channel, and offers the next when that is in use. The backend never reads from the channel, so
//! it gets no descriptor from the frontend, and shares none with it.

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use tokio::io::Interest;
use tokio::net::UnixStream;
use tokio::sync::{Mutex, mpsc};
use wasm_primitives::{receive_with_fds, send_with_fds};

use super::ACCEPT_PAUSE;

/// Offers a connection, and returns the backend's end when the frontend has written to it or closed it.
pub(super) async fn accept(channel: &UnixStream) -> io::Result<UnixStream> {
    let (own_end, frontend_end) = std::os::unix::net::UnixStream::pair()?;
    own_end.set_nonblocking(true)?;
    frontend_end.set_nonblocking(true)?;
    let own_end = UnixStream::from_std(own_end)?;

    channel.async_io(Interest::WRITABLE, || send_with_fds(channel.as_fd(), &[0], &[frontend_end.as_fd()])).await?;
    drop(frontend_end);
    own_end.readable().await?;
    Ok(own_end)
}

/// The frontend's source of connections.
#[derive(Debug)]
pub(super) struct Connector {
    sender: mpsc::Sender<OwnedFd>,
    /// Requests wait for the lock in the order of their arrival.
    offers: Mutex<mpsc::Receiver<OwnedFd>>,
}

impl Connector {
    pub(super) fn new() -> Self {
        let (sender, offers) = mpsc::channel(1);
        Self { sender, offers: Mutex::new(offers) }
    }

    /// Receives the backend's offers until it has stopped.
    pub(super) async fn receive_offers(&self, channel: &UnixStream) {
        loop {
            match channel.async_io(Interest::READABLE, || receive_with_fds::<1>(channel.as_fd(), &mut [0])).await {
                Ok((0, _)) => return,
                Ok((_, offers)) => {
                    for offer in offers {
                        // The receiver lives as long as the sender.
                        self.sender.send(offer).await.unwrap_or_default();
                    }
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot receive a connection to the registry's store");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Waits until the backend has room for another request.
    pub(super) async fn connect(&self) -> io::Result<UnixStream> {
        let offer = self.offers.lock().await.recv().await.ok_or(io::ErrorKind::NotConnected)?;
        UnixStream::from_std(offer.into())
    }
}
