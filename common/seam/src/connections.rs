//! A list of open connections, through which they can be closed whichever task uses them, even after an HTTP upgrade.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use futures::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Open connections, each with a description `P` of its peer.
#[derive(Debug)]
pub struct Connections<P>(Mutex<Vec<Weak<ConnectionHandle<P>>>>);

impl<P> Default for Connections<P> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<P> Connections<P> {
    /// Lists a connection until the returned stream is dropped.
    pub fn track<S>(&self, stream: S, peer: P) -> TrackedStream<S, P> {
        let handle = Arc::new(ConnectionHandle { peer, is_closed: AtomicBool::new(false), reader: AtomicWaker::new() });
        let mut handles = self.0.lock();
        if handles.len() == handles.capacity() {
            handles.retain(|handle| handle.strong_count() > 0);
            // Room for as many again, so that the cost of this scan is constant for each connection.
            let open = handles.len();
            handles.reserve(open);
        }
        handles.push(Arc::downgrade(&handle));
        TrackedStream { stream, handle }
    }

    /// The connections that are open now.
    pub fn list(&self) -> Vec<Arc<ConnectionHandle<P>>> {
        self.0.lock().iter().filter_map(Weak::upgrade).collect()
    }
}

/// Handle of an open connection.
#[derive(Debug)]
pub struct ConnectionHandle<P> {
    /// Description of the peer.
    pub peer: P,
    is_closed: AtomicBool,
    reader: AtomicWaker,
}

impl<P> ConnectionHandle<P> {
    /// Makes all further reads and writes fail, including a read that is waiting.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        self.reader.wake();
    }

    fn check_open(&self) -> io::Result<()> {
        match self.is_closed.load(Ordering::Acquire) {
            true => {
                Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the peer's credentials are no longer trusted"))
            }
            false => Ok(()),
        }
    }
}

/// A stream that its [`ConnectionHandle`] can close.
#[derive(Debug)]
pub struct TrackedStream<S, P> {
    stream: S,
    handle: Arc<ConnectionHandle<P>>,
}

impl<S, P> TrackedStream<S, P> {
    /// The underlying stream.
    pub fn inner(&self) -> &S {
        &self.stream
    }

    /// The handle of this connection.
    pub fn handle(&self) -> &Arc<ConnectionHandle<P>> {
        &self.handle
    }
}

impl<S: AsyncRead + Unpin, P> AsyncRead for TrackedStream<S, P> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.handle.check_open()?;
        let result = Pin::new(&mut self.stream).poll_read(cx, buffer);
        if result.is_pending() {
            self.handle.reader.register(cx.waker());
            // It may have been closed before the waker was registered.
            self.handle.check_open()?;
        }
        result
    }
}

impl<S: AsyncWrite + Unpin, P> AsyncWrite for TrackedStream<S, P> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.handle.check_open()?;
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.handle.check_open()?;
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.handle.check_open()?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.handle.check_open()?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
