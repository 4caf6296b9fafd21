//! Channels in WebSocket messages: each message begins with its channel's number.

use std::io;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::stream::{SplitSink, SplitStream};
use futures::{SinkExt, StreamExt};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::error::ProtocolError;
use tokio_tungstenite::tungstenite::protocol::CloseFrame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::{Error, Message};

use crate::disconnect::Disconnect;
use crate::stream::{Io, OutgoingFrame, PING_EVERY, StreamWriter, UNSENT_MAX};
use crate::websocket::{self, next_message, to_io_error};

/// First byte of a message that closes a channel; the channel's number follows.
const CLOSE: u8 = 255;

/// Encoding of channels in messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChannelEncoding {
    /// Text messages: the number as a digit, the rest in base64. Older browsers support nothing else.
    pub base64: bool,
    /// Whether clients can close a channel (`v5`).
    pub can_close: bool,
}

/// Content of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChannelMessage {
    /// Data on a channel.
    Data(u8, Bytes),
    /// The client closes a channel.
    Close(u8),
}

impl ChannelEncoding {
    /// Decodes a message. Malformed ones are ignored: `None`.
    #[must_use]
    pub fn decode(self, message: &Bytes) -> Option<ChannelMessage> {
        let channel = *message.first()?;
        let rest = message.slice(1..);
        if self.base64 {
            // Numbers above 9 use the ASCII characters after the digits; anything else is no channel.
            let channel = channel.checked_sub(b'0').filter(|_| channel.is_ascii())?;
            return Some(ChannelMessage::Data(channel, STANDARD.decode(&rest).ok()?.into()));
        }
        if self.can_close && channel == CLOSE {
            return rest.first().copied().map(ChannelMessage::Close);
        }
        Some(ChannelMessage::Data(channel, rest))
    }

    /// Encodes data on a channel as a message.
    #[must_use]
    pub fn encode(self, channel: u8, bytes: &[u8]) -> Vec<u8> {
        if self.base64 {
            let mut message = char::from(b'0'.saturating_add(channel)).to_string();
            STANDARD.encode_string(bytes, &mut message);
            return message.into_bytes();
        }
        [[channel].as_slice(), bytes].concat()
    }
}

/// Returns the connection, which has to be polled, and a function that makes a writer for each channel. `readers`
/// receive the data of the channel with their index. The connection is closed once every writer is dropped.
pub(crate) fn open(
    io: Io,
    encoding: ChannelEncoding,
    readers: Vec<Option<mpsc::Sender<Bytes>>>,
) -> (impl Future<Output = io::Result<Disconnect>>, impl Fn(u8) -> StreamWriter) {
    let (queue, unsent) = mpsc::channel(UNSENT_MAX);
    let connection = async move {
        let (to, from) = websocket::open(io).await.split();
        tokio::select! {
            result = read_messages(from, encoding, readers) => result,
            // Otherwise the WebSocket is closing, and the reader sees its end.
            Err(error) = write_messages(to, encoding, unsent) => Err(error),
        }
    };
    (connection, move |channel| StreamWriter::new(channel.into(), queue.clone(), None))
}

/// Reads messages until the client disconnects.
async fn read_messages(
    mut from: SplitStream<WebSocketStream<Io>>,
    encoding: ChannelEncoding,
    mut readers: Vec<Option<mpsc::Sender<Bytes>>>,
) -> io::Result<Disconnect> {
    let mut disconnect = Disconnect::Vanished;
    while let Some(message) = next_message(from.next().await)? {
        let decoded = match message {
            Message::Binary(bytes) => encoding.decode(&bytes),
            Message::Text(text) => encoding.decode(&text.into()),
            Message::Close(_) => {
                disconnect = Disconnect::AfterInput;
                None
            }
            Message::Ping(_) | Message::Pong(_) | Message::Frame(_) => None,
        };
        match decoded {
            Some(ChannelMessage::Data(channel, bytes)) => {
                if let Some(Some(reader)) = readers.get(usize::from(channel)) {
                    disconnect = Disconnect::AfterInput;
                    // Data that nobody reads any more is dropped.
                    drop(reader.send(bytes).await);
                }
            }
            Some(ChannelMessage::Close(channel)) => {
                if let Some(reader) = readers.get_mut(usize::from(channel)) {
                    *reader = None;
                }
            }
            None => {}
        }
    }
    Ok(disconnect)
}

/// Writes queued messages, then the close frame.
async fn write_messages(
    mut to: SplitSink<WebSocketStream<Io>, Message>,
    encoding: ChannelEncoding,
    mut unsent: mpsc::Receiver<OutgoingFrame>,
) -> io::Result<()> {
    loop {
        let message = match timeout(PING_EVERY, unsent.recv()).await {
            Ok(Some(OutgoingFrame::Data(channel, bytes))) => {
                let message = encoding.encode(u8::try_from(channel).unwrap_or(CLOSE), &bytes);
                if encoding.base64 {
                    Message::text(String::from_utf8_lossy(&message).into_owned())
                } else {
                    Message::binary(message)
                }
            }
            Ok(Some(OutgoingFrame::End(_) | OutgoingFrame::Control(_))) => continue,
            Ok(None) => break,
            Err(_) => Message::Ping(Bytes::new()),
        };
        if let Err(error) = to.send(message).await {
            return unless_closed(error);
        }
    }
    let end = CloseFrame { code: CloseCode::Normal, reason: "".into() };
    to.send(Message::Close(Some(end))).await.or_else(unless_closed)
}

/// Returns the error of a write, unless its cause is that the client has closed the WebSocket.
fn unless_closed(error: Error) -> io::Result<()> {
    match error {
        Error::ConnectionClosed | Error::AlreadyClosed | Error::Protocol(ProtocolError::SendAfterClosing) => Ok(()),
        other => Err(to_io_error(other)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_decoded_in_every_encoding() {
        let plain = ChannelEncoding::default();
        let closable = ChannelEncoding { can_close: true, ..plain };
        let base64 = ChannelEncoding { base64: true, ..plain };
        let check = |encoding: ChannelEncoding, message: &'static [u8], expected: Option<ChannelMessage>| {
            assert_eq!(encoding.decode(&Bytes::from_static(message)), expected, "{encoding:?} {message:?}");
        };
        let data =
            |channel, text: &'static str| Some(ChannelMessage::Data(channel, Bytes::from_static(text.as_bytes())));
        check(plain, b"\x00hi", data(0, "hi"));
        check(plain, b"\x04", data(4, ""));
        check(plain, b"", None);
        // This is how kubectl 1.37 closes standard input.
        check(closable, b"\xff\x00", Some(ChannelMessage::Close(0)));
        check(closable, b"\xff", None);
        check(plain, b"\xff\x00", data(255, "\0"));
        check(base64, b"0Zm9vCg==", data(0, "foo\n"));
        check(base64, b"0Zm9vCg", None);
        check(base64, b"\x00", None);
        check(base64, b"\xff", None);
        assert_eq!(plain.encode(1, b"a"), b"\x01a");
        assert_eq!(base64.encode(1, b"\n"), b"1Cg==");
    }
}
