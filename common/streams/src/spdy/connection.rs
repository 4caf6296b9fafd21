//! A SPDY connection, from either side, with one reader and one writer for all streams.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::frame::{self, Frame, FrameHeader};
use super::headers::{self, Headers};
use super::{FlowControl, ProtocolError};
use crate::disconnect::Disconnect;
use crate::shared_buffer;
use crate::stream::{Io, OutgoingFrame, PING_EVERY, StreamReader, StreamWriter, UNSENT_MAX, WindowUpdates};

/// Streams of one client at a time: port-forward uses two for each connection.
const STREAMS_MAX: usize = 2000;
/// Opened streams that wait to be accepted.
const UNACCEPTED_MAX: usize = 4;
/// Chunks of a stream that wait for a process. Beyond that the client has to wait with all its streams, which is the
/// only flow control it supports, see [`super::flow_control`].
const UNREAD_MAX: usize = 16;
/// Control frames that wait to be sent.
const REPLIES_MAX: usize = 8;

/// Returns the server's side of a connection, which has to be polled, and the streams that the client opens.
pub(crate) fn server_connection(io: Io) -> (impl Future<Output = io::Result<Disconnect>>, mpsc::Receiver<Stream>) {
    let (connection, streams, _) = new_connection(io, Side::Server);
    (connection, streams)
}

/// Returns the client's side of a connection, which has to be polled, and the opener of its streams.
pub(crate) fn client_connection(io: Io) -> (impl Future<Output = io::Result<()>>, StreamOpener) {
    let (connection, _, handle) = new_connection(io, Side::Client);
    (async { connection.await.map(drop) }, StreamOpener { latest: 0, connection: handle })
}

/// Side of the connection. Clients use odd ids, servers even ones (section 2.3.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Client,
    Server,
}

fn new_connection(
    io: Io,
    side: Side,
) -> (impl Future<Output = io::Result<Disconnect>>, mpsc::Receiver<Stream>, ConnectionHandle) {
    let (opened, streams) = mpsc::channel(UNACCEPTED_MAX);
    let (queue, unsent) = mpsc::channel(UNSENT_MAX);
    let (replies, priority) = mpsc::channel(REPLIES_MAX);
    let (from, to) = tokio::io::split(io);
    let flow = Arc::new(FlowControl::default());
    let window_updates = WindowUpdates::new(0, Arc::clone(&flow));
    let handle = ConnectionHandle { streams: Arc::default(), queue, replies, flow: Arc::clone(&flow) };
    let incoming = FrameReader {
        side,
        from,
        headers: headers::Reader::default(),
        latest: 0,
        connection: handle.clone(),
        opened,
        window_updates,
        disconnect: Disconnect::Vanished,
    };
    let open_streams = Arc::clone(&handle.streams);
    let connection = async move {
        let result = tokio::select! {
            result = incoming.run() => result,
            Err(error) = write_frames(side, to, unsent, priority, &flow) => Err(error),
        };
        // Readers of the streams get the data that has arrived, and then the end.
        open_streams.lock().clear();
        result
    };
    (connection, streams, handle)
}

/// Writes queued frames, control frames first.
async fn write_frames(
    side: Side,
    mut to: WriteHalf<Io>,
    mut unsent: mpsc::Receiver<OutgoingFrame>,
    mut priority: mpsc::Receiver<Frame>,
    flow: &FlowControl,
) -> io::Result<()> {
    let mut headers = headers::Writer::default();
    let mut ping = 0;
    loop {
        let next = async {
            tokio::select! {
                biased;
                Some(reply) = priority.recv() => OutgoingFrame::Control(reply),
                update = flow.next_update() => OutgoingFrame::Control(update),
                Some(frame) = unsent.recv() => frame,
            }
        };
        let frame = timeout(PING_EVERY, next).await.unwrap_or_else(|_| {
            ping = (ping + 2) & 0xffff;
            OutgoingFrame::Control(Frame::Ping(ping.max(2) - u32::from(side == Side::Client)))
        });
        let bytes = match frame {
            OutgoingFrame::Data(stream, bytes) => {
                [frame::data_header(stream, bytes.len(), false).as_slice(), &bytes[..]].concat()
            }
            OutgoingFrame::End(stream) => frame::data_header(stream, 0, true).to_vec(),
            OutgoingFrame::Control(frame) => frame.write(&mut headers)?,
        };
        to.write_all(&bytes).await?;
        to.flush().await?;
    }
}

/// A stream that the client has opened. The server still has to accept it.
#[derive(Debug)]
pub(crate) struct Stream {
    pub(crate) id: u32,
    /// Purpose of the stream.
    pub(crate) headers: Headers,
    pub(crate) reader: StreamReader,
    pub(crate) writer: StreamWriter,
    /// Resolves when the peer resets the stream.
    pub(crate) reset: oneshot::Receiver<()>,
    /// Keeps the stream registered with the connection.
    pub(crate) guard: StreamGuard,
}

impl Stream {
    /// Accepts the stream. Clients send no data before that.
    pub(crate) async fn accept(&self) -> io::Result<()> {
        self.writer.send_control(Frame::SynReply { stream: self.id, headers: Headers::default() }).await
    }

    /// Refuses the stream.
    pub(crate) async fn refuse(self) -> io::Result<()> {
        self.writer.send_control(refused_stream(self.id)).await
    }
}

fn refused_stream(stream: u32) -> Frame {
    Frame::RstStream { stream, reason: frame::REFUSED_STREAM }
}

/// Reader's side of an open stream.
#[derive(Debug)]
struct OpenStream {
    /// Notified when the server accepts a stream that this side opened.
    accepted: Option<oneshot::Sender<()>>,
    /// Receiver of the data, until the last frame.
    chunks: Option<mpsc::Sender<Bytes>>,
    reset: oneshot::Sender<()>,
}

/// Open streams by id.
#[derive(Debug, Default)]
struct OpenStreams(Mutex<BTreeMap<u32, OpenStream>>);

impl OpenStreams {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u32, OpenStream>> {
        self.0.lock()
    }
}

/// Keeps a stream registered with its connection.
#[derive(Debug)]
pub(crate) struct StreamGuard {
    stream: u32,
    streams: Arc<OpenStreams>,
    flow: Arc<FlowControl>,
}

impl Drop for StreamGuard {
    fn drop(&mut self) {
        self.streams.lock().remove(&self.stream);
        self.flow.remove_stream(self.stream);
    }
}

/// State that the streams of a connection share.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionHandle {
    streams: Arc<OpenStreams>,
    queue: mpsc::Sender<OutgoingFrame>,
    replies: mpsc::Sender<Frame>,
    flow: Arc<FlowControl>,
}

impl ConnectionHandle {
    /// Registers a stream. `last` means that it will carry no data.
    fn register_stream(&self, id: u32, headers: Headers, last: bool, accepted: Option<oneshot::Sender<()>>) -> Stream {
        let (chunks, unread) = mpsc::channel(UNREAD_MAX);
        let (reset, resets) = oneshot::channel();
        self.streams.lock().insert(id, OpenStream { accepted, chunks: (!last).then_some(chunks), reset });
        Stream {
            id,
            headers,
            reader: StreamReader::new(unread, Some(WindowUpdates::new(id, Arc::clone(&self.flow)))),
            writer: StreamWriter::new(id, self.queue.clone(), Some(Arc::clone(&self.flow))),
            reset: resets,
            guard: StreamGuard { stream: id, streams: Arc::clone(&self.streams), flow: Arc::clone(&self.flow) },
        }
    }
}

/// Opens streams on the client's side.
#[derive(Debug)]
pub(crate) struct StreamOpener {
    latest: u32,
    connection: ConnectionHandle,
}

impl StreamOpener {
    /// Opens a stream and waits until the server has accepted it: servers drop data that arrives earlier.
    pub(crate) async fn open(&mut self, headers: &[(&str, &str)]) -> io::Result<Stream> {
        self.latest = if self.latest == 0 { 1 } else { self.latest + 2 };
        let headers = headers.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let headers = Headers(headers.collect());
        let (accepted_sender, accepted) = oneshot::channel();
        let stream = self.connection.register_stream(self.latest, headers.clone(), false, Some(accepted_sender));
        stream.writer.send_control(Frame::SynStream { stream: stream.id, last: false, headers }).await?;
        let refused = |_| io::Error::new(io::ErrorKind::ConnectionRefused, "the server refused a stream");
        accepted.await.map_err(refused)?;
        Ok(stream)
    }
}

/// Reads and handles incoming frames.
struct FrameReader {
    side: Side,
    from: ReadHalf<Io>,
    headers: headers::Reader,
    /// Id of the latest stream that the peer opened.
    latest: u32,
    connection: ConnectionHandle,
    opened: mpsc::Sender<Stream>,
    window_updates: WindowUpdates,
    /// Kind of disconnect if the connection ends now.
    disconnect: Disconnect,
}

impl FrameReader {
    /// Reads until the peer disconnects.
    async fn run(mut self) -> io::Result<Disconnect> {
        loop {
            let mut header = [0; frame::HEADER_LENGTH];
            match self.from.read_exact(&mut header).await {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(self.disconnect),
                read => read?,
            };
            match FrameHeader::parse(header)? {
                FrameHeader::Data { stream, last, length } => self.handle_data(stream, last, length).await?,
                FrameHeader::Control { kind, flags, length } => {
                    let mut body = vec![0; length];
                    self.from.read_exact(&mut body).await?;
                    if let Some(frame) = Frame::parse(kind, flags, &body, &mut self.headers)? {
                        self.handle_control(frame).await?;
                    }
                }
            }
        }
    }

    async fn handle_data(&mut self, stream: u32, last: bool, length: usize) -> io::Result<()> {
        let chunks = self.connection.streams.lock().get(&stream).and_then(|open| open.chunks.clone());
        let mut remaining = length;
        while remaining > 0 {
            let chunk = shared_buffer::read(&mut self.from, remaining).await?;
            if chunk.is_empty() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            remaining -= chunk.len();
            self.window_updates.record(chunk.len());
            if let Some(chunks) = &chunks {
                self.disconnect = Disconnect::AfterInput;
                // Data that nobody reads any more is dropped.
                drop(chunks.send(chunk).await);
            }
        }
        if let Some(open) = self.connection.streams.lock().get_mut(&stream).filter(|_| last) {
            open.chunks = None;
        }
        Ok(())
    }

    async fn handle_control(&mut self, frame: Frame) -> io::Result<()> {
        // A peer that does not read its replies gets no more of them.
        let reply = |frame| drop(self.connection.replies.try_send(frame));
        let is_from_peer = |ping: u32| ping.is_multiple_of(2) == (self.side == Side::Client);
        match frame {
            Frame::SynStream { stream, last, headers } => self.handle_syn_stream(stream, last, headers).await?,
            Frame::RstStream { stream, .. } => {
                if let Some(open) = self.connection.streams.lock().remove(&stream) {
                    // The stream may have been dropped.
                    open.reset.send(()).unwrap_or_default();
                }
            }
            Frame::Settings { window: Some(window) } => self.connection.flow.set_initial_window(window),
            Frame::WindowUpdate { stream, more } => self.connection.flow.grow_window(stream, more),
            Frame::Ping(id) if is_from_peer(id) => reply(Frame::Ping(id)),
            Frame::SynReply { stream, .. } => {
                let accepted = self.connection.streams.lock().get_mut(&stream).and_then(|open| open.accepted.take());
                // The opener may have been dropped.
                accepted.map_or(Ok(()), |accepted| accepted.send(())).unwrap_or_default();
            }
            Frame::GoAway => self.disconnect = Disconnect::AfterInput,
            Frame::Ping(_) | Frame::Settings { window: None } | Frame::Headers { .. } => {}
        }
        Ok(())
    }

    async fn handle_syn_stream(&mut self, stream: u32, last: bool, headers: Headers) -> io::Result<()> {
        if stream <= self.latest || stream.is_multiple_of(2) {
            return Err(ProtocolError::InvalidStream.into());
        }
        self.latest = stream;
        let new_stream = self.connection.register_stream(stream, headers, last, None);
        let too_many = self.connection.streams.lock().len() > STREAMS_MAX;
        if too_many || self.opened.send(new_stream).await.is_err() {
            drop(self.connection.replies.try_send(refused_stream(stream)));
        }
        Ok(())
    }
}
