//! The node's end of a process' terminal.

use std::convert::Infallible;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use nix::errno::Errno;
use streams::{ExitFuture, Input, Output, Session, StreamOptions, TerminalSize};
use tokio::io::unix::AsyncFd;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;

use crate::{pty, sys};

/// The character of Ctrl-D. It ends the input of terminals in line mode and of shells.
const END_OF_INPUT: &[u8] = &[4];

/// The master of a terminal. Its processes get SIGHUP when the last copy is closed.
#[derive(Clone, Debug)]
pub(super) struct Terminal(Arc<AsyncFd<OwnedFd>>);

impl Terminal {
    pub(super) fn new(master: OwnedFd) -> io::Result<Self> {
        Ok(Self(Arc::new(sys::registered(master)?)))
    }

    /// Opens a terminal of the node; returns it with the three standard streams for a process.
    pub(super) fn open_on_node() -> io::Result<(Self, [OwnedFd; 3])> {
        let (master, slave) = pty::open_pty()?;
        Ok((Self::new(master)?, pty::standard_streams(slave)?))
    }

    /// Creates a session with the only process of the terminal. `end` is the end of that process.
    pub(super) fn session(
        self,
        options: StreamOptions,
        end: impl Future<Output = io::Result<i32>> + Send + 'static,
    ) -> Session {
        let stdin = options.stdin.then(|| Box::pin(TerminalInput { terminal: self.clone(), closed: false }) as Input);
        let stdout = options.stdout.then(|| Box::pin(self.clone()) as Output);
        let discarded = self.clone();
        let (size, end) = self.with_size(async move {
            tokio::select! {
                end = end => end,
                never = discarded.drain(), if !options.stdout => match never {},
            }
        });
        Session { stdin, stdout, stderr: None, terminal_size: Some(size), exit_code: end }
    }

    /// Returns a channel for sizes of the terminal, and `end` combined with the task that applies them.
    pub(super) fn with_size(
        self,
        end: impl Future<Output = io::Result<i32>> + Send + 'static,
    ) -> (watch::Sender<Option<TerminalSize>>, ExitFuture) {
        let (size, sizes) = watch::channel(None);
        let end = async move {
            tokio::select! {
                end = end => end,
                never = self.apply_sizes(sizes) => match never {},
            }
        };
        (size, Box::pin(end))
    }

    /// Discards output that the client did not request, so that the process is not blocked.
    async fn drain(&self) -> Infallible {
        tokio::io::copy(&mut self.clone(), &mut tokio::io::sink()).await.unwrap_or_default();
        std::future::pending().await
    }

    /// Applies each received size; never returns.
    async fn apply_sizes(&self, mut sizes: watch::Receiver<Option<TerminalSize>>) -> Infallible {
        loop {
            let size = *sizes.borrow_and_update();
            if let Some(TerminalSize { columns, rows }) = size
                && let Err(error) = sys::set_terminal_size(self.0.as_fd(), columns, rows)
            {
                tracing::debug!(%error, "cannot resize a terminal");
            }
            if sizes.changed().await.is_err() {
                std::future::pending::<!>().await;
            }
        }
    }
}

impl AsyncRead for Terminal {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        loop {
            let mut ready = ready!(self.0.poll_read_ready(cx))?;
            let read =
                |master: &AsyncFd<OwnedFd>| Ok(nix::unistd::read(master.get_ref(), buffer.initialize_unfilled())?);
            match ready.try_io(read) {
                Ok(Ok(length)) => {
                    buffer.advance(length);
                    return Poll::Ready(Ok(()));
                }
                // The last process has closed the terminal.
                Ok(Err(error)) if error.raw_os_error() == Some(Errno::EIO as i32) => return Poll::Ready(Ok(())),
                Ok(Err(error)) => return Poll::Ready(Err(error)),
                Err(_would_block) => {}
            }
        }
    }
}

impl AsyncWrite for Terminal {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        loop {
            let mut ready = ready!(self.0.poll_write_ready(cx))?;
            let write = |master: &AsyncFd<OwnedFd>| Ok(nix::unistd::write(master.get_ref(), bytes)?);
            if let Ok(written) = ready.try_io(write) {
                return Poll::Ready(written);
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// Other clients may still write.
    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// Input of a terminal with only one client. Its shutdown ends the input.
#[derive(Debug)]
struct TerminalInput {
    terminal: Terminal,
    closed: bool,
}

impl AsyncWrite for TerminalInput {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.terminal).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.terminal).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.closed {
            ready!(Pin::new(&mut self.terminal).poll_write(cx, END_OF_INPUT))?;
            self.closed = true;
        }
        Poll::Ready(Ok(()))
    }
}
