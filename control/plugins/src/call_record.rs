//! Counts of a plugin's calls, and the pause of one that fails again and again.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::error::{PluginError, shorten};

/// Failures in a row after which a plugin is not called for a while.
pub(crate) const FAILURES_MAX: u32 = 5;
/// Length of that pause.
const PAUSE: Duration = Duration::from_secs(10);

/// Counts of calls. They continue when a plugin is replaced.
#[derive(Debug, Default)]
pub(crate) struct CallRecord {
    calls: AtomicU64,
    errors: AtomicU64,
    /// Time of all calls, in nanoseconds.
    nanos: AtomicU64,
    failures_in_a_row: AtomicU32,
    last_failure: Mutex<String>,
    /// End of a pause.
    paused: Mutex<Option<Instant>>,
}

/// Counts at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CallCounts {
    pub(crate) calls: u64,
    pub(crate) errors: u64,
    /// Time of all calls.
    pub(crate) time: Duration,
}

impl CallRecord {
    /// The reason why the plugin is not called at present, if it is paused.
    pub(crate) fn pause(&self) -> Option<PluginError> {
        let mut paused = self.paused.lock();
        if (*paused)? > Instant::now() {
            return Some(PluginError::Paused { pause: PAUSE, failures: FAILURES_MAX, last_error: self.last_failure() });
        }
        *paused = None;
        None
    }

    /// Counts a call.
    pub(crate) fn add(&self, time: Duration, failure: Option<&str>) {
        self.calls.fetch_add(1, Ordering::Relaxed);
        self.nanos.fetch_add(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
        let Some(failure) = failure else {
            self.failures_in_a_row.store(0, Ordering::Relaxed);
            return;
        };
        self.add_error(failure);
        if self.failures_in_a_row.fetch_add(1, Ordering::Relaxed) + 1 >= FAILURES_MAX {
            self.failures_in_a_row.store(0, Ordering::Relaxed);
            let mut paused = self.paused.lock();
            *paused = Some(Instant::now() + PAUSE);
        }
    }

    /// Counts an error that is no reason for a pause, such as a refused write.
    pub(crate) fn add_error(&self, error: &str) {
        shorten(error).clone_into(&mut self.last_failure.lock());
        self.errors.fetch_add(1, Ordering::Relaxed);
    }

    /// The message of the last error.
    pub(crate) fn last_failure(&self) -> String {
        self.last_failure.lock().clone()
    }

    /// Ends a pause: the plugin was replaced.
    pub(crate) fn resume(&self) {
        self.failures_in_a_row.store(0, Ordering::Relaxed);
        *self.paused.lock() = None;
    }

    pub(crate) fn counts(&self) -> CallCounts {
        CallCounts {
            calls: self.calls.load(Ordering::Relaxed),
            errors: self.errors.load(Ordering::Relaxed),
            time: Duration::from_nanos(self.nanos.load(Ordering::Relaxed)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plugin_that_fails_again_and_again_is_paused_until_it_is_replaced() {
        let record = CallRecord::default();
        for _ in 1..FAILURES_MAX {
            record.add(Duration::from_micros(2), Some("trap"));
        }
        record.add(Duration::from_micros(2), None);
        record.add(Duration::from_micros(2), Some("trap"));
        assert!(record.pause().is_none(), "a success begins the count anew");
        for _ in 1..FAILURES_MAX {
            record.add(Duration::from_micros(2), Some("trap"));
        }
        assert!(matches!(record.pause(), Some(PluginError::Paused { last_error, .. }) if last_error == "trap"));
        record.resume();
        assert!(record.pause().is_none());
        let (calls, errors) = (u64::from(FAILURES_MAX) * 2, u64::from(FAILURES_MAX) * 2 - 1);
        assert_eq!(record.counts(), CallCounts { calls, errors, time: Duration::from_micros(2 * calls) });
    }
}
