//! Polling with a time limit.

use std::time::{Duration, Instant};

/// Maximum time that a test waits for anything. It is generous, because debug builds on busy machines are slow, and
/// only a failing test waits that long.
pub(crate) const LIMIT: Duration = Duration::from_secs(180);

/// Shortest pause between two checks.
pub(crate) const INTERVAL: Duration = Duration::from_millis(50);

/// Longest time that one check and its pause can use up. Longer ones mean that the whole machine was paused, as virtual
/// ones may be, so that nothing made progress.
const CHECK_MAX: Duration = Duration::from_secs(10);

/// Checks until there is a value, and returns it; `None` after `limit`.
pub(crate) fn poll<T>(limit: Duration, mut check: impl FnMut() -> Option<T>) -> Option<T> {
    let mut left = limit;
    loop {
        let started = Instant::now();
        if let Some(value) = check() {
            return Some(value);
        }
        if left.is_zero() {
            return None;
        }
        // A check may run a program, whose CPU time the awaited work needs.
        std::thread::sleep(started.elapsed().clamp(INTERVAL, CHECK_MAX));
        left = left.saturating_sub(started.elapsed().min(CHECK_MAX));
    }
}

/// Repeats an attempt until it succeeds, and returns its value. Panics with the last error after [`LIMIT`].
#[track_caller]
pub(crate) fn until_ok<T, E: std::fmt::Debug>(mut attempt: impl FnMut() -> Result<T, E>) -> T {
    let mut last = None;
    match poll(LIMIT, || attempt().map_err(|error| last = Some(error)).ok()) {
        Some(value) => value,
        None => panic!("still failing after {LIMIT:?}: {:?}", last.unwrap()),
    }
}
