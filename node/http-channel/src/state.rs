//! The state of a connection, which its driver, its exchanges and their bodies share.
//!
//! A body must be dropped without the lock, because it can contain an incoming body of the same connection.

use std::collections::BTreeMap;
use std::task::Waker;
use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::body::Unsent;
use crate::frame::{self, Frame, Kind, MessageId, ProtocolError};
use crate::message::Location;

/// Bytes of a body that may be on their way to its reader.
pub(crate) const WINDOW: u32 = 128 << 10;
/// A worker has room for this many times the exchanges of its client. They outlast those of the client for a moment.
const WORKER_ENTRIES_FACTOR: usize = 4;
/// Unsent bytes from which messages and bodies wait.
pub(crate) const OUTPUT_FULL: usize = 128 << 10;

/// An end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// The proxy, or a worker that calls another.
    Client,
    Worker,
}

pub(crate) struct Shared<B> {
    pub role: Role,
    pub state: Mutex<State<B>>,
    /// Wakes the first of those that wait until the output is not full.
    pub room: Notify,
}

pub(crate) struct State<B> {
    /// Frames that the driver has not taken yet.
    pub output: Vec<u8>,
    pub driver: Option<Waker>,
    /// An entry for each `Exchange`.
    pub exchanges: BTreeMap<u64, Mailbox>,
    pub outgoing: BTreeMap<MessageId, Outgoing<B>>,
    /// An entry for each `IncomingBody`.
    pub incoming: BTreeMap<MessageId, Incoming>,
    pub last_exchange: u64,
    /// Maximum number of exchanges of the client.
    pub exchanges_max: usize,
    /// Whether an exchange has begun since this was last cleared.
    pub was_used: bool,
    /// Since when a client waits for any frame after a request.
    pub silent_since: Option<Instant>,
    /// Since when a worker's driver has frames to send, and has not had a turn.
    pub unsent_since: Option<Instant>,
    /// Whether a client has left a body to be sent after its exchange.
    pub has_detached: bool,
    /// Whether the client begins no further exchange.
    pub is_retired: bool,
    pub is_closed: bool,
}

/// The frames that have arrived for an exchange.
#[derive(Default)]
pub(crate) struct Mailbox {
    /// The latest message. Only a final response can overtake a call, which it makes pointless.
    pub message: Option<(Kind, u8, Bytes)>,
    pub waker: Option<Waker>,
    pub is_cancelled: bool,
    /// Whether the worker has sent its final response.
    pub is_answered: bool,
    /// Whether the peer has offered or requested a body, for which it keeps state.
    pub has_streams: bool,
}

/// A body that the peer can read.
pub(crate) struct Outgoing<B> {
    /// The body, until the first credit arrives.
    pub body: Option<Unsent<B>>,
    pub credit: u32,
    pub waker: Option<Waker>,
}

/// A body of the peer.
#[derive(Default)]
pub(crate) struct Incoming {
    /// Parts are copied together, so that many small ones take no more memory than the window.
    pub data: Vec<u8>,
    /// Bytes that the peer may still send.
    pub credit: u32,
    pub end: Option<End>,
    pub waker: Option<Waker>,
}

/// The end of a body.
pub(crate) enum End {
    /// It is complete. The payload has its trailers, or is empty.
    Complete(Bytes),
    Aborted,
}

/// Work that a frame causes, and that must be done without the lock.
pub(crate) enum Effect<B> {
    None,
    Begin(u64),
    Send(MessageId, Unsent<B>),
    Drop(Vec<Unsent<B>>),
}

pub(crate) fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

impl Incoming {
    pub(crate) fn finish(&mut self, end: End) {
        self.end.get_or_insert(end);
        wake(&mut self.waker);
    }
}

impl<B> Shared<B> {
    pub(crate) fn new(role: Role, exchanges_max: usize) -> Self {
        let state = State {
            output: Vec::new(),
            driver: None,
            exchanges: BTreeMap::new(),
            outgoing: BTreeMap::new(),
            incoming: BTreeMap::new(),
            last_exchange: 0,
            exchanges_max,
            was_used: false,
            silent_since: None,
            unsent_since: None,
            has_detached: false,
            is_retired: false,
            is_closed: false,
        };
        Self { role, state: Mutex::new(state), room: Notify::new() }
    }

    /// Waits until the output is not full.
    pub(crate) async fn wait_for_room(&self) {
        let has_room = || self.state.lock().output.len() < OUTPUT_FULL;
        if has_room() {
            return;
        }
        loop {
            self.room.notified().await;
            if has_room() {
                return self.room.notify_one();
            }
        }
    }

    /// Fails all exchanges and bodies.
    pub(crate) fn close(&self) {
        let mut state = self.state.lock();
        (state.is_closed, state.output, state.unsent_since) = (true, Vec::new(), None);
        state.exchanges.values_mut().for_each(|mailbox| wake(&mut mailbox.waker));
        state.incoming.values_mut().for_each(|body| body.finish(End::Aborted));
        // The exchanges of the proxy own their bodies, and may offer them to another worker.
        let bodies = (self.role == Role::Worker).then(|| std::mem::take(&mut state.outgoing));
        drop(state);

        drop(bodies);
        self.room.notify_one();
    }
}

impl<B> State<B> {
    /// Queues a frame whose payload `fill` appends.
    pub(crate) fn send_with(
        &mut self,
        kind: Kind,
        id: MessageId,
        fill: impl FnOnce(&mut Vec<u8>) -> Result<(), ProtocolError>,
    ) -> Result<(), ProtocolError> {
        if !self.is_closed {
            frame::write(&mut self.output, kind, id, fill)?;
            wake(&mut self.driver);
        }
        Ok(())
    }

    /// Queues a frame whose payload is known to fit.
    pub(crate) fn send(&mut self, kind: Kind, id: MessageId, payload: &[u8]) {
        let sent = self.send_with(kind, id, |output| {
            output.extend_from_slice(payload);
            Ok(())
        });
        debug_assert!(sent.is_ok());
    }

    /// Ends the bodies of an exchange, and returns those that were never read.
    pub(crate) fn end_bodies(&mut self, exchange: u64) -> Vec<Unsent<B>> {
        self.incoming.range_mut(MessageId::all_of(exchange)).for_each(|(_, body)| body.finish(End::Aborted));
        let outgoing = self.outgoing.extract_if(MessageId::all_of(exchange), |_, _| true);
        outgoing.filter_map(|(_, outgoing)| outgoing.stop()).collect()
    }

    /// Applies a frame of the peer. Frames for things that have ended are normal, because the peer learns that later.
    pub(crate) fn receive(&mut self, role: Role, frame: Frame<'_>) -> Result<Effect<B>, ProtocolError> {
        let Frame { kind, id, payload } = frame;
        self.silent_since = None;
        match kind {
            Kind::Request | Kind::Response => return self.receive_message(role, frame),
            Kind::Credit => return self.receive_credit(id, payload),
            Kind::Data => {
                let Some(body) = self.incoming.get_mut(&id).filter(|body| body.end.is_none()) else {
                    return Ok(Effect::None);
                };
                let left = u32::try_from(payload.len()).ok().and_then(|length| body.credit.checked_sub(length));
                body.credit = left.ok_or(ProtocolError::Overrun)?;
                body.data.extend_from_slice(payload);
                wake(&mut body.waker);
            }
            Kind::End | Kind::Abort => {
                if let Some(body) = self.incoming.get_mut(&id) {
                    body.finish(if kind == Kind::End {
                        End::Complete(Bytes::copy_from_slice(payload))
                    } else {
                        End::Aborted
                    });
                }
            }
            Kind::Stop => {
                return Ok(Effect::Drop(self.outgoing.remove(&id).and_then(Outgoing::stop).into_iter().collect()));
            }
            Kind::Cancel => {
                if let Some(mailbox) = self.exchanges.get_mut(&id.exchange) {
                    (mailbox.is_cancelled, mailbox.message) = (true, None);
                    wake(&mut mailbox.waker);
                }
                return Ok(Effect::Drop(self.end_bodies(id.exchange)));
            }
            Kind::GoAway if role == Role::Client => self.is_retired = true,
            Kind::GoAway => return Err(ProtocolError::Unexpected),
            Kind::Unknown => {}
        }
        Ok(Effect::None)
    }

    fn receive_message(&mut self, role: Role, frame: Frame<'_>) -> Result<Effect<B>, ProtocolError> {
        let Frame { kind, id, payload } = frame;
        let is_new = role == Role::Worker && kind == Kind::Request;
        if is_new {
            if self.exchanges.contains_key(&id.exchange) {
                return Err(ProtocolError::Unexpected);
            }
            // Visitors who give up at once can cause this, so it must not fail the requests of others.
            if self.exchanges.len() + self.outgoing.len() >= WORKER_ENTRIES_FACTOR * self.exchanges_max {
                self.send(Kind::Cancel, id, &[]);
                return Ok(Effect::None);
            }
            self.was_used = true;
            self.exchanges.insert(id.exchange, Mailbox::default());
        }

        let mailbox = self.exchanges.get_mut(&id.exchange);
        if let Some(mailbox) = mailbox.filter(|mailbox| !mailbox.is_answered && !mailbox.is_cancelled) {
            mailbox.is_answered = role == Role::Client && kind == Kind::Response;
            mailbox.has_streams |= payload.first().is_some_and(|byte| Location::decode(*byte) == Location::Sender);
            mailbox.message = Some((kind, id.number, Bytes::copy_from_slice(payload)));
            wake(&mut mailbox.waker);
        }
        Ok(if is_new { Effect::Begin(id.exchange) } else { Effect::None })
    }

    fn receive_credit(&mut self, id: MessageId, payload: &[u8]) -> Result<Effect<B>, ProtocolError> {
        let credit = u32::from_be_bytes(payload.try_into().map_err(|_| ProtocolError::Malformed)?);
        let Some(outgoing) = self.outgoing.get_mut(&id) else {
            // A guest can begin to read after its exchange has ended.
            self.send(Kind::Abort, id, &[]);
            return Ok(Effect::None);
        };

        let total = outgoing.credit.checked_add(credit).filter(|total| *total <= WINDOW);
        outgoing.credit = total.ok_or(ProtocolError::Overrun)?;
        wake(&mut outgoing.waker);
        if let Some(mailbox) = self.exchanges.get_mut(&id.exchange) {
            mailbox.has_streams = true;
        }
        Ok(outgoing.body.take().map_or(Effect::None, |body| Effect::Send(id, body)))
    }
}

impl<B> Outgoing<B> {
    /// Wakes the future that sends it, which ends without its entry. Returns the body if there is no such future.
    fn stop(mut self) -> Option<Unsent<B>> {
        wake(&mut self.waker);
        self.body
    }
}
