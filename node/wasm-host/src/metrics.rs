//! Metrics of a worker's guests. They are sent only on request, so that an idle worker sleeps.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;
use wasm_types::{HttpRequestMetrics, LATENCY_BOUNDS};
use wasmtime::Trap;

/// Outcome of a request for its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestOutcome {
    /// The guest responded.
    Answered,
    /// The guest trapped, returned an error, ended without a response, or broke it off.
    Failed,
    /// The request timed out.
    Late,
    /// Too many requests were waiting.
    Refused,
    /// The client disconnected before the response.
    Abandoned,
}

/// Counters for those [`wasm_types::WasmMetrics`] that no other part of the worker counts.
#[derive(Debug, Default)]
pub struct Counters {
    traps: AtomicU64,
    outcomes: [AtomicU64; 5],
    latencies: [AtomicU64; LATENCY_BOUNDS.len() + 1],
    latency_micros: AtomicU64,
}

/// Request that is counted when this is dropped, as abandoned unless it has a response.
#[derive(Debug)]
pub struct PendingRequest {
    counters: Arc<Counters>,
    started_at: Instant,
    /// Time until the head of its response.
    latency: Duration,
    outcome: RequestOutcome,
}

impl Counters {
    /// Starts the timer of a request.
    pub fn start_request(self: &Arc<Self>) -> PendingRequest {
        PendingRequest {
            counters: Arc::clone(self),
            started_at: Instant::now(),
            latency: Duration::ZERO,
            outcome: RequestOutcome::Abandoned,
        }
    }

    /// Counts the error if it is a trap.
    pub fn record_error(&self, error: &wasmtime::Error) {
        if error.is::<Trap>() {
            self.traps.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn traps(&self) -> u64 {
        self.traps.load(Ordering::Relaxed)
    }

    pub(crate) fn requests(&self) -> HttpRequestMetrics {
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

impl PendingRequest {
    /// Records that the response begins.
    pub fn respond(&mut self, outcome: RequestOutcome) {
        (self.outcome, self.latency) = (outcome, self.started_at.elapsed());
    }

    /// Records how the response has ended.
    pub fn finish(mut self, outcome: RequestOutcome) {
        self.outcome = outcome;
    }
}

impl Drop for PendingRequest {
    fn drop(&mut self) {
        self.counters.record_request(self.outcome, self.latency);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_counted_by_outcome_and_latency() {
        let counters = Arc::new(Counters::default());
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
