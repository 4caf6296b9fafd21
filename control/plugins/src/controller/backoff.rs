//! Waits of an object whose controller fails, or changes it again and again.

use std::time::Duration;

use api::meta::Timestamp;

/// The first wait; doubles with each further one.
const FIRST_WAIT: Duration = Duration::from_millis(100);
/// Longest wait.
const LONGEST_WAIT: Duration = Duration::from_secs(60);
/// Changes or failures in a row after which no event ends a wait.
const TURNS_MAX: u32 = 10;
/// Time in which an object could have been changed and was not, after which a row of changes is over.
const IDLE: Duration = Duration::from_secs(2);

/// The recent calls about one object.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backoff {
    /// Failures in a row.
    pub(super) failures: u32,
    /// Changes in a row.
    changes: u32,
    /// Time before which the component is not called.
    pub(super) not_before: Timestamp,
}

impl Backoff {
    /// Counts a call that found nothing to do. It ends no row of changes: each write of the component is followed by
    /// such a call, before another plugin can revert it.
    pub(super) fn settle(&mut self) {
        self.failures = 0;
    }

    /// Counts a call that changed something. Returns whether the object has to wait because of it.
    pub(super) fn change(&mut self, now: Timestamp) -> bool {
        let is_in_a_row = now < after(self.not_before, IDLE);
        self.failures = 0;
        self.changes = if is_in_a_row { self.changes.saturating_add(1) } else { 1 };
        let excess = self.changes.checked_sub(TURNS_MAX);
        self.not_before = after(now, excess.map_or(Duration::ZERO, wait));
        excess.is_some()
    }

    /// Counts a failure. Returns the time until the next attempt.
    pub(super) fn fail(&mut self, now: Timestamp) -> Duration {
        let wait = wait(self.failures);
        self.failures = self.failures.saturating_add(1);
        if self.failures >= TURNS_MAX {
            self.not_before = after(now, wait);
        }
        wait
    }
}

fn wait(earlier_waits: u32) -> Duration {
    FIRST_WAIT.saturating_mul(1 << earlier_waits.min(16)).min(LONGEST_WAIT)
}

/// The time after a wait.
pub(super) fn after(time: Timestamp, wait: Duration) -> Timestamp {
    time.checked_add(wait).unwrap_or(Timestamp::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn two_controllers_that_revert_each_other_write_about_once_a_minute() {
        let mut now = after(Timestamp::UNIX_EPOCH, HOUR);
        let end = after(now, HOUR);
        let (mut both, mut rounds) = ([Backoff::default(); 2], 0);
        while now < end {
            for backoff in &mut both {
                now = after(now.max(backoff.not_before), Duration::from_millis(5));
                backoff.change(now);
                backoff.settle();
            }
            rounds += 1;
        }
        assert!((60..90).contains(&rounds), "{rounds}");
    }

    #[test]
    fn changes_with_pauses_between_them_are_not_slowed_down() {
        let (mut backoff, mut now) = (Backoff::default(), Timestamp::UNIX_EPOCH);
        for _ in 0..3 * TURNS_MAX {
            now = after(now, IDLE);
            assert!(!backoff.change(now));
        }
    }
}
