//! The check that only the proxy calls a filter.

use std::fmt::Display;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use http_channel::handshake::{self, Audience, HandshakeError};
use tokio::net::TcpStream;
use wasm_host::output::Output;
use wasm_types::FilterCallers;

use crate::worker::throttle::Throttle;

/// Minimum time between two log lines about refused callers.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Decides who may call a filter.
pub(super) struct Callers {
    /// The proxy's identity. Only `wasm run` has none, because the runtime starts no filter without it.
    required: Option<FilterCallers>,
    output: Output,
    reports: Throttle,
}

impl Callers {
    pub(super) fn new(callers: Option<&FilterCallers>, output: Output) -> Self {
        Self { required: callers.cloned(), output, reports: Throttle::new(REPORT_INTERVAL) }
    }

    /// Runs the handshake, and returns whether the caller may go on.
    pub(super) async fn admit(&self, stream: &mut TcpStream) -> bool {
        let (Ok(address), Ok(peer)) = (stream.local_addr(), stream.peer_addr()) else { return false };
        let required = self.required.as_ref();
        let caller = required.map(|proxy| (&proxy.public_key, Audience { namespace: &proxy.namespace, address }));

        match handshake::accept(stream, caller).await {
            Ok(()) => return true,
            Err(HandshakeError::Connection(error)) => {
                tracing::debug!(%error, "the handshake of a filter's caller failed");
            }
            Err(refusal) => self.report(peer, refusal),
        }
        false
    }

    /// Returns whether a caller may send an ordinary request that is not a probe.
    pub(super) fn admit_request(&self, peer: SocketAddr) -> bool {
        if self.required.is_some() {
            self.report(peer, "the request comes neither from the proxy nor from a probe");
        }
        self.required.is_none()
    }

    fn report(&self, peer: SocketAddr, cause: impl Display) {
        if self.reports.is_due(Instant::now()) {
            self.output.write_message(&format!("refused a call of the filter from {}: {cause}", peer.ip()));
        }
    }
}
