//! Latencies of one kind of work: a histogram, two percentiles of the latest, and a warning about slow ones.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::histogram::Histogram;
use seam::metrics::LATENCY_BUCKETS;
use seam::{Moment, Seam};
use serde::{Deserialize, Serialize};

use crate::log::{Log, LogChange};

/// Number of latest measurements that [`Latency`] summarizes.
const LATEST_MAX: usize = 1_000;

/// Minimum time between two warnings about the same kind of work. Suppressed ones are counted.
const WARN_EVERY: Duration = Duration::from_secs(10);

/// Recent latency of one kind of work on a member. Zero if there was none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Latency {
    /// Half of the work took no longer than this.
    pub p50: Duration,
    /// 99 % of the work took no longer than this.
    pub p99: Duration,
    /// Number of times the work exceeded its limit, since the member's start.
    pub slow: u64,
}

/// Records how long one kind of work takes. Clones share the measurements.
#[derive(Clone, Debug)]
pub(crate) struct LatencyRecorder {
    /// Name of the work, for warnings.
    name: &'static str,
    /// Work that takes longer counts as slow.
    limit: Duration,
    pub(crate) histogram: Histogram,
    pub(crate) slow: Counter,
    latest: Arc<Mutex<RecentWork>>,
}

#[derive(Debug, Default)]
struct RecentWork {
    durations: VecDeque<Duration>,
    warned: Option<Moment>,
    suppressed: u64,
}

impl LatencyRecorder {
    pub(crate) fn new(name: &'static str, limit: Duration) -> Self {
        Self {
            name,
            limit,
            histogram: Histogram::new(LATENCY_BUCKETS),
            slow: Counter::default(),
            latest: Arc::default(),
        }
    }

    /// Records one measurement.
    pub(crate) fn record(&self, started: Moment, finished: Moment) {
        let duration = finished.since(started);
        self.histogram.observe(duration.as_secs_f64());
        let slow = duration > self.limit;
        let warning = self.latest.lock().add(finished, duration, slow);
        if slow {
            self.slow.inc();
        }
        if let Some(suppressed) = warning {
            tracing::warn!(
                operation = self.name,
                ?duration,
                limit = ?self.limit,
                suppressed,
                "slow operation; disk, processor or network may be overloaded"
            );
        }
    }

    pub(crate) fn latency(&self) -> Latency {
        let mut durations: Vec<Duration> = {
            let latest = self.latest.lock();
            latest.durations.iter().copied().collect()
        };
        durations.sort_unstable();
        let percentile = |percent: usize| {
            let last = (durations.len() * percent).div_ceil(100).saturating_sub(1);
            durations.get(last).copied().unwrap_or_default()
        };
        Latency { p50: percentile(50), p99: percentile(99), slow: self.slow.get() }
    }
}

impl RecentWork {
    /// Adds a measurement. If a warning is due, returns how many were suppressed since the last one.
    fn add(&mut self, now: Moment, duration: Duration, slow: bool) -> Option<u64> {
        if self.durations.len() >= LATEST_MAX {
            self.durations.pop_front();
        }
        self.durations.push_back(duration);
        if !slow {
            return None;
        }
        if self.warned.is_some_and(|warned| now.since(warned) < WARN_EVERY) {
            self.suppressed += 1;
            return None;
        }
        self.warned = Some(now);
        Some(std::mem::take(&mut self.suppressed))
    }
}

/// A log that measures how long each write takes until it is durable.
#[derive(Debug)]
pub(crate) struct TimedLog<L> {
    pub(crate) log: L,
    pub(crate) seam: Seam,
    pub(crate) timing: LatencyRecorder,
}

impl<L: Log> Log for TimedLog<L> {
    fn write(&mut self, changes: &[LogChange]) -> io::Result<()> {
        let started = self.seam.moment();
        let written = self.log.write(changes);
        self.timing.record(started, self.seam.moment());
        written
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(millis: u64) -> Moment {
        Moment::new(Duration::from_millis(millis))
    }

    #[test]
    fn latency_has_percentiles_of_recent_work() {
        let timing = LatencyRecorder::new("testing", Duration::from_millis(98));
        assert_eq!(timing.latency(), Latency::default());
        (0..LATEST_MAX).for_each(|_| timing.record(at(0), at(500)));
        for round in 0..10 {
            (1..=100).for_each(|duration| timing.record(at(round), at(round + duration)));
        }
        let [p50, p99] = [50, 99].map(Duration::from_millis);
        assert_eq!(timing.latency(), Latency { p50, p99, slow: LATEST_MAX as u64 + 20 });
    }

    #[test]
    fn repeated_warnings_about_slow_work_are_suppressed_and_counted() {
        let mut latest = RecentWork::default();
        let mut add = |seconds: u64, slow| latest.add(at(seconds * 1_000), Duration::ZERO, slow);
        let warnings: Vec<_> = [(0, false), (1, true), (2, true), (10, true), (11, true), (12, true), (30, true)]
            .map(|(seconds, slow)| add(seconds, slow))
            .into();
        assert_eq!(warnings, [None, Some(0), None, None, Some(2), None, Some(1)]);
    }
}
