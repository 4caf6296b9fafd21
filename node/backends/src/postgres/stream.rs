//! The byte stream of a connection, with a limit on the size of the server's messages.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::tls::{ChannelBinding, TlsConnect, TlsStream};

use crate::sql::MAX_RESULT;

/// A socket, with or without TLS.
pub(super) trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

/// A stream to a server after the negotiation of TLS.
///
/// The client library buffers each message whole, and one row can have a gigabyte. So reading fails at the header of a
/// message that exceeds [`MAX_RESULT`].
pub(super) struct ServerStream {
    transport: Box<dyn Transport>,
    binding: Option<Vec<u8>>,
    framing: Framing,
    /// Whether reading failed because of the limit.
    pub(super) exceeded: Arc<AtomicBool>,
}

/// Position in a sequence of messages. Each has a tag, a length that counts itself, and a body.
#[derive(Default)]
struct Framing {
    header: [u8; 5],
    header_length: usize,
    remaining_body: usize,
}

impl Framing {
    /// Advances over bytes, and returns whether all their messages are within the limit.
    fn advance(&mut self, mut bytes: &[u8]) -> bool {
        loop {
            let skipped = self.remaining_body.min(bytes.len());
            self.remaining_body -= skipped;
            let Some((byte, rest)) = bytes[skipped..].split_first() else { return true };
            bytes = rest;

            self.header[self.header_length] = *byte;
            self.header_length = (self.header_length + 1) % self.header.len();
            if self.header_length == 0 {
                let [_tag, length @ ..] = self.header;
                self.remaining_body = (u32::from_be_bytes(length) as usize).saturating_sub(length.len());
                if self.remaining_body > MAX_RESULT {
                    return false;
                }
            }
        }
    }
}

impl ServerStream {
    /// `binding` is the data for SCRAM's channel binding.
    pub(super) fn new(transport: Box<dyn Transport>, binding: Option<Vec<u8>>) -> Self {
        Self { transport, binding, framing: Framing::default(), exceeded: Arc::default() }
    }
}

impl AsyncRead for ServerStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let start = buffer.filled().len();
        std::task::ready!(Pin::new(&mut self.transport).poll_read(cx, buffer))?;
        if self.framing.advance(&buffer.filled()[start..]) {
            return Poll::Ready(Ok(()));
        }

        buffer.set_filled(start);
        self.exceeded.store(true, Ordering::Relaxed);
        Poll::Ready(Err(io::Error::other("the server's message is too large, or it is not PostgreSQL")))
    }
}

impl AsyncWrite for ServerStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.transport).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.transport).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.transport).poll_shutdown(cx)
    }
}

impl TlsStream for ServerStream {
    fn channel_binding(&self) -> ChannelBinding {
        self.binding.clone().map_or_else(ChannelBinding::none, ChannelBinding::tls_server_end_point)
    }
}

/// The client library's TLS step for a [`ServerStream`], on which nothing is left to negotiate.
pub(super) struct Negotiated;

impl TlsConnect<ServerStream> for Negotiated {
    type Stream = ServerStream;
    type Error = Infallible;
    type Future = Ready<Result<ServerStream, Infallible>>;

    fn connect(self, stream: ServerStream) -> Self::Future {
        ready(Ok(stream))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_headers_count_however_the_stream_is_split() {
        let small = b"D\0\0\0\x09\xff\xff\xff\xff\xff1\0\0\0\x04";
        for size in 1..=small.len() {
            let mut framing = Framing::default();
            assert!(small.chunks(size).all(|chunk| framing.advance(chunk)));
            assert!(!b"D\x10\0\0\0".chunks(size).all(|chunk| framing.advance(chunk)));
        }
    }
}
