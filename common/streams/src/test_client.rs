//! Test clients that send exactly what a test specifies, and a test port.

use http::HeaderMap;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::Role;

use crate::port_forward::ConnectResult;
use crate::spdy::frame::{self, Frame, FrameHeader};
use crate::spdy::headers::{self, Headers};

/// SPDY client.
pub(crate) struct SpdyClient {
    pub(crate) io: DuplexStream,
    reader: headers::Reader,
    writer: headers::Writer,
    latest: u32,
}

/// Frame that a client has received.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Received {
    Data(u32, String),
    End(u32),
    Frame(Frame),
}

impl SpdyClient {
    pub(crate) fn new(io: DuplexStream) -> Self {
        Self { io, reader: headers::Reader::default(), writer: headers::Writer::default(), latest: 0 }
    }

    /// Opens a stream and waits until it is accepted.
    pub(crate) async fn open(&mut self, headers: &[(&str, &str)]) -> u32 {
        self.latest = if self.latest == 0 { 1 } else { self.latest + 2 };
        let stream = self.latest;
        let headers = headers.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        self.send(&Frame::SynStream { stream, last: false, headers: Headers(headers) }).await;
        assert_eq!(self.next().await, Received::Frame(Frame::SynReply { stream, headers: Headers::default() }));
        stream
    }

    pub(crate) async fn send(&mut self, frame: &Frame) {
        let bytes = frame.write(&mut self.writer).unwrap();
        self.io.write_all(&bytes).await.unwrap();
    }

    pub(crate) async fn send_data(&mut self, stream: u32, bytes: &[u8], last: bool) {
        self.io.write_all(&frame::data_header(stream, bytes.len(), last)).await.unwrap();
        self.io.write_all(bytes).await.unwrap();
    }

    /// Returns the next frame that is no window update.
    pub(crate) async fn next(&mut self) -> Received {
        loop {
            let mut header = [0; frame::HEADER_LENGTH];
            self.io.read_exact(&mut header).await.unwrap();
            let (FrameHeader::Data { length, .. } | FrameHeader::Control { length, .. }) =
                FrameHeader::parse(header).unwrap();
            let mut body = vec![0; length];
            self.io.read_exact(&mut body).await.unwrap();
            match FrameHeader::parse(header).unwrap() {
                FrameHeader::Data { stream, last: true, .. } => return Received::End(stream),
                FrameHeader::Data { stream, .. } => return Received::Data(stream, String::from_utf8(body).unwrap()),
                FrameHeader::Control { kind, flags, .. } => {
                    let frame = Frame::parse(kind, flags, &body, &mut self.reader).unwrap().unwrap();
                    if !matches!(frame, Frame::WindowUpdate { .. }) {
                        return Received::Frame(frame);
                    }
                }
            }
        }
    }
}

/// WebSocket client.
pub(crate) async fn websocket(io: DuplexStream) -> WebSocketStream<DuplexStream> {
    WebSocketStream::from_raw_socket(io, Role::Client, None).await
}

/// Parses request headers, one a line.
pub(crate) fn headers(text: &str) -> HeaderMap {
    let pairs = text.lines().map(|line| line.split_once(": ").unwrap());
    pairs.map(|(name, value)| (name.parse::<http::HeaderName>().unwrap(), value.parse().unwrap())).collect()
}

/// Headers of a WebSocket request.
pub(crate) fn websocket_headers(protocol: &str) -> HeaderMap {
    headers(&format!(
        "upgrade: websocket\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\nsec-websocket-version: 13\n\
         sec-websocket-protocol: {protocol}"
    ))
}

/// Port that returns the number of bytes received once the client has closed its side. Port 1 refuses connections.
pub(crate) async fn counting_port(port: u16) -> ConnectResult {
    if port == 1 {
        return Err("connection refused".to_owned());
    }
    let (near, mut far) = duplex(100);
    tokio::spawn(async move {
        let mut received = Vec::new();
        far.read_to_end(&mut received).await.unwrap();
        far.write_all(format!("{port}: {}", received.len()).as_bytes()).await.unwrap();
    });
    Ok(Box::new(near))
}
