//! The time by which a response must be complete.

use std::time::{Duration, Instant};

/// A timeout that is turned off: ten years, which every clock can still add.
pub(crate) const NO_LIMIT: Duration = Duration::from_secs(10 * 365 * 24 * 60 * 60);

/// The time by which a response must be complete. The default is never.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Deadline(Option<Instant>);

impl Deadline {
    /// This deadline, or the end of a timeout if that comes first.
    pub(crate) fn within(self, begin: Instant, timeout: Option<Duration>) -> Self {
        timeout.map_or(self, |timeout| Self(Some(self.end_of(begin, timeout))))
    }

    /// The end of a wait, which the deadline may cut short.
    pub(crate) fn end_of(self, begin: Instant, timeout: Duration) -> Instant {
        let end = begin + timeout.min(NO_LIMIT);
        self.0.map_or(end, |deadline| deadline.min(end))
    }

    pub(crate) fn has_passed(self) -> bool {
        self.0.is_some_and(|deadline| deadline <= Instant::now())
    }
}
