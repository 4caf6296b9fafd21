//! The connection of a client: what hyper reads from it, its HTTP/2 streams, and the limits on its lifetime.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::header::UPGRADE;
use http::{Method, Request, Response, Version};
use http_body::{Body, Frame, SizeHint};
use http_util::preface::WholePreface;
use hyper::body::Incoming;
use hyper::service::Service;
use hyper_util::rt::TokioIo;
use hyper_util::server::conn::auto;
use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::access_log::Entry;
use crate::body::{BodyError, ResponseBody};
use crate::drain::Drain;
use crate::quota::{Quota, Slot, client_network};
use crate::request_target::TargetEncoder;
use crate::stall::{StallTimer, StreamExecutor, note_body_poll};

/// Bytes that an HTTP/2 connection without requests must send within the stall limit to count as still sending the ends
/// of responses. Pings take fewer.
const DRAIN_MIN: usize = 1024;
/// Size of the buffer for what a client sends after the last response.
const DISCARD_BUFFER: usize = 1024;

/// The state that a connection shares with its requests.
#[derive(Debug)]
pub(crate) struct ClientConnection {
    network: IpAddr,
    quota: Arc<Quota<IpAddr>>,
    /// The slot of the connection itself. That of a trusted proxy belongs to the visitor of its latest HTTP/1 request.
    slot: Mutex<Slot<IpAddr>>,
    state: Mutex<ConnectionState>,
}

#[derive(Debug, Default)]
struct ConnectionState {
    /// The HTTP version of the latest request.
    version: Option<Version>,
    /// The length of the body after the head that hyper has just parsed, if only HTTP/1 requests can follow it.
    body_length: Option<u64>,
    open_streams: usize,
    /// Whether a stream has ended since the last check for idleness.
    was_used: bool,
    /// Bytes sent since the last check for idleness.
    sent: usize,
    /// Whether the proxy has begun to close this HTTP/2 connection.
    has_sent_goaway: bool,
}

/// A client has so many requests in progress that more would be at the expense of other clients.
#[derive(Debug, thiserror::Error)]
#[error("this client has too many connections and requests in progress")]
pub(crate) struct QuotaExceeded;

/// An HTTP/2 stream in progress. It takes a slot like a connection, because it needs a connection to an endpoint.
#[derive(Debug)]
pub(crate) struct OpenStream {
    connection: Arc<ClientConnection>,
    _slot: Slot<IpAddr>,
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        let mut state = self.connection.lock();
        state.open_streams -= 1;
        state.was_used = true;
    }
}

impl ClientConnection {
    pub(crate) fn new(client: IpAddr, quota: &Arc<Quota<IpAddr>>, slot: Slot<IpAddr>) -> Arc<Self> {
        let (network, quota) = (client_network(client), Arc::clone(quota));
        Arc::new(Self { network, quota, slot: Mutex::new(slot), state: Mutex::default() })
    }

    fn lock(&self) -> MutexGuard<'_, ConnectionState> {
        self.state.lock()
    }

    /// Notes a request of a visitor, and returns its stream if it uses HTTP/2. Must be called before hyper reads on.
    pub(crate) fn begin(
        self: &Arc<Self>,
        request: &Request<Incoming>,
        visitor: IpAddr,
    ) -> Result<Option<OpenStream>, QuotaExceeded> {
        let network = client_network(visitor);
        let mut state = self.lock();
        state.version = Some(request.version());
        if request.version() != Version::HTTP_2 {
            let may_switch = request.method() == Method::CONNECT || request.headers().contains_key(UPGRADE);
            state.body_length = request.body().size_hint().exact().filter(|_| !may_switch);
            let is_allowed = network == self.network || self.slot.lock().transfer(network);
            return if is_allowed { Ok(None) } else { Err(QuotaExceeded) };
        }

        let slot = self.quota.take(network).ok_or(QuotaExceeded)?;
        state.open_streams += 1;
        Ok(Some(OpenStream { connection: Arc::clone(self), _slot: slot }))
    }

    /// Serves requests until the connection is closed, which may be long after an upgrade. `limit` is the time for which
    /// the client may leave it unused, or leave data unread.
    pub(crate) async fn serve<I, S>(
        self: &Arc<Self>,
        http: &auto::Builder<StreamExecutor>,
        stream: I,
        service: S,
        limit: Duration,
        drain: &Drain,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>>
    where
        I: AsyncRead + AsyncWrite + Send + Unpin + 'static,
        S: Service<Request<Incoming>, Response = Response<ClientBody>, Error = Infallible>,
        S::Future: Send + 'static,
    {
        let (open, closed) = oneshot::channel();
        let (encoder, timer) = (TargetEncoder::default(), StallTimer::new(limit));
        let stream =
            ClientStream { stream, connection: Arc::clone(self), encoder, timer, is_shut_down: false, _open: open };
        {
            let mut served =
                pin!(http.serve_connection_with_upgrades(TokioIo::new(WholePreface::new(stream)), service));

            // The timeout of hyper begins only when it has seen the version of HTTP.
            let first_request = poll_fn(|context| match served.as_mut().poll(context) {
                Poll::Pending if self.lock().version.is_some() => Poll::Ready(None),
                polled => polled.map(Some),
            });
            let mut outcome = timeout(limit, first_request).await?;

            // hyper closes idle connections only if they use HTTP/1.
            let is_http2 = self.lock().version == Some(Version::HTTP_2);
            let mut is_closing = false;
            while outcome.is_none() && is_http2 {
                let should_close = tokio::select! {
                    biased;
                    () = drain.begun(), if !is_closing => true,
                    ended = timeout(limit, served.as_mut()) => {
                        outcome = ended.ok();
                        match self.lock().sent_while_idle().filter(|_| outcome.is_none()) {
                            Some(..DRAIN_MIN) if is_closing => return Err(io::Error::from(io::ErrorKind::TimedOut).into()),
                            sent => sent.is_some() && !is_closing,
                        }
                    }
                };
                if should_close {
                    is_closing = true;
                    self.lock().has_sent_goaway = true;
                    served.as_mut().graceful_shutdown();
                }
            }
            match outcome {
                Some(outcome) => outcome?,
                None => served.await?,
            }
        }

        // After an upgrade another task has the stream, and the connection still counts.
        closed.await.ok();
        Ok(())
    }
}

impl ConnectionState {
    /// The bytes that were sent since the last call; `None` if there was a stream meanwhile.
    fn sent_while_idle(&mut self) -> Option<usize> {
        let (was_used, sent) = (std::mem::take(&mut self.was_used), std::mem::take(&mut self.sent));
        (!was_used && self.open_streams == 0).then_some(sent)
    }
}

/// The body of a response to a client.
#[derive(Debug)]
pub(crate) struct ClientBody {
    pub body: ResponseBody,
    /// Ends when the body is dropped.
    pub _stream: Option<OpenStream>,
    /// The request's entry in the access log.
    pub entry: Option<Arc<Entry>>,
}

impl Body for ClientBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        note_body_poll(polled.is_ready());
        if let (Some(entry), Poll::Ready(Some(Ok(frame)))) = (&self.entry, &polled) {
            entry.add_bytes(frame.data_ref().map_or(0, Bytes::len));
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The bytes of a client's connection, after decryption.
#[derive(Debug)]
struct ClientStream<I> {
    stream: I,
    connection: Arc<ClientConnection>,
    encoder: TargetEncoder,
    timer: StallTimer,
    /// Whether the sending direction is closed.
    is_shut_down: bool,
    /// Tells the receiver when the stream is dropped.
    _open: oneshot::Sender<Infallible>,
}

impl<I: AsyncRead + Unpin> AsyncRead for ClientStream<I> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.encoder.is_at_head_end() {
            this.encoder.resume(this.connection.lock().body_length.take());
        }

        if this.encoder.is_empty() {
            let start = buffer.filled().len();
            ready!(Pin::new(&mut this.stream).poll_read(context, buffer))?;
            this.encoder.receive(buffer, start);
        }
        this.encoder.fill(buffer);
        Poll::Ready(Ok(()))
    }
}

impl<I: AsyncRead + Unpin> ClientStream<I> {
    /// Discards input until the client closes, like the `lingering_close` of nginx. An HTTP/2 client sends window updates
    /// while it reads, and a closed socket would answer them with a reset that destroys the end of the response.
    fn poll_linger(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut bytes = [0; DISCARD_BUFFER];
        loop {
            let mut buffer = ReadBuf::new(&mut bytes);
            let read = ready!(Pin::new(&mut self.stream).poll_read(context, &mut buffer));
            if read.is_err() || buffer.filled().is_empty() {
                return Poll::Ready(Ok(()));
            }
        }
    }
}

impl<I> ClientStream<I> {
    /// Makes a write fail that has been blocked for too long.
    fn limit<T>(&mut self, polled: Poll<io::Result<T>>, context: &mut Context<'_>) -> Poll<io::Result<T>> {
        if polled.is_pending() {
            ready!(self.timer.poll_blocked(context));
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the client does not read")));
        }
        polled
    }

    /// Notes the result of a write. Only this stops the timer: flushing a TCP stream succeeds while writes are blocked.
    fn count(&mut self, polled: Poll<io::Result<usize>>, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(length)) = polled {
            self.timer.stop();
            let mut state = self.connection.lock();
            state.sent = state.sent.saturating_add(length);
        }
        self.limit(polled, context)
    }
}

impl<I: AsyncRead + AsyncWrite + Unpin> AsyncWrite for ClientStream<I> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.count(polled, context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(context, parts);
        self.count(polled, context)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_flush(context);
        self.limit(polled, context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.is_shut_down {
            let polled = Pin::new(&mut self.stream).poll_shutdown(context);
            ready!(self.limit(polled, context))?;
            self.is_shut_down = true;
        }
        if !self.connection.lock().has_sent_goaway {
            return Poll::Ready(Ok(()));
        }
        let polled = self.poll_linger(context);
        self.limit(polled, context)
    }
}
