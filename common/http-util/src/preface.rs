//! Delivers the preface of HTTP/2 in one read. hyper-util takes a part of it for an invalid request of HTTP/1.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The stream of a server that detects the version of HTTP.
#[derive(Debug)]
pub struct WholePreface<S> {
    stream: S,
    /// Number of the preface's bytes that are held back; `None` after the first read.
    held: Option<usize>,
}

impl<S> WholePreface<S> {
    /// Wraps a stream that has not been read from.
    pub fn new(stream: S) -> Self {
        Self { stream, held: Some(0) }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WholePreface<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let start = buffer.filled().len();
        while let Some(held) = self.held.filter(|_| buffer.remaining() >= PREFACE.len()) {
            buffer.put_slice(&PREFACE[..held]);
            let polled = Pin::new(&mut self.stream).poll_read(cx, buffer);
            let read = &buffer.filled()[start..];
            let is_partial = (held + 1..PREFACE.len()).contains(&read.len()) && PREFACE.starts_with(read);
            if polled.is_ready() && !is_partial {
                self.held = None;
                return polled;
            }

            self.held = Some(read.len());
            buffer.set_filled(start);
            ready!(polled)?;
        }
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WholePreface<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        all: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, all)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use http::Response;
    use hyper_util::rt::TokioExecutor;
    use hyper_util::server::conn::auto;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::PREFACE;
    use crate::connection::{Body, Handler, serve};

    /// Sends bytes in pieces of `size`, and returns the start of the answer.
    async fn answer(bytes: &[u8], size: usize) -> [u8; 9] {
        let (mut client, server) = tokio::io::duplex(size);
        let settings = auto::Builder::new(TokioExecutor::new());
        let serving = serve(&settings, Box::new(server), Handler::new(|_| async { Response::new(Body::default()) }));
        let mut start = [0; 9];
        let asking = async { client.write_all(bytes).await.and(client.read_exact(&mut start).await) };
        tokio::select! {
            ended = serving => panic!("pieces of {size} bytes: {ended:?}"),
            read = asking => read.unwrap(),
        };
        start
    }

    #[tokio::test]
    async fn the_version_is_detected_however_the_first_bytes_are_split() {
        const SETTINGS_FRAME: u8 = 4;
        for size in 1..=PREFACE.len() {
            assert_eq!(answer(PREFACE, size).await[3], SETTINGS_FRAME, "pieces of {size} bytes");
            assert_eq!(&answer(b"PROPFIND / HTTP/1.1\r\nHost: a\r\n\r\n", size).await, b"HTTP/1.1 ");
        }
    }
}
