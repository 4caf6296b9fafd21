//! The channel to a server that is a Wasm worker. [`http_channel`] describes the protocol.
//!
//! A Service balances connections, so a channel reaches only one of its replicas. It is used while responses are quick:
//! slow requests gain nothing from it, and need all replicas.
//!
//! It carries only requests that fit into one frame. A guest may write all of a body before it reads the response, and
//! relies on a connection's buffers for that.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use backends::Network;
use http::header::DATE;
use http::{HeaderValue, Request, Response};
use http_body_util::{BodyExt, Full};
use http_channel::{ChannelSlot, Exchange, ExchangeError, plain};
use tokio::time::timeout;
use wasmtime_wasi_http::{Error, WasiBody};

use crate::outgoing::body::{ReplayBody, TimeoutBody};
use crate::outgoing::connector::Connector;
use crate::outgoing::failure::{Failure, Retry};

/// Time within which a server with replicas must respond for a channel to be opened, and for it to be kept.
const OPEN_LATENCY: Duration = Duration::from_millis(10);
const KEEP_LATENCY: Duration = Duration::from_millis(25);

/// Longest wait for a guest to complete the body of its request.
const BODY_WAIT: Duration = Duration::from_millis(1);

pub(super) struct ServerChannel {
    slot: Arc<ChannelSlot<ReplayBody>>,
    connector: Connector,
    may_have_replicas: bool,
}

impl ServerChannel {
    pub(super) fn new(connector: Connector, may_have_replicas: bool) -> Self {
        Self { slot: Arc::default(), connector, may_have_replicas }
    }

    /// Accepts the offer of a response that has taken this long.
    pub(super) fn open(&self, latency: Duration) {
        if (self.may_have_replicas && latency > OPEN_LATENCY) || !self.slot.is_vacant() {
            return;
        }
        let Connector { target, network, permits, .. } = self.connector.clone();
        let Ok(permit) = permits.try_acquire_owned() else { return };
        let Some(running) = self.slot.open(async move { network.connect(&target.host, target.port).await }) else {
            return;
        };
        tokio::spawn(async move {
            if let Err(error) = running.await {
                tracing::debug!(%error, "a channel for outgoing requests ended");
            }
            drop(permit);
        });
    }

    /// Begins an exchange; `None` if the request has to use HTTP.
    pub(super) async fn begin(&self, request: &Request<ReplayBody>) -> Option<Exchange<ReplayBody>> {
        let length = plain::declared_length(request.headers()).ok()?;
        let may_fit = length.is_none_or(|length| length <= plain::REQUEST_PREFIX_MAX as u64);
        let exchange = (may_fit && plain::is_supported(request)).then(|| self.slot.begin())??;

        let is_complete = !plain::has_body(request)
            || timeout(BODY_WAIT, request.body().prefetch(plain::REQUEST_PREFIX_MAX)).await == Ok(true);
        is_complete.then_some(exchange)
    }

    /// Sends a request, and returns the response when its head has arrived.
    pub(super) async fn send(
        &self,
        exchange: Exchange<ReplayBody>,
        request: Request<ReplayBody>,
        first_byte: Duration,
        between_bytes: Duration,
    ) -> Result<Response<WasiBody>, Failure> {
        let sent_at = Instant::now();
        let received = timeout(first_byte, exchange.request(request)).await;
        if self.may_have_replicas && sent_at.elapsed() > KEEP_LATENCY {
            self.slot.retire();
        }
        let mut response = received.map_err(|_| Error::ConnectionReadTimeout)?.map_err(failure)?;

        // The server's HTTP stack would have added it.
        if let Ok(now) = HeaderValue::try_from(httpdate::fmt_http_date(SystemTime::now())) {
            response.headers_mut().entry(DATE).or_insert(now);
        }
        Ok(response.map(|mut body| match body.take_whole() {
            Some(content) => Full::new(content).map_err(|never| match never {}).boxed_unsync(),
            None => TimeoutBody::new(body.map_err(|_| Error::HttpResponseIncomplete), between_bytes).boxed_unsync(),
        }))
    }
}

fn failure(error: ExchangeError) -> Failure {
    match error {
        ExchangeError::Closed | ExchangeError::Cancelled => {
            Failure { error: Error::ConnectionTerminated, retry: Retry::IfIdempotent }
        }
        ExchangeError::Aborted | ExchangeError::WrongLength | ExchangeError::Protocol(_) => {
            Error::HttpProtocolError.into()
        }
    }
}
