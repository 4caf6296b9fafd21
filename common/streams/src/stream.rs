//! Streams of a client's connection, independent of the protocol.
//!
//! Whole frames are queued, so that a cancelled write leaves no partial frame.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;

use crate::session::Duplex;
use crate::shared_buffer::CHUNK_MAX;
use crate::spdy::FlowControl;
use crate::spdy::frame::Frame;

/// A client's connection.
pub(crate) type Io = Box<dyn Duplex>;

/// Frames that wait for a slow client. Beyond that the process has to wait.
pub(crate) const UNSENT_MAX: usize = 4;
/// Longest silence before the client is pinged. This detects clients that vanished while the process was not reading,
/// and keeps idle connections open in proxies.
pub(crate) const PING_EVERY: Duration = Duration::from_secs(30);

/// Frame for the client.
#[derive(Debug)]
pub(crate) enum OutgoingFrame {
    /// Data of a stream.
    Data(u32, Bytes),
    /// End of a stream.
    End(u32),
    /// SPDY control frame.
    Control(Frame),
}

/// Writes one stream to the client.
#[derive(Clone, Debug)]
pub(crate) struct StreamWriter {
    stream: u32,
    queue: mpsc::Sender<OutgoingFrame>,
    flow: Option<Arc<FlowControl>>,
}

impl StreamWriter {
    pub(crate) fn new(stream: u32, queue: mpsc::Sender<OutgoingFrame>, flow: Option<Arc<FlowControl>>) -> Self {
        Self { stream, queue, flow }
    }

    /// Sends data as fast as the client accepts it.
    pub(crate) async fn send(&self, mut bytes: Bytes) -> io::Result<()> {
        while !bytes.is_empty() {
            if let Some(flow) = &self.flow {
                tokio::select! {
                    () = flow.wait_for_window(self.stream) => {}
                    () = self.queue.closed() => return Err(connection_closed()),
                }
            }
            let slot = self.queue.reserve().await.map_err(|_| connection_closed())?;
            let wanted = bytes.len().min(CHUNK_MAX);
            let length = self.flow.as_ref().map_or(wanted, |flow| flow.take(self.stream, wanted));
            if length > 0 {
                slot.send(OutgoingFrame::Data(self.stream, bytes.split_to(length)));
            }
        }
        Ok(())
    }

    /// Sends an empty message, which shows clients of channels that the stream is open.
    pub(crate) async fn send_empty(&self) -> io::Result<()> {
        self.queue.send(OutgoingFrame::Data(self.stream, Bytes::new())).await.map_err(|_| connection_closed())
    }

    /// Closes the stream.
    pub(crate) async fn finish(&self) -> io::Result<()> {
        self.queue.send(OutgoingFrame::End(self.stream)).await.map_err(|_| connection_closed())
    }

    /// Queues a control frame.
    pub(crate) async fn send_control(&self, frame: Frame) -> io::Result<()> {
        self.queue.send(OutgoingFrame::Control(frame)).await.map_err(|_| connection_closed())
    }
}

fn connection_closed() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the connection is closed")
}

/// Reads one stream from the client.
#[derive(Debug)]
pub(crate) struct StreamReader {
    chunks: mpsc::Receiver<Bytes>,
    window_updates: Option<WindowUpdates>,
}

impl StreamReader {
    pub(crate) fn new(chunks: mpsc::Receiver<Bytes>, window_updates: Option<WindowUpdates>) -> Self {
        Self { chunks, window_updates }
    }

    /// Returns the next chunk; `None` once the client has closed the stream.
    pub(crate) async fn next(&mut self) -> Option<Bytes> {
        let chunk = self.chunks.recv().await?;
        if let Some(window_updates) = &mut self.window_updates {
            window_updates.record(chunk.len());
        }
        Some(chunk)
    }
}

/// Sends window updates for the data that was consumed, so that the client may send as much again.
#[derive(Debug)]
pub(crate) struct WindowUpdates {
    stream: u32,
    consumed: u32,
    flow: Arc<FlowControl>,
}

impl WindowUpdates {
    /// Half of the initial window.
    const UPDATE_THRESHOLD: u32 = 32 << 10;

    /// For a stream, or for the whole connection if `stream` is 0.
    pub(crate) fn new(stream: u32, flow: Arc<FlowControl>) -> Self {
        Self { stream, consumed: 0, flow }
    }

    /// Records consumed bytes, and sends an update if there are enough of them.
    pub(crate) fn record(&mut self, length: usize) {
        self.consumed = self.consumed.saturating_add(u32::try_from(length).unwrap_or(u32::MAX));
        if self.consumed >= Self::UPDATE_THRESHOLD {
            self.flow.grant(self.stream, std::mem::take(&mut self.consumed));
        }
    }
}
