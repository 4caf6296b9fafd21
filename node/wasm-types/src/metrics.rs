//! Metrics of a Wasm container.

use std::time::Duration;

use serde::{Deserialize, Serialize};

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
    /// Hosts, stores and secrets that the container used or was denied. Guests choose these names, so they must not
    /// become labels.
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
