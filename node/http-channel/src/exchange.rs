//! The messages for one request of a client.

use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body::Body;

use crate::body::{IncomingBody, Unsent};
use crate::frame::{Kind, MessageId, PAYLOAD_MAX, ProtocolError};
use crate::message::{EXTENSION_HEADER_SIZE, Head, Location, Message, encode_prefix};
use crate::plain::declared_length;
use crate::state::{End, Incoming, Outgoing, Role, Shared, wake};

/// Time for which a worker's responses wait for those of further requests, to be sent together.
const BATCH_TIME: Duration = Duration::from_micros(500);

/// The reason why an exchange or one of its bodies cannot go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExchangeError {
    /// The connection has ended.
    #[error("the connection was closed")]
    Closed,
    /// The peer has given up the exchange.
    #[error("the exchange was cancelled")]
    Cancelled,
    /// A body has ended early.
    #[error("the body is incomplete")]
    Aborted,
    /// A body differs from its `Content-Length`.
    #[error("the body does not have its declared length")]
    WrongLength,
    /// A message cannot be encoded or decoded.
    #[error(transparent)]
    Protocol(#[from] ProtocolError),
}

/// The body of a message that is sent.
#[derive(Debug)]
pub enum Content<B> {
    /// There is none.
    Empty,
    /// The peer can read this one.
    Offered(B),
    /// The same, and up to this many bytes that are ready are sent with the head.
    Pushed(B, usize),
    /// The body that [`Exchange::probe`] has found unread.
    Returned(u8),
}

/// The body of a message that has arrived.
#[derive(Debug)]
pub enum Received<B> {
    /// There is none.
    Empty,
    /// The peer sends it when it is read.
    Offered(IncomingBody<B>),
    /// A body that this side has offered, and that the peer has not read.
    Returned(B),
}

/// One side of an exchange. `B` is the type of the bodies that it sends.
///
/// Dropping that of the client ends the exchange with all its bodies. Dropping that of the worker does so only before the
/// final response.
pub struct Exchange<B> {
    pub(crate) shared: Arc<Shared<B>>,
    pub(crate) id: u64,
    /// Number of messages that this side has sent.
    sent: u8,
}

impl<B> fmt::Debug for Exchange<B> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Exchange").field("id", &self.id).finish_non_exhaustive()
    }
}

impl<B> Exchange<B> {
    pub(crate) fn new(shared: Arc<Shared<B>>, id: u64) -> Self {
        Self { shared, id, sent: 0 }
    }

    /// Queues a message. It waits only while the peer does not read the connection.
    ///
    /// # Errors
    /// If the exchange has ended, or the head is too large.
    pub async fn send(&mut self, head: &Head, body: Content<B>) -> Result<(), ExchangeError>
    where
        B: Body<Data = Bytes> + Unpin,
    {
        self.shared.wait_for_room().await;
        let id = MessageId { exchange: self.id, number: self.sent };
        let next = self.sent.checked_add(1).ok_or(ProtocolError::Overrun)?;
        let (location, prefix, body) = match body {
            Content::Empty => (Location::Nowhere, Bytes::new(), None),
            Content::Offered(body) => (Location::Sender, Bytes::new(), Some(Unsent::new(body))),
            Content::Pushed(body, limit) => {
                let length = declared_length(head.headers())?;
                let (prefix, rest) = Unsent::split_prefix(body, limit.min(room_beside(head)), length);
                (if rest.is_some() { Location::Sender } else { Location::Nowhere }, prefix, rest)
            }
            Content::Returned(number) => (Location::Receiver(number), Bytes::new(), None),
        };

        // Declared after the body, so it is released first.
        let mut state = self.shared.state.lock();
        if state.is_closed {
            return Err(ExchangeError::Closed);
        }
        if state.exchanges.get(&self.id).is_none_or(|mailbox| mailbox.is_cancelled) {
            return Err(ExchangeError::Cancelled);
        }
        state.send_with(head.kind(), id, |output| head.encode(location, output).and(encode_prefix(&prefix, output)))?;
        self.sent = next;

        if self.shared.role == Role::Client {
            state.silent_since.get_or_insert_with(Instant::now);
        } else {
            state.unsent_since.get_or_insert_with(Instant::now);
            state.exchanges.entry(self.id).and_modify(|mailbox| mailbox.is_answered |= head.is_final());
        }
        let replaced =
            body.and_then(|body| state.outgoing.insert(id, Outgoing { body: Some(body), credit: 0, waker: None }));
        drop(state);
        drop(replaced);
        Ok(())
    }

    /// Lets the driver go first if responses have waited for long. A worker calls this before it begins a request.
    pub async fn yield_to_responses(&self) {
        poll_fn(|context| {
            if self.shared.state.lock().unsent_since.is_none_or(|since| since.elapsed() < BATCH_TIME) {
                return Poll::Ready(());
            }
            // Unlike `yield_now`, this keeps the order of the waiting requests.
            context.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }

    /// Waits for the next message. Dropping the future loses none.
    ///
    /// # Errors
    /// If the exchange has ended, or the message is invalid.
    pub async fn receive(&mut self) -> Result<(Head, Received<B>), ExchangeError> {
        let (kind, number, payload) = poll_fn(|context| self.poll_message(context)).await?;
        let Message { head, prefix, rest } = Message::decode(kind, &payload)?;
        if self.shared.role == Role::Client && kind == Kind::Request && head.is_final() {
            self.shared.state.lock().exchanges.entry(self.id).and_modify(|mailbox| mailbox.is_answered = true);
        }
        let body = match rest {
            Location::Nowhere if prefix.is_empty() => Received::Empty,
            Location::Nowhere => Received::Offered(IncomingBody::complete(self, prefix)),
            Location::Sender => Received::Offered(self.open_body(number, prefix)),
            Location::Receiver(number) => Received::Returned(self.take_back(number).ok_or(ProtocolError::Unexpected)?),
        };
        Ok((head, body))
    }

    /// Withdraws the body of this side's message with this number, unless the peer has read or refused it.
    pub fn take_back(&mut self, number: u8) -> Option<B> {
        let id = MessageId { exchange: self.id, number };
        let mut state = self.shared.state.lock();
        let body = state.outgoing.get_mut(&id)?.body.take()?;
        state.outgoing.remove(&id);
        Some(body.into_inner())
    }

    /// Ends a client's exchange after its response. The request's body goes on until the worker wants no more of it.
    pub(crate) fn finish(self) {
        let mut state = self.shared.state.lock();
        state.exchanges.remove(&self.id);
        state.has_detached |= state.outgoing.contains_key(&MessageId { exchange: self.id, number: 0 });
        if state.is_retired {
            wake(&mut state.driver);
        }
    }

    /// Whether a body of the peer is still in use.
    #[must_use]
    pub fn is_receiving(&self) -> bool {
        self.shared.state.lock().incoming.range(MessageId::all_of(self.id)).next().is_some()
    }

    pub(crate) fn poll_message(&self, context: &Context<'_>) -> Poll<Result<(Kind, u8, Bytes), ExchangeError>> {
        let mut state = self.shared.state.lock();
        let is_closed = state.is_closed;
        let Some(mailbox) = state.exchanges.get_mut(&self.id).filter(|mailbox| !mailbox.is_cancelled) else {
            return Poll::Ready(Err(ExchangeError::Cancelled));
        };
        match mailbox.message.take() {
            Some(message) => Poll::Ready(Ok(message)),
            None if is_closed => Poll::Ready(Err(ExchangeError::Closed)),
            None => {
                if !mailbox.waker.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
                    mailbox.waker = Some(context.waker().clone());
                }
                Poll::Pending
            }
        }
    }

    fn open_body(&self, number: u8, prefix: Bytes) -> IncomingBody<B> {
        let id = MessageId { exchange: self.id, number };
        let mut state = self.shared.state.lock();
        let end = state.is_closed.then_some(End::Aborted);
        state.incoming.insert(id, Incoming { end, ..Incoming::default() });
        IncomingBody::new(Arc::clone(&self.shared), id, prefix)
    }
}

/// Returns the number of bytes of a body that are sure to fit into the frame of a head.
fn room_beside(head: &Head) -> usize {
    /// More than a URI, a method and the framing of a start line take.
    const START_LINE_MAX: usize = 66 << 10;
    /// The two lengths of a field.
    const FIELD_OVERHEAD: usize = 8;

    let fields = head.headers().iter().map(|(name, value)| name.as_str().len() + value.len() + FIELD_OVERHEAD);
    PAYLOAD_MAX.saturating_sub(START_LINE_MAX + EXTENSION_HEADER_SIZE + fields.sum::<usize>())
}

impl<B> Drop for Exchange<B> {
    fn drop(&mut self) {
        let mut state = self.shared.state.lock();
        let Some(mailbox) = state.exchanges.remove(&self.id) else { return };
        if self.shared.role == Role::Worker && mailbox.is_answered {
            return;
        }

        // After an exchange of heads alone, the worker has nothing to release, and need not wake up.
        if !mailbox.is_cancelled && (!mailbox.is_answered || mailbox.has_streams) {
            state.send(Kind::Cancel, MessageId { exchange: self.id, number: 0 }, &[]);
        }
        if state.is_retired && state.exchanges.is_empty() {
            wake(&mut state.driver);
        }
        let bodies = state.end_bodies(self.id);
        drop(state);
        drop(bodies);
    }
}
