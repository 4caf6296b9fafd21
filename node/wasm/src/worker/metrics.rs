//! Metrics of a worker's guests. They are sent only on request, so that an idle worker sleeps.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use wasmtime::Trap;

use crate::access_record::AccessRecord;

/// Upper bounds of the latency histogram's buckets, in microseconds. Guests answer within tenths of a millisecond, so
/// there are more short buckets than usual.
pub const LATENCY_BOUNDS: [u64; 14] = [
    250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000, 10_000_000,
];

/// Metrics since the worker's start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WasmMetrics {
    /// Current instances.
    pub instances: u64,
    /// Instances created so far, including those that have ended.
    pub instances_made: u64,
    /// Bytes of their linear memories and tables.
    pub memory: u64,
    /// CPU time of the guests, as the time of their turns on the worker's thread.
    pub computed: Duration,
    /// Traps during requests and calls.
    pub traps: u64,
    /// HTTP requests.
    pub requests: HttpRequestMetrics,
    /// Hosts, stores and secrets that the container used or was denied; `None` from workers of earlier releases. Guests
    /// choose these names, so they must not become labels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accesses: Option<AccessRecord>,
}

/// HTTP requests by their outcome.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpRequestMetrics {
    /// The guest responded, with any status.
    pub answered: u64,
    /// The guest trapped, returned an error, or ended without a response: the client got 500.
    pub failed: u64,
    /// The request timed out: the client got 504.
    pub late: u64,
    /// Too many requests were waiting: the client got 503.
    pub refused: u64,
    /// The client disconnected before the response.
    pub abandoned: u64,
    /// The first three by the time until their response began, one count for each bucket of [`LATENCY_BOUNDS`] and one
    /// for the rest. Not cumulative.
    pub latencies: [u64; LATENCY_BOUNDS.len() + 1],
    /// Sum of these times.
    pub latency: Duration,
}

/// Outcome of a request for its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestOutcome {
    Answered,
    Failed,
    Late,
    Refused,
    Abandoned,
}

/// Counters for those [`WasmMetrics`] that no other part of the worker counts.
#[derive(Debug, Default)]
pub(super) struct Counters {
    traps: AtomicU64,
    outcomes: [AtomicU64; 5],
    latencies: [AtomicU64; LATENCY_BOUNDS.len() + 1],
    latency_micros: AtomicU64,
}

/// Request without a response so far. Dropping it counts the request as abandoned.
#[derive(Debug)]
pub(super) struct PendingRequest<'a> {
    counters: &'a Counters,
    started_at: Instant,
    outcome: RequestOutcome,
}

impl Counters {
    /// Starts the timer of a request.
    pub(super) fn start_request(&self) -> PendingRequest<'_> {
        PendingRequest { counters: self, started_at: Instant::now(), outcome: RequestOutcome::Abandoned }
    }

    /// Counts the error if it is a trap.
    pub(super) fn record_error(&self, error: &wasmtime::Error) {
        if error.is::<Trap>() {
            self.traps.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(super) fn traps(&self) -> u64 {
        self.traps.load(Ordering::Relaxed)
    }

    pub(super) fn requests(&self) -> HttpRequestMetrics {
        let count = |outcome: RequestOutcome| self.outcomes[outcome as usize].load(Ordering::Relaxed);
        HttpRequestMetrics {
            answered: count(RequestOutcome::Answered),
            failed: count(RequestOutcome::Failed),
            late: count(RequestOutcome::Late),
            refused: count(RequestOutcome::Refused),
            abandoned: count(RequestOutcome::Abandoned),
            latencies: std::array::from_fn(|bucket| self.latencies[bucket].load(Ordering::Relaxed)),
            latency: Duration::from_micros(self.latency_micros.load(Ordering::Relaxed)),
        }
    }

    fn record_request(&self, outcome: RequestOutcome, duration: Duration) {
        self.outcomes[outcome as usize].fetch_add(1, Ordering::Relaxed);
        if matches!(outcome, RequestOutcome::Answered | RequestOutcome::Failed | RequestOutcome::Late) {
            let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
            self.latencies[LATENCY_BOUNDS.partition_point(|bound| *bound < micros)].fetch_add(1, Ordering::Relaxed);
            self.latency_micros.fetch_add(micros, Ordering::Relaxed);
        }
    }
}

impl PendingRequest<'_> {
    /// Records the outcome when the response begins.
    pub(super) fn finish(mut self, outcome: RequestOutcome) {
        self.outcome = outcome;
    }
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        self.counters.record_request(self.outcome, self.started_at.elapsed());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_counted_by_outcome_and_latency() {
        let counters = Counters::default();
        drop(counters.start_request());
        counters.record_request(RequestOutcome::Refused, Duration::ZERO);
        for (outcome, micros) in
            [(RequestOutcome::Answered, 250), (RequestOutcome::Answered, 251), (RequestOutcome::Late, 60_000_000)]
        {
            counters.record_request(outcome, Duration::from_micros(micros));
        }
        let requests = counters.requests();
        let outcomes = [requests.answered, requests.failed, requests.late, requests.refused, requests.abandoned];
        assert_eq!(outcomes, [2, 0, 1, 1, 1]);
        assert_eq!((requests.latencies[0], requests.latencies[1], requests.latencies[14]), (1, 1, 1));
        assert_eq!(requests.latencies.iter().sum::<u64>(), 3);
        assert_eq!(requests.latency, Duration::from_micros(60_000_501));
    }
}
