//! The lame-duck period of an HTTP server, between its stop signal and the closing of its sockets.
//!
//! Nodes and proxies learn of a terminating pod only after a delay, and closing an idle HTTP/1 connection races with the
//! client's next request. A busy server therefore goes on serving, and closes each connection with a response.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http::header::CONNECTION;
use http::{HeaderMap, HeaderValue, Version};
use tokio::sync::SetOnce;
use tokio::time::{Instant, sleep_until};
use wasm_types::WorkerSpec;

use super::probe::{has_probe_mark, take_probe_mark};
use super::ticker::to_nanos;

/// Time without traffic after which clients are taken to have moved. It covers those that poll once a second.
const QUIET_TIME: Duration = Duration::from_millis(1250);
/// Longest period. Traffic never stops if the Service has no other pod.
const PERIOD_MAX: Duration = Duration::from_secs(5);

/// Tracks the traffic of a server, to tell when it can stop.
pub(super) struct LameDuck {
    is_enabled: bool,
    probe_token: Option<String>,
    begun: SetOnce<()>,
    created_at: Instant,
    /// Nanoseconds from the creation until the server counts as quiet.
    quiet_after: AtomicU64,
}

impl LameDuck {
    pub(super) fn new(spec: &WorkerSpec) -> Self {
        Self {
            is_enabled: spec.lame_duck,
            probe_token: spec.probe_token.clone(),
            begun: SetOnce::new(),
            created_at: Instant::now(),
            quiet_after: AtomicU64::new(0),
        }
    }

    /// Counts a request as traffic, unless it is a probe: those continue until the container has stopped. Returns whether
    /// it is one.
    pub(super) fn record_request(&self, headers: &mut HeaderMap) -> bool {
        let is_probe = take_probe_mark(headers, self.probe_token.as_deref());
        if self.is_enabled && !is_probe {
            self.quiet_after.store(to_nanos(self.created_at.elapsed() + QUIET_TIME), Ordering::Relaxed);
        }
        is_probe
    }

    /// Whether the first bytes of a connection are those of a probe.
    pub(super) fn is_probe_head(&self, head: &[u8]) -> bool {
        has_probe_mark(head, self.probe_token.as_deref())
    }

    /// Makes a response the last one of its connection, once the period has begun. HTTP/2 needs no such notice, because
    /// its `GOAWAY` at the end loses no request. Returns whether it has done so.
    pub(super) fn announce_close(&self, version: Version, response: &mut HeaderMap) -> bool {
        let is_closing = version < Version::HTTP_2 && self.begun.initialized();
        if is_closing {
            response.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        is_closing
    }

    /// Waits until the period has begun.
    pub(super) async fn begun(&self) {
        self.begun.wait().await;
    }

    /// Begins the period, and waits for its end. A server without recent traffic does not wait.
    pub(super) async fn run(&self) {
        self.begun.set(()).ok();
        let limit = Instant::now() + PERIOD_MAX;
        loop {
            let end = limit.min(self.created_at + Duration::from_nanos(self.quiet_after.load(Ordering::Relaxed)));
            if end <= Instant::now() {
                return;
            }
            sleep_until(end).await;
        }
    }
}

#[test]
fn a_server_that_gets_only_probes_stops_at_once() {
    let spec = WorkerSpec::without_grants(wasm_types::BinaryFormat::Component, wasm_types::EntryPoint::Http, "test");
    let lame_duck = LameDuck::new(&WorkerSpec { lame_duck: true, ..spec });
    let agent = (http::header::USER_AGENT, HeaderValue::from_static("kube-probe/1.37"));
    lame_duck.record_request(&mut HeaderMap::from_iter([agent]));
    assert!(futures::FutureExt::now_or_never(lame_duck.run()).is_some());
}
