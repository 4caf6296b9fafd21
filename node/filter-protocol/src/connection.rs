//! A connection after its handshake. One future reads and writes the frames of all exchanges, many with each system call.

use std::fmt;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http_body::Body;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::body;
use crate::exchange::Exchange;
use crate::frame::{Frame, HEADER_SIZE, Kind, MessageId, PAYLOAD_MAX, ProtocolError};
use crate::state::{EXCHANGES_MAX, Effect, Mailbox, OUTPUT_FULL, Role, Shared, wake};

/// Initial size of the buffer for reading. It grows only for a larger frame.
const INPUT_SIZE: usize = 64 << 10;
/// Reads after which other tasks get their turn.
const READS_MAX: usize = 4;
/// Unsent bytes at which the connection fails. Only small frames that cannot wait go beyond [`OUTPUT_FULL`].
const OUTPUT_MAX: usize = 2 << 20;

/// The reason why a connection has failed.
#[derive(Debug, thiserror::Error)]
pub enum ConnectionError {
    /// Reading or writing has failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The peer does not follow the protocol.
    #[error(transparent)]
    Protocol(#[from] ProtocolError),
}

/// The handle of a connection. Dropping it [retires](Connection::retire) the connection.
pub struct Connection<B>(Arc<Shared<B>>);

/// Does the I/O of a connection. Dropping it fails all exchanges.
pub struct Driver<B>(Arc<Shared<B>>);

impl<B> fmt::Debug for Connection<B> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Connection").field(&self.0.role).finish()
    }
}

impl<B> fmt::Debug for Driver<B> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Driver").field(&self.0.role).finish()
    }
}

impl<B> Connection<B> {
    /// Creates the proxy's end.
    #[must_use]
    pub fn of_proxy() -> (Self, Driver<B>) {
        Self::new(Role::Proxy)
    }

    /// Creates the worker's end.
    #[must_use]
    pub fn of_worker() -> (Self, Driver<B>) {
        Self::new(Role::Worker)
    }

    fn new(role: Role) -> (Self, Driver<B>) {
        let shared = Arc::new(Shared::new(role));
        (Self(Arc::clone(&shared)), Driver(shared))
    }

    /// Whether the proxy can begin exchanges.
    #[must_use]
    pub fn is_usable(&self) -> bool {
        let state = self.0.state.lock();
        !state.is_retired && !state.is_closed
    }

    /// Begins an exchange of the proxy; `None` if that needs another connection.
    #[must_use]
    pub fn begin(&self) -> Option<Exchange<B>> {
        let mut state = self.0.state.lock();
        if state.is_retired || state.is_closed {
            return None;
        }

        state.last_exchange += 1;
        let id = state.last_exchange;
        state.exchanges.insert(id, Mailbox::default());
        state.is_retired = state.exchanges.len() >= EXCHANGES_MAX;
        Some(Exchange::new(Arc::clone(&self.0), id))
    }

    /// Makes the proxy begin no further exchange, and close the connection after the last one.
    pub fn retire(&self) {
        let mut state = self.0.state.lock();
        match self.0.role {
            Role::Proxy => state.is_retired = true,
            Role::Worker => state.send(Kind::GoAway, MessageId::default(), &[]),
        }
        wake(&mut state.driver);
    }
}

impl<B> Drop for Connection<B> {
    fn drop(&mut self) {
        self.retire();
    }
}

impl<B> Drop for Driver<B> {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl<B: Body<Data = Bytes> + Unpin> Driver<B> {
    /// Runs the connection until it is closed. A worker gets each new exchange through `accept`.
    ///
    /// # Errors
    /// If the stream fails, or the peer does not follow the protocol.
    pub async fn run(
        self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        mut accept: impl FnMut(Exchange<B>),
    ) -> Result<(), ConnectionError> {
        let shared = &self.0;
        let (mut input, mut output) = (Input { bytes: vec![0; INPUT_SIZE], filled: 0 }, Output::default());
        let mut bodies = FuturesUnordered::new();

        poll_fn(|context| {
            let on_frame = |frame: Frame<'_>| {
                let effect = shared.state.lock().receive(shared.role, frame)?;
                match effect {
                    Effect::None => {}
                    Effect::Begin(id) => accept(Exchange::new(Arc::clone(shared), id)),
                    Effect::Send(id, body) => bodies.push(body::send(shared, id, body)),
                    Effect::Drop(unwanted) => drop(unwanted),
                }
                Ok(())
            };
            if input.poll(Pin::new(&mut stream), context, on_frame)?.is_ready() {
                return Poll::Ready(Ok(()));
            }
            while let Poll::Ready(Some(())) = bodies.poll_next_unpin(context) {}
            output.poll(Pin::new(&mut stream), context, shared)
        })
        .await
    }
}

/// Bytes that have been read, from the start of a frame.
struct Input {
    bytes: Vec<u8>,
    filled: usize,
}

impl Input {
    /// Passes on the frames that have arrived. Ready when the peer has closed the connection.
    fn poll(
        &mut self,
        mut stream: Pin<&mut impl AsyncRead>,
        context: &mut Context<'_>,
        mut on_frame: impl FnMut(Frame<'_>) -> Result<(), ProtocolError>,
    ) -> Poll<Result<(), ConnectionError>> {
        for _ in 0..READS_MAX {
            if self.filled == self.bytes.len() {
                self.bytes.resize(HEADER_SIZE + PAYLOAD_MAX, 0);
            }
            let mut free = ReadBuf::new(&mut self.bytes[self.filled..]);
            ready!(stream.as_mut().poll_read(context, &mut free))?;
            if free.filled().is_empty() {
                return Poll::Ready(Ok(()));
            }
            self.filled += free.filled().len();

            let mut start = 0;
            while let Some(frame) = Frame::parse(&self.bytes[start..self.filled])? {
                start += frame.size();
                on_frame(frame)?;
            }
            if start > 0 {
                self.bytes.copy_within(start..self.filled, 0);
                self.filled -= start;
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

/// Frames that are being written.
#[derive(Default)]
struct Output {
    bytes: Vec<u8>,
    written: usize,
}

impl Output {
    /// Writes the queued frames. Ready when the proxy no longer needs the connection.
    fn poll<B>(
        &mut self,
        mut stream: Pin<&mut impl AsyncWrite>,
        context: &mut Context<'_>,
        shared: &Shared<B>,
    ) -> Poll<Result<(), ConnectionError>> {
        loop {
            let mut state = shared.state.lock();
            if state.is_retired && state.exchanges.is_empty() {
                return Poll::Ready(Ok(()));
            }
            if state.output.len() > OUTPUT_MAX {
                return Poll::Ready(Err(ProtocolError::Overrun.into()));
            }
            state.driver.get_or_insert_with(|| context.waker().clone()).clone_from(context.waker());

            if self.written == self.bytes.len() {
                self.bytes.clear();
                self.written = 0;
                if state.output.is_empty() {
                    return Poll::Pending;
                }
                std::mem::swap(&mut self.bytes, &mut state.output);
                if self.bytes.len() >= OUTPUT_FULL {
                    shared.room.notify_one();
                }
            }
            drop(state);

            match ready!(stream.as_mut().poll_write(context, &self.bytes[self.written..]))? {
                0 => return Poll::Ready(Err(io::Error::from(io::ErrorKind::WriteZero).into())),
                written => self.written += written,
            }
        }
    }
}
