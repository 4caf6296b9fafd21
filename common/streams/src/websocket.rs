//! WebSockets, for channels and as a tunnel for SPDY.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::{Sink, Stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::error::ProtocolError;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};

use crate::shared_buffer::CHUNK_MAX;
use crate::stream::Io;

/// Longest message, as with the kubelet: some clients send a whole file as one.
const MESSAGE_MAX: usize = 32 << 20;
/// Read buffer of an idle connection.
const READ_BUFFER: usize = 4 << 10;

/// Opens a WebSocket over an upgraded connection.
pub(crate) async fn open(io: Io) -> WebSocketStream<Io> {
    let config = WebSocketConfig::default()
        .read_buffer_size(READ_BUFFER)
        // Messages are not buffered, because users wait for them.
        .write_buffer_size(0)
        .max_message_size(Some(MESSAGE_MAX))
        .max_frame_size(Some(MESSAGE_MAX));
    WebSocketStream::from_raw_socket(io, Role::Server, Some(config)).await
}

/// Returns the next message; `None` once the client has disconnected, with a close frame or without.
pub(crate) fn next_message(next: Option<Result<Message, Error>>) -> io::Result<Option<Message>> {
    match next {
        None
        | Some(Err(
            Error::ConnectionClosed
            | Error::AlreadyClosed
            | Error::Protocol(ProtocolError::ResetWithoutClosingHandshake),
        )) => Ok(None),
        Some(message) => message.map(Some).map_err(to_io_error),
    }
}

pub(crate) fn to_io_error(error: Error) -> io::Error {
    match error {
        Error::Io(error) => error,
        other => io::Error::other(other),
    }
}

/// Byte stream in binary messages, whose boundaries mean nothing.
pub(crate) struct Tunnel {
    socket: WebSocketStream<Io>,
    /// Rest of the latest message.
    unread: Bytes,
}

impl Tunnel {
    pub(crate) async fn new(io: Io) -> Self {
        Self { socket: open(io).await, unread: Bytes::new() }
    }
}

impl AsyncRead for Tunnel {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        while self.unread.is_empty() {
            match next_message(ready!(Pin::new(&mut self.socket).poll_next(cx)))? {
                Some(Message::Binary(bytes)) => self.unread = bytes,
                Some(_) => {}
                None => return Poll::Ready(Ok(())),
            }
        }
        let length = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread.split_to(length));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Tunnel {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(Pin::new(&mut self.socket).poll_ready(cx)).map_err(to_io_error)?;
        let chunk = &bytes[..bytes.len().min(2 * CHUNK_MAX)];
        let message = Message::Binary(Bytes::copy_from_slice(chunk));
        Pin::new(&mut self.socket).start_send(message).map_err(to_io_error)?;
        Poll::Ready(Ok(chunk.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx).map_err(to_io_error)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_close(cx).map_err(to_io_error)
    }
}
