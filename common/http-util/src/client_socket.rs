//! The socket of a server's connection, whose options depend on the requests that arrive on it.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use http::Version;
use parking_lot::Mutex;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// The stream of a client.
#[derive(Debug)]
pub struct ClientSocket(Arc<Mutex<Socket>>);

/// Changes the options of a [`ClientSocket`] while it is open.
#[derive(Clone, Debug)]
pub struct SocketOptions(Weak<Mutex<Socket>>);

#[derive(Debug)]
struct Socket {
    stream: TcpStream,
    /// Whether closing it without a shutdown resets the connection.
    resets: bool,
}

impl ClientSocket {
    /// Wraps an accepted stream.
    pub fn new(stream: TcpStream) -> (Self, SocketOptions) {
        let socket = Arc::new(Mutex::new(Socket { stream, resets: false }));
        let options = SocketOptions(Arc::downgrade(&socket));
        (Self(socket), options)
    }
}

impl SocketOptions {
    /// Prepares for the response to a request. One of HTTP/1.0 can end with its connection, so only a reset tells its
    /// client that it was cut. The kernel also sends that if the process is killed.
    pub fn prepare_response(&self, version: Version) {
        if version <= Version::HTTP_10
            && let Some(socket) = self.0.upgrade()
        {
            let mut socket = socket.lock();
            socket.resets = socket.resets || SockRef::from(&socket.stream).set_linger(Some(Duration::ZERO)).is_ok();
        }
    }

    /// Keeps the kernel from buffering more than about twice this many received bytes.
    ///
    /// # Errors
    /// If the system call fails.
    pub fn limit_received(&self, bytes: usize) -> io::Result<()> {
        self.0.upgrade().map_or(Ok(()), |socket| SockRef::from(&socket.lock().stream).set_recv_buffer_size(bytes))
    }
}

impl AsyncRead for ClientSocket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for ClientSocket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0.lock().stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(self: Pin<&mut Self>, cx: &mut Context<'_>, all: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0.lock().stream).poll_write_vectored(cx, all)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut socket = self.0.lock();
        if std::mem::take(&mut socket.resets) {
            SockRef::from(&socket.stream).set_linger(None)?;
        }
        Pin::new(&mut socket.stream).poll_shutdown(cx)
    }
}
