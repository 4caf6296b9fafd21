//! A limit on how often something happens, such as a log message.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Allows one action in each interval.
#[derive(Debug)]
pub(super) struct Throttle {
    interval: Duration,
    last: Mutex<Option<Instant>>,
}

impl Throttle {
    pub(super) fn new(interval: Duration) -> Self {
        Self { interval, last: Mutex::default() }
    }

    /// Whether the action may happen now. If so, the next interval begins.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        let mut last = self.last.lock();
        last.take_if(|last| now.duration_since(*last) >= self.interval);
        let is_due = last.is_none();
        last.get_or_insert(now);
        is_due
    }
}

#[test]
fn one_action_is_due_in_each_interval() {
    let (throttle, start) = (Throttle::new(Duration::from_secs(60)), Instant::now());
    let due = [0, 1, 59, 60, 119, 500].map(|seconds| throttle.is_due(start + Duration::from_secs(seconds)));
    assert_eq!(due, [true, false, false, true, false, true]);
}
