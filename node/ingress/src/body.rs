//! Bodies on their way through the proxy.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::StatusCode;
use http_body::{Body, Frame, SizeHint};
use http_channel::{ExchangeError, IncomingBody};
use http_util::unread_body::DiscardedBody;
use hyper::body::Incoming;
use parking_lot::{Mutex, MutexGuard};

use crate::access_log::{self, Entry};
use crate::backend::{Backend, Endpoint};
use crate::channel::WorkerBody;
use crate::deadline::Deadline;
use crate::mirror::{CopiedBody, PartSender};
use crate::rate_limit::Permit;
use crate::rule::Rule;
use crate::upstream::Lease;

/// Time for which a client may pause in a body whose length it has declared, like the `client_body_timeout` of nginx.
/// Other bodies may be streams with nothing to send.
const BODY_TIME: Duration = Duration::from_secs(60);

/// A body that could not be passed on.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BodyError {
    /// The client's connection, or that of the endpoint, failed.
    #[error(transparent)]
    Connection(#[from] hyper::Error),
    /// The client sent more than the rule allows.
    #[error("the body is larger than the Ingress allows")]
    TooLarge,
    /// The endpoint fell silent, or the deadline has passed.
    #[error("the endpoint did not complete its response in time")]
    TimedOut,
    /// The request from which the body is copied has failed, or was faster.
    #[error("the copy of the body is not complete")]
    Incomplete,
    /// A Wasm worker has not completed the body.
    #[error(transparent)]
    Worker(#[from] ExchangeError),
    /// A filter has declared another length.
    #[error("the body does not have its declared length")]
    WrongLength,
}

/// Progress of sending a request's body.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    last_frame: Mutex<Option<(Instant, bool)>>,
    is_too_large: AtomicBool,
    /// Whether the body is a client's, who has declared its length.
    has_length: bool,
    /// Since when the client owes the next part of such a body.
    awaited_since: Mutex<Option<Instant>>,
}

impl Progress {
    /// The time of the latest frame, and whether that was all.
    pub(crate) fn last_frame(&self) -> Option<(Instant, bool)> {
        *self.last_frame.lock()
    }

    /// Whether it is the client, and not the endpoint, that holds up a body of declared length.
    pub(crate) fn awaits_client(&self) -> bool {
        self.awaited_since().is_some()
    }

    /// The earliest time at which the client can have paused for too long, if there is such a limit.
    pub(crate) fn client_deadline(&self, now: Instant) -> Option<Instant> {
        self.has_length.then(|| self.awaited_since().unwrap_or(now) + BODY_TIME)
    }

    fn awaited_since(&self) -> MutexGuard<'_, Option<Instant>> {
        self.awaited_since.lock()
    }

    pub(crate) fn set_awaited(&self, is_awaited: bool) {
        if self.has_length {
            let mut since = self.awaited_since();
            *since = is_awaited.then(|| since.unwrap_or_else(Instant::now));
        }
    }

    pub(crate) fn is_too_large(&self) -> bool {
        self.is_too_large.load(Ordering::Relaxed)
    }
}

/// The origin of a request's body.
#[derive(Debug)]
enum Source {
    Client(DiscardedBody),
    Copy(CopiedBody),
    /// A response on its way through a filter.
    Response(Box<ResponseBody>),
    Worker(IncomingBody<RequestBody>),
}

/// The body of a request, or of any message to or from a Wasm worker. The default is empty.
#[derive(Debug, Default)]
pub(crate) struct RequestBody {
    source: Option<Source>,
    /// Copies that get each part.
    copies: Vec<PartSender>,
    /// Bytes that may still come.
    left: Option<u64>,
    /// Bytes that must still come, if a filter has declared a length that the source does not know.
    owed: Option<u64>,
    progress: Option<Arc<Progress>>,
    /// The rule that decides which trailers a client may send.
    rule: Option<Arc<Rule>>,
}

impl RequestBody {
    /// Passes on a body of at most `max` bytes.
    pub(crate) fn new(inner: DiscardedBody, max: Option<u64>) -> Self {
        if inner.is_end_stream() {
            return Self::default();
        }
        let progress = Progress { has_length: inner.size_hint().exact().is_some(), ..Progress::default() };
        Self { source: Some(Source::Client(inner)), left: max, progress: Some(Arc::new(progress)), ..Self::default() }
    }

    /// Passes on the body of a client within the restrictions of a rule.
    pub(crate) fn of_client(inner: DiscardedBody, rule: &Arc<Rule>) -> Self {
        Self { rule: (!inner.is_end_stream()).then(|| Arc::clone(rule)), ..Self::new(inner, rule.body_max) }
    }

    /// Passes the body of a response on to a filter.
    pub(crate) fn of_response(body: ResponseBody) -> Self {
        if body.is_end_stream() {
            return Self::default();
        }
        Self { source: Some(Source::Response(Box::new(body))), progress: Some(Arc::default()), ..Self::default() }
    }

    /// Passes on a body of at most `max` bytes that a Wasm worker writes.
    pub(crate) fn of_worker(body: IncomingBody<Self>, max: Option<u64>) -> Self {
        Self { source: Some(Source::Worker(body)), left: max, progress: Some(Arc::default()), ..Self::default() }
    }

    /// Makes the body fail unless it has this length; `None` if it is known to have another.
    pub(crate) fn with_length(self, length: u64) -> Option<Self> {
        match self.size_hint().exact() {
            Some(known) => (known == length).then_some(self),
            None => Some(Self { owed: Some(length), ..self }),
        }
    }

    /// Whether it comes from [`RequestBody::of_response`].
    pub(crate) fn is_response(&self) -> bool {
        matches!(self.source, Some(Source::Response(_)))
    }

    /// A copy, which gets each part when this body is read.
    pub(crate) fn copy(&mut self) -> Self {
        if self.source.is_none() {
            return Self::default();
        }
        let (sender, copy) = CopiedBody::new(self.size_hint());
        self.copies.push(sender);
        Self { source: Some(Source::Copy(copy)), progress: Some(Arc::default()), ..Self::default() }
    }

    /// Passes a part on to the copies. One that is too slow gets no more.
    fn pass_on(&mut self, part: Option<&Bytes>, is_end: bool) {
        let is_taken = |copy: &PartSender, part| copy.try_send(part).is_ok();
        self.copies.retain(|copy| {
            part.is_none_or(|part| is_taken(copy, Some(part.clone()))) && (!is_end || is_taken(copy, None))
        });
        if is_end {
            self.copies.clear();
        }
    }

    /// Progress of sending it; `None` if there is nothing to send.
    pub(crate) fn progress(&self) -> Option<Arc<Progress>> {
        self.progress.clone()
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        let mut frame = match &mut this.source {
            None => return Poll::Ready(None),
            Some(Source::Client(body)) => {
                let polled = Pin::new(body).poll_frame(context);
                this.progress.iter().for_each(|progress| progress.set_awaited(polled.is_pending()));
                ready!(polled).transpose()?
            }
            Some(Source::Copy(body)) => ready!(body.poll(context)).transpose()?,
            Some(Source::Response(body)) => ready!(Pin::new(&mut **body).poll_frame(context)).transpose()?,
            Some(Source::Worker(body)) => ready!(Pin::new(body).poll_frame(context)).transpose()?,
        };
        if let (Some(rule), Some(trailers)) = (&this.rule, frame.as_mut().and_then(Frame::trailers_mut)) {
            rule.remove_forged_trailers(trailers);
        }
        if let Some(owed) = &mut this.owed {
            let rest = match frame.as_ref().and_then(Frame::data_ref) {
                Some(data) => owed.checked_sub(data.len() as u64),
                None => (*owed == 0).then_some(0),
            };
            *owed = rest.ok_or(BodyError::WrongLength)?;
        }
        // With HTTP/1, nobody polls a body beyond its declared length.
        let is_end = frame.as_ref().is_none_or(Frame::is_trailers) || this.is_end_stream() || this.owed == Some(0);
        if let Some(progress) = &this.progress {
            *progress.last_frame.lock() = Some((Instant::now(), is_end));
        }
        let length = frame.as_ref().and_then(Frame::data_ref).map_or(0, |data| data.len() as u64);
        if let Some(left) = &mut this.left {
            let Some(rest) = left.checked_sub(length) else {
                this.progress.iter().for_each(|progress| progress.is_too_large.store(true, Ordering::Relaxed));
                return Poll::Ready(Some(Err(BodyError::TooLarge)));
            };
            *left = rest;
        }
        if !this.copies.is_empty() {
            this.pass_on(frame.as_ref().and_then(Frame::data_ref), is_end);
        }
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        match &self.source {
            _ if self.owed.is_some_and(|owed| owed > 0) => false,
            None => true,
            Some(Source::Client(body)) => body.is_end_stream(),
            Some(Source::Copy(body)) => body.is_end_stream(),
            Some(Source::Response(body)) => body.is_end_stream(),
            Some(Source::Worker(body)) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        if let Some(owed) = self.owed {
            return SizeHint::with_exact(owed);
        }
        match &self.source {
            None => SizeHint::with_exact(0),
            Some(Source::Client(body)) => body.size_hint(),
            Some(Source::Copy(body)) => body.size_hint(),
            Some(Source::Response(body)) => body.size_hint(),
            Some(Source::Worker(body)) => body.size_hint(),
        }
    }
}

/// A request that an endpoint works on. Counted when it is dropped.
#[derive(Debug)]
pub(crate) struct ActiveRequest {
    rule: Arc<Rule>,
    endpoint: Option<(Arc<Backend>, usize)>,
    begin: Instant,
    pub status: StatusCode,
    is_counted: bool,
    permit: Option<Arc<Permit>>,
    /// Its entry in the access log.
    pub entry: Option<Arc<Entry>>,
}

impl ActiveRequest {
    pub(crate) fn new(rule: Arc<Rule>, begin: Instant, permit: Option<Permit>) -> Self {
        access_log::set_rule(&rule);
        let (permit, entry) = (permit.map(Arc::new), access_log::current());
        // Every response replaces it, so it remains only if the client has gone, which the access log shows as 499.
        let status = StatusCode::BAD_REQUEST;
        Self { rule, endpoint: None, begin, status, is_counted: true, permit, entry }
    }

    /// Returns a request that a filter makes for this one. It shares the permit, and is not counted.
    pub(crate) fn inner(&self) -> Self {
        let (rule, permit, entry) = (Arc::clone(&self.rule), self.permit.clone(), self.entry.clone());
        Self { rule, endpoint: None, begin: self.begin, status: self.status, is_counted: false, permit, entry }
    }

    /// Notes the endpoint that works on it, so that others are preferred meanwhile.
    pub(crate) fn assign(&mut self, backend: &Arc<Backend>, endpoint: &Endpoint) {
        self.release();
        self.entry.iter().for_each(|entry| entry.set_endpoint(backend, endpoint.address));
        // All workers write to the counter, which is not worth it without a choice.
        if backend.endpoints.len() > 1
            && let Some(position) = backend.endpoints.iter().position(|other| std::ptr::eq(other, endpoint))
        {
            endpoint.active.fetch_add(1, Ordering::Relaxed);
            self.endpoint = Some((Arc::clone(backend), position));
        }
    }

    /// Notes that its endpoint no longer works on it.
    pub(crate) fn release(&mut self) {
        let endpoint = self.endpoint.take();
        if let Some(endpoint) = endpoint.as_ref().and_then(|(backend, nth)| backend.endpoints.get(*nth)) {
            endpoint.active.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        self.release();
        if self.is_counted {
            self.rule.metrics.count(self.status, self.begin.elapsed());
        }
    }
}

/// The body of a response.
#[derive(Debug)]
#[allow(
    clippy::large_enum_variant,
    reason = "most responses are the large one, and a box would cost each an allocation"
)]
pub(crate) enum ResponseBody {
    /// One that the proxy has as a whole.
    Own(Option<Bytes>),
    /// From an endpoint.
    Endpoint(EndpointBody),
    /// From a filter, or over a channel.
    Worker(Box<WorkerBody>),
}

/// The body of an endpoint's response.
#[derive(Debug)]
pub(crate) struct EndpointBody {
    inner: Incoming,
    /// The connection, which can be used again after the end of the body.
    lease: Option<Lease>,
    deadline: Deadline,
    /// Whether the timer of the lease runs for the next frame.
    is_waiting: bool,
    request: ActiveRequest,
}

impl EndpointBody {
    pub(crate) fn new(inner: Incoming, lease: Lease, deadline: Deadline, request: ActiveRequest) -> Self {
        let mut body = Self { inner, lease: Some(lease), deadline, is_waiting: false, request };
        if body.inner.is_end_stream() {
            body.release();
        }
        body
    }

    fn release(&mut self) {
        self.lease.take().into_iter().for_each(Lease::release);
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let Some(lease) = &mut self.lease else { return Poll::Ready(None) };
        // An endpoint that always has more never lets the timer run.
        if self.deadline.has_passed() {
            return Poll::Ready(Some(Err(BodyError::TimedOut)));
        }
        let Poll::Ready(frame) = Pin::new(&mut self.inner).poll_frame(context) else {
            if !std::mem::replace(&mut self.is_waiting, true) {
                lease
                    .timer
                    .as_mut()
                    .reset(self.deadline.end_of(Instant::now(), self.request.rule.timeouts.read).into());
            }
            return lease.timer.as_mut().poll(context).map(|()| Some(Err(BodyError::TimedOut)));
        };
        self.is_waiting = false;
        let frame = frame.transpose()?;
        if frame.as_ref().is_none_or(Frame::is_trailers) || self.inner.is_end_stream() {
            self.release();
        }
        Poll::Ready(frame.map(Ok))
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match self.get_mut() {
            Self::Own(text) => Poll::Ready(text.take().map(|text| Ok(Frame::data(text)))),
            Self::Endpoint(body) => body.poll(context),
            Self::Worker(body) => body.poll(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Own(text) => text.is_none(),
            Self::Endpoint(body) => body.inner.is_end_stream(),
            Self::Worker(body) => body.inner.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Own(text) => SizeHint::with_exact(text.as_ref().map_or(0, |text| text.len() as u64)),
            Self::Endpoint(body) => body.inner.size_hint(),
            Self::Worker(body) => body.inner.size_hint(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_client_that_owes_a_declared_body_runs_out_of_time() {
        let (upload, stream) = (Progress { has_length: true, ..Progress::default() }, Progress::default());
        upload.set_awaited(true);
        stream.set_awaited(true);
        let later = Instant::now() + BODY_TIME;
        upload.set_awaited(true);
        assert!(upload.client_deadline(later).is_some_and(|deadline| deadline <= later));
        assert_eq!(stream.client_deadline(later), None);

        upload.set_awaited(false);
        assert_eq!(upload.client_deadline(later), Some(later + BODY_TIME));
    }
}
