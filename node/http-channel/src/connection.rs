//! A connection after its handshake. One future reads and writes the frames of all exchanges, many with each system call.

use std::fmt;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use http_body::Body;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::body;
use crate::exchange::Exchange;
use crate::frame::{Frame, HEADER_SIZE, Kind, MessageId, PAYLOAD_MAX, ProtocolError};
use crate::state::{Effect, Mailbox, OUTPUT_FULL, Role, Shared, State, wake};

/// Maximum number of exchanges on a connection to a filter, and on one to a server.
const FILTER_EXCHANGES_MAX: usize = 16_384;
const SERVER_EXCHANGES_MAX: usize = 512;
/// Time without a frame after a request, from which a server gets no further ones on this connection. Its node may have
/// gone, which only a new connection shows.
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// Initial size of the buffer for reading. It doubles whenever it is full, until the largest frame fits.
const INPUT_SIZE: usize = 4 << 10;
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
pub struct Driver<B> {
    shared: Arc<Shared<B>>,
    input: Input,
    output: Output,
    bodies: FuturesUnordered<BoxFuture<'static, ()>>,
}

/// A view of a client's connection that does not keep it in use.
pub(crate) struct Activity<B>(Arc<Shared<B>>);

impl<B> Activity<B> {
    /// Retires the connection if no exchange has begun since the last call, and returns whether it is retired.
    pub(crate) fn retire_if_unused(&self) -> bool {
        let mut state = self.0.state.lock();
        state.is_retired |= !std::mem::take(&mut state.was_used);
        wake(&mut state.driver);
        state.is_retired
    }
}

impl<B> fmt::Debug for Connection<B> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Connection").field(&self.0.role).finish()
    }
}

impl<B> fmt::Debug for Driver<B> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Driver").field(&self.shared.role).finish()
    }
}

impl<B> Connection<B> {
    /// Creates the proxy's end of a connection to a filter.
    #[must_use]
    pub fn to_filter() -> (Self, Driver<B>) {
        Self::new(Role::Client, FILTER_EXCHANGES_MAX)
    }

    /// Creates a filter's end.
    #[must_use]
    pub fn of_filter() -> (Self, Driver<B>) {
        Self::new(Role::Worker, FILTER_EXCHANGES_MAX)
    }

    /// Creates the client's end of a connection to a server.
    pub(crate) fn to_server() -> (Self, Driver<B>) {
        Self::new(Role::Client, SERVER_EXCHANGES_MAX)
    }

    /// Creates a server's end.
    #[must_use]
    pub fn of_server() -> (Self, Driver<B>) {
        Self::new(Role::Worker, SERVER_EXCHANGES_MAX)
    }

    fn new(role: Role, exchanges_max: usize) -> (Self, Driver<B>) {
        let shared = Arc::new(Shared::new(role, exchanges_max));
        let input = Input { bytes: vec![0; INPUT_SIZE], filled: 0 };
        (
            Self(Arc::clone(&shared)),
            Driver { shared, input, output: Output::default(), bodies: FuturesUnordered::new() },
        )
    }

    pub(crate) fn activity(&self) -> Activity<B> {
        Activity(Arc::clone(&self.0))
    }

    /// Whether the client can begin exchanges.
    #[must_use]
    pub fn is_usable(&self) -> bool {
        let state = self.0.state.lock();
        !state.is_retired && !state.is_closed
    }

    /// Whether a worker has had neither an exchange nor a body since the last call.
    #[must_use]
    pub fn take_idleness(&self) -> bool {
        let mut state = self.0.state.lock();
        let is_busy = !state.exchanges.is_empty() || !state.outgoing.is_empty() || !state.incoming.is_empty();
        !std::mem::replace(&mut state.was_used, is_busy) && !is_busy
    }

    /// Begins an exchange of the proxy with a filter; `None` if that needs another connection.
    #[must_use]
    pub fn begin(&self) -> Option<Exchange<B>> {
        let mut state = self.0.state.lock();
        let exchange = self.begin_in(&mut state);
        state.is_retired |= state.exchanges.len() >= state.exchanges_max;
        exchange
    }

    /// Begins an exchange with a server, unless the connection is full or has fallen silent.
    pub(crate) fn begin_if_responsive(&self) -> Option<Exchange<B>> {
        let mut state = self.0.state.lock();
        let is_silent = state.silent_since.is_some_and(|since| since.elapsed() > SILENCE_MAX);
        let is_full = state.exchanges.len() + state.outgoing.len() >= state.exchanges_max;
        if is_silent || is_full { None } else { self.begin_in(&mut state) }
    }

    fn begin_in(&self, state: &mut State<B>) -> Option<Exchange<B>> {
        if state.is_retired || state.is_closed {
            return None;
        }
        state.was_used = true;
        state.last_exchange += 1;
        state.exchanges.insert(state.last_exchange, Mailbox::default());
        Some(Exchange::new(Arc::clone(&self.0), state.last_exchange))
    }

    /// Makes the client begin no further exchange, and close the connection after the last one.
    pub fn retire(&self) {
        let mut state = self.0.state.lock();
        match self.0.role {
            Role::Client => state.is_retired = true,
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
        self.shared.close();
    }
}

impl<B: Body<Data = Bytes> + Unpin + Send + 'static> Driver<B> {
    /// Runs the connection until it is closed. A worker gets each new exchange through `accept`. If the future is dropped,
    /// another call can go on, also on another thread.
    ///
    /// # Errors
    /// If the stream fails, or the peer does not follow the protocol.
    pub async fn run(
        &mut self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        mut accept: impl FnMut(Exchange<B>),
    ) -> Result<(), ConnectionError> {
        let Self { shared, input, output, bodies } = self;
        poll_fn(|context| {
            let on_frame = |frame: Frame<'_>| {
                let effect = shared.state.lock().receive(shared.role, frame)?;
                match effect {
                    Effect::None => {}
                    Effect::Begin(id) => accept(Exchange::new(Arc::clone(shared), id)),
                    Effect::Send(id, body) => bodies.push(Box::pin(body::send(Arc::clone(shared), id, body))),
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
            let mut free = ReadBuf::new(&mut self.bytes[self.filled..]);
            ready!(stream.as_mut().poll_read(context, &mut free))?;
            if free.filled().is_empty() {
                return Poll::Ready(Ok(()));
            }
            self.filled += free.filled().len();
            if self.filled == self.bytes.len() {
                self.bytes.resize((2 * self.filled).min(HEADER_SIZE + PAYLOAD_MAX), 0);
            }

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
    /// Writes the queued frames. Ready when the client no longer needs the connection.
    fn poll<B>(
        &mut self,
        mut stream: Pin<&mut impl AsyncWrite>,
        context: &mut Context<'_>,
        shared: &Shared<B>,
    ) -> Poll<Result<(), ConnectionError>> {
        loop {
            let mut state = shared.state.lock();
            state.unsent_since = None;
            let is_flushed = state.outgoing.is_empty() && state.output.is_empty() && self.written == self.bytes.len();
            if state.is_retired && state.exchanges.is_empty() && (is_flushed || !state.has_detached) {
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
