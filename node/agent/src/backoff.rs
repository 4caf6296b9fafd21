//! Waiting times between failed attempts.

use std::time::Duration;

use node_client::time::later;
use seam::Timestamp;

/// Maximum amount by which a past event may appear to be in the future without indicating that the clock was set back.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(10);

/// Returns the end of a wait that began at `start`. If the clock has been set back since, the wait ends now, because it
/// would otherwise grow by the size of the jump.
pub(crate) fn wait_end(start: Timestamp, wait: Duration, now: Timestamp) -> Timestamp {
    if is_in_future(start, now) { now } else { later(start, wait) }
}

fn is_in_future(time: Timestamp, now: Timestamp) -> bool {
    time > later(now, CLOCK_TOLERANCE)
}

/// First and longest wait between attempts of one kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BackoffPolicy {
    first: Duration,
    longest: Duration,
}

impl BackoffPolicy {
    /// Restarts and pulls: 10 s doubling to 300 s, as the kubelet spaces them ("Container restart policy" in the
    /// Kubernetes documentation).
    pub(crate) const CRASH_LOOP: Self = Self { first: Duration::from_secs(10), longest: Duration::from_mins(5) };
    /// Attempts that only wait for an object to be created, such as a missing `ConfigMap`: short, and never longer than
    /// the kubelet's own synchronisation.
    pub(crate) const SHORT: Self = Self { first: Duration::from_millis(500), longest: Duration::from_secs(10) };

    /// Time without a failure after which the waits begin anew.
    const RESET_AFTER: Duration = Duration::from_mins(10);
}

/// The wait before the next attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Backoff {
    delay: Duration,
    since: Timestamp,
}

impl Backoff {
    /// The state after one more attempt, made at `now` because the previous one ended at `ended`.
    pub(crate) fn next(previous: Option<Self>, pace: BackoffPolicy, ended: Timestamp, now: Timestamp) -> Self {
        let delay = match previous {
            Some(previous) if !previous.is_reset(previous.start(ended, now)) => (previous.delay * 2).min(pace.longest),
            _ => pace.first,
        };
        Self { delay, since: now }
    }

    /// Time of the next attempt after one that ended at `ended`: at once if nothing failed lately.
    pub(crate) fn due(previous: Option<Self>, ended: Timestamp, now: Timestamp) -> Timestamp {
        match previous.map(|previous| (previous, previous.start(ended, now))) {
            Some((previous, start)) if !previous.is_reset(start) => wait_end(start, previous.delay, now),
            _ => ended.min(now),
        }
    }

    /// The wait itself, as messages show it.
    pub(crate) fn delay(self) -> Duration {
        self.delay
    }

    /// Returns the time from which the wait counts. A runtime whose clock stays ahead must not disable the wait, so an end
    /// in the future is replaced by the beginning of the attempt.
    fn start(self, ended: Timestamp, now: Timestamp) -> Timestamp {
        if is_in_future(ended, now) { self.since } else { ended }
    }

    fn is_reset(self, ended: Timestamp) -> bool {
        ended > later(self.since, BackoffPolicy::RESET_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(seconds).unwrap()
    }

    #[test]
    fn the_wait_doubles_to_five_minutes_and_resets_after_ten() {
        let mut backoff = None;
        let mut now = at(1_000);
        let mut waits = Vec::new();
        for _ in 0..7 {
            let due = Backoff::due(backoff, now, now);
            waits.push(due.duration_since(now).as_secs());
            backoff = Some(Backoff::next(backoff, BackoffPolicy::CRASH_LOOP, now, due));
            now = due;
        }
        assert_eq!(waits, [0, 10, 20, 40, 80, 160, 300]);
        let much_later = later(now, Duration::from_secs(601));
        assert_eq!(Backoff::due(backoff, much_later, much_later), much_later, "ten quiet minutes reset the wait");
        assert_eq!(
            Backoff::next(backoff, BackoffPolicy::CRASH_LOOP, much_later, much_later).delay(),
            Duration::from_secs(10)
        );
    }

    #[test]
    fn exits_that_are_always_in_the_future_still_back_off() {
        let (mut backoff, mut now, mut waits) = (None, at(1_000), Vec::new());
        for _ in 0..4 {
            let ended = later(now, Duration::from_hours(1));
            let due = Backoff::due(backoff, ended, now);
            waits.push(due.duration_since(now).as_secs());
            backoff = Some(Backoff::next(backoff, BackoffPolicy::CRASH_LOOP, ended, due));
            now = due;
        }
        assert_eq!(waits, [0, 10, 20, 40]);
    }
}
