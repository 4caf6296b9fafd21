//! Bodies, which cross a connection only when they are read.

use std::cell::Cell;
use std::fmt;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};

use crate::exchange::{Exchange, ExchangeError};
use crate::frame::{Kind, MessageId};
use crate::message::{decode_trailers, encode_trailers};
use crate::state::{End, Shared, WINDOW};

/// Maximum size of a frame with a part of a body, so that other exchanges need not wait long.
const DATA_MAX: u32 = 32 << 10;

/// Maximum number of frames that are joined to the beginning of a body.
const PREFIX_FRAMES_MAX: usize = 128;

thread_local! {
    static SEARCH: Cell<Search> = const { Cell::new(Search::Off) };
}

/// The state of [`Exchange::probe`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Search {
    Off,
    /// For an unread body of an exchange, by the address of its connection's state and its number.
    For(usize, u64),
    Found(u8),
}

/// The result of [`Exchange::probe`].
#[derive(Debug)]
pub enum Probe<E> {
    /// The body is that of the peer's message with this number, and the peer still has all of it.
    Unread(u8),
    /// It is another body, whose first poll had this result.
    Other(Poll<Option<Result<Frame<Bytes>, E>>>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Unread,
    Reading,
    /// It was read to its end, or was returned to the peer.
    Finished,
    /// It came with the head, so the connection has no state for it.
    Inline,
}

/// A body that the peer has offered. `B` is the type of the bodies that this side sends.
pub struct IncomingBody<B> {
    shared: Arc<Shared<B>>,
    id: MessageId,
    phase: Phase,
    /// The part that came with the head, until it is read.
    prefix: Bytes,
    /// Bytes that it has declared, and that have not been read.
    remaining: Option<u64>,
    /// The exchange that ends with it.
    exchange: Option<Exchange<B>>,
}

impl<B> fmt::Debug for IncomingBody<B> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("IncomingBody").field("id", &self.id).finish_non_exhaustive()
    }
}

impl<B> Exchange<B> {
    /// Finds out whether a body is an unread one of this exchange, inside wrappers that do not change it.
    ///
    /// It polls the body once, which is the only call that all wrappers pass on. An unread body then ends with empty
    /// trailers: wrappers take that for a regular end, even those that count bytes.
    pub fn probe<W: Body<Data = Bytes> + Unpin>(&self, body: &mut W) -> Probe<W::Error> {
        SEARCH.set(Search::For(Arc::as_ptr(&self.shared).addr(), self.id));
        let polled = Pin::new(body).poll_frame(&mut Context::from_waker(Waker::noop()));
        match SEARCH.replace(Search::Off) {
            Search::Found(number) => Probe::Unread(number),
            Search::Off | Search::For(..) => Probe::Other(polled),
        }
    }
}

impl<B> IncomingBody<B> {
    pub(crate) fn new(shared: Arc<Shared<B>>, id: MessageId, prefix: Bytes) -> Self {
        let phase = if prefix.is_empty() { Phase::Unread } else { Phase::Reading };
        Self { shared, id, phase, prefix, remaining: None, exchange: None }
    }

    /// Creates a body that has arrived as a whole.
    pub(crate) fn complete(exchange: &Exchange<B>, content: Bytes) -> Self {
        let id = MessageId { exchange: exchange.id, number: 0 };
        let (shared, remaining) = (Arc::clone(&exchange.shared), Some(content.len() as u64));
        Self { shared, id, phase: Phase::Inline, prefix: content, remaining, exchange: None }
    }

    /// Takes the content if all of it came with the head.
    pub fn take_whole(&mut self) -> Option<Bytes> {
        (self.phase == Phase::Inline).then(|| {
            self.remaining = Some(0);
            std::mem::take(&mut self.prefix)
        })
    }

    /// Makes the body fail unless it has this length.
    pub(crate) fn with_length(mut self, length: Option<u64>) -> Result<Self, ExchangeError> {
        if self.remaining.zip(length).is_some_and(|(known, declared)| known != declared) {
            return Err(ExchangeError::WrongLength);
        }
        self.remaining = self.remaining.or(length);
        Ok(self)
    }

    /// Makes a client's exchange last as long as the body of its response.
    pub(crate) fn owning(mut self, exchange: Exchange<B>) -> Self {
        if self.phase == Phase::Inline {
            exchange.finish();
        } else {
            self.exchange = Some(exchange);
        }
        self
    }

    fn poll_part(&mut self, context: &Context<'_>) -> Poll<Option<Result<Frame<Bytes>, ExchangeError>>> {
        let Self { shared, id, phase, prefix, .. } = self;
        if !prefix.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(prefix)))));
        }
        match *phase {
            Phase::Finished | Phase::Inline => return Poll::Ready(None),
            Phase::Unread if SEARCH.get() == Search::For(Arc::as_ptr(shared).addr(), id.exchange) => {
                SEARCH.set(Search::Found(id.number));
                *phase = Phase::Finished;
                return Poll::Ready(Some(Ok(Frame::trailers(HeaderMap::new()))));
            }
            Phase::Unread | Phase::Reading => *phase = Phase::Reading,
        }

        let mut state = shared.state.lock();
        let Some(body) = state.incoming.get_mut(id) else { return Poll::Ready(Some(Err(ExchangeError::Aborted))) };
        let data = std::mem::take(&mut body.data);
        match &body.end {
            Some(_) if !data.is_empty() => {}
            Some(End::Aborted) => return Poll::Ready(Some(Err(ExchangeError::Aborted))),
            Some(End::Complete(trailers)) => {
                *phase = Phase::Finished;
                let trailers = (!trailers.is_empty()).then(|| Ok(Frame::trailers(decode_trailers(trailers)?)));
                return Poll::Ready(trailers);
            }
            None => {
                body.waker = Some(context.waker().clone());
                if body.credit <= WINDOW / 2 {
                    let more = WINDOW - std::mem::replace(&mut body.credit, WINDOW);
                    state.send(Kind::Credit, *id, &more.to_be_bytes());
                }
            }
        }
        if data.is_empty() { Poll::Pending } else { Poll::Ready(Some(Ok(Frame::data(data.into())))) }
    }
}

impl<B> Body for IncomingBody<B> {
    type Data = Bytes;
    type Error = ExchangeError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ExchangeError>>> {
        let this = self.get_mut();
        let frame = ready!(this.poll_part(context)).transpose()?;
        if let Some(remaining) = &mut this.remaining {
            let rest = match frame.as_ref().and_then(Frame::data_ref) {
                Some(data) => remaining.checked_sub(data.len() as u64),
                None => (*remaining == 0).then_some(0),
            };
            *remaining = rest.ok_or(ExchangeError::WrongLength)?;
        }
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self.phase, Phase::Finished | Phase::Inline) && self.remaining.is_none_or(|bytes| bytes == 0)
    }

    fn size_hint(&self) -> SizeHint {
        self.remaining.map_or_default(SizeHint::with_exact)
    }
}

impl<B> Drop for IncomingBody<B> {
    fn drop(&mut self) {
        if self.phase == Phase::Inline {
            return;
        }
        let mut state = self.shared.state.lock();
        let is_open = state.incoming.remove(&self.id).is_some_and(|body| body.end.is_none());
        if is_open && self.phase != Phase::Finished {
            state.send(Kind::Stop, self.id, &[]);
        }
        drop(state);

        let is_complete = self.phase == Phase::Finished || self.remaining == Some(0);
        self.exchange.take().filter(|_| is_complete).into_iter().for_each(Exchange::finish);
    }
}

/// A body that this side has not begun to send.
pub(crate) struct Unsent<B> {
    /// A frame or an error that has been taken from it.
    next: Option<Result<Frame<Bytes>, ()>>,
    body: B,
}

impl<B> Unsent<B> {
    pub(crate) fn new(body: B) -> Self {
        Self { next: None, body }
    }

    /// Returns a body that was not [split](Self::split_prefix).
    pub(crate) fn into_inner(self) -> B {
        self.body
    }
}

impl<B: Body<Data = Bytes> + Unpin> Unsent<B> {
    /// Returns up to `limit` bytes that a body has ready, and the rest unless that was all. `length` is the declared one.
    pub(crate) fn split_prefix(mut body: B, limit: usize, length: Option<u64>) -> (Bytes, Option<Self>) {
        let (mut prefix, mut next) = (Prefix::default(), None);
        for _ in 0..PREFIX_FRAMES_MAX {
            if body.is_end_stream() {
                return (prefix.into_bytes(), None);
            }
            match Pin::new(&mut body).poll_frame(&mut Context::from_waker(Waker::noop())).map_err(drop) {
                Poll::Ready(None) => return (prefix.into_bytes(), None),
                // Its writer may go on for long, but can only add an error.
                Poll::Pending if length == Some(prefix.len() as u64) => return (prefix.into_bytes(), None),
                Poll::Pending => break,
                Poll::Ready(Some(Ok(frame))) if frame.data_ref().is_some_and(|it| prefix.len() + it.len() <= limit) => {
                    prefix.push(frame.into_data().unwrap_or_default());
                }
                Poll::Ready(other) => {
                    next = other;
                    break;
                }
            }
        }
        (prefix.into_bytes(), Some(Self { next, body }))
    }
}

/// The beginning of a body, which is copied only if it has several parts.
#[derive(Default)]
struct Prefix {
    earlier: Vec<u8>,
    last: Bytes,
}

impl Prefix {
    fn len(&self) -> usize {
        self.earlier.len() + self.last.len()
    }

    fn push(&mut self, part: Bytes) {
        self.earlier.extend_from_slice(&std::mem::replace(&mut self.last, part));
    }

    fn into_bytes(mut self) -> Bytes {
        if self.earlier.is_empty() {
            return self.last;
        }
        self.push(Bytes::new());
        self.earlier.into()
    }
}

/// Sends a body until it ends, or its entry is removed.
pub(crate) async fn send<B: Body<Data = Bytes> + Unpin>(shared: Arc<Shared<B>>, id: MessageId, body: Unsent<B>) {
    let mut copying = pin!(copy(&shared, id, body));
    poll_fn(|context| {
        match shared.state.lock().outgoing.get_mut(&id) {
            Some(outgoing) => outgoing.waker = Some(context.waker().clone()),
            None => return Poll::Ready(()),
        }
        copying.as_mut().poll(context)
    })
    .await;
}

async fn copy<B: Body<Data = Bytes> + Unpin>(shared: &Shared<B>, id: MessageId, unsent: Unsent<B>) {
    let Unsent { mut next, mut body } = unsent;
    let end = loop {
        let frame = match next.take() {
            Some(frame) => Some(frame),
            None => poll_fn(|context| Pin::new(&mut body).poll_frame(context).map_err(drop)).await,
        };
        match frame.map(|frame| frame.map(Frame::into_data)) {
            Some(Ok(Ok(data))) => send_data(shared, id, &data).await,
            Some(Ok(Err(frame))) => break Ok(frame.into_trailers().ok()),
            Some(Err(())) => break Err(()),
            None => break Ok(None),
        }
    };

    shared.wait_for_room().await;
    let mut state = shared.state.lock();
    let entry = state.outgoing.remove(&id);
    let is_complete = end.is_ok_and(|trailers| {
        let fill = |output: &mut Vec<u8>| trailers.map_or(Ok(()), |trailers| encode_trailers(&trailers, output));
        state.send_with(Kind::End, id, fill).is_ok()
    });
    if !is_complete {
        state.send(Kind::Abort, id, &[]);
    }
    drop(state);
    drop(entry);
}

async fn send_data<B>(shared: &Shared<B>, id: MessageId, mut data: &[u8]) {
    while !data.is_empty() {
        // `send` has registered the waker.
        let has_credit = || shared.state.lock().outgoing.get(&id).is_some_and(|outgoing| outgoing.credit > 0);
        poll_fn(|_| if has_credit() { Poll::Ready(()) } else { Poll::Pending }).await;
        shared.wait_for_room().await;

        let mut state = shared.state.lock();
        if let Some(outgoing) = state.outgoing.get_mut(&id) {
            let length = outgoing.credit.min(DATA_MAX).min(u32::try_from(data.len()).unwrap_or(u32::MAX));
            outgoing.credit -= length;
            let (part, rest) = data.split_at(length as usize);
            state.send(Kind::Data, id, part);
            data = rest;
        }
    }
}
