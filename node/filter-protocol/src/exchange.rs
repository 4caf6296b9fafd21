//! The messages for one request of a client.

use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;

use crate::body::IncomingBody;
use crate::frame::{Kind, MessageId, ProtocolError};
use crate::message::{Head, Location};
use crate::state::{End, Incoming, Outgoing, Role, Shared, wake};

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
/// Dropping that of the proxy ends the exchange with all its bodies. Dropping that of the worker does so only before the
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
    pub async fn send(&mut self, head: &Head, body: Content<B>) -> Result<(), ExchangeError> {
        self.shared.wait_for_room().await;
        let id = MessageId { exchange: self.id, number: self.sent };
        let next = self.sent.checked_add(1).ok_or(ProtocolError::Overrun)?;
        let (location, body) = match body {
            Content::Empty => (Location::Nowhere, None),
            Content::Offered(body) => (Location::Sender, Some(body)),
            Content::Returned(number) => (Location::Receiver(number), None),
        };

        // Declared after the body, so it is released first.
        let mut state = self.shared.state.lock();
        if state.is_closed {
            return Err(ExchangeError::Closed);
        }
        if state.exchanges.get(&self.id).is_none_or(|mailbox| mailbox.is_cancelled) {
            return Err(ExchangeError::Cancelled);
        }
        state.send_with(head.kind(), id, |output| head.encode(location, output))?;
        self.sent = next;

        if self.shared.role == Role::Worker && head.kind() == Kind::Response {
            state.exchanges.entry(self.id).and_modify(|mailbox| mailbox.is_answered = true);
        }
        let replaced =
            body.and_then(|body| state.outgoing.insert(id, Outgoing { body: Some(body), credit: 0, waker: None }));
        drop(state);
        drop(replaced);
        Ok(())
    }

    /// Waits for the next message. Dropping the future loses none.
    ///
    /// # Errors
    /// If the exchange has ended, or the message is invalid.
    pub async fn receive(&mut self) -> Result<(Head, Received<B>), ExchangeError> {
        let (kind, number, payload) = poll_fn(|context| self.poll_message(context)).await?;
        let (head, location) = Head::decode(kind, &payload)?;
        let body = match location {
            Location::Nowhere => Received::Empty,
            Location::Sender => Received::Offered(self.open_body(number)),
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
        Some(body)
    }

    /// Whether a body of the peer is still in use.
    #[must_use]
    pub fn is_receiving(&self) -> bool {
        self.shared.state.lock().incoming.range(MessageId::all_of(self.id)).next().is_some()
    }

    fn poll_message(&self, context: &Context<'_>) -> Poll<Result<(Kind, u8, Bytes), ExchangeError>> {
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

    fn open_body(&self, number: u8) -> IncomingBody<B> {
        let id = MessageId { exchange: self.id, number };
        let mut state = self.shared.state.lock();
        let end = state.is_closed.then_some(End::Aborted);
        state.incoming.insert(id, Incoming { end, ..Incoming::default() });
        IncomingBody::new(Arc::clone(&self.shared), id)
    }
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
