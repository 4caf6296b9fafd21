//! The choice of the problems that need an Event.

use std::time::{Duration, Instant};

use super::status::Problem;

/// Time after which the `ConfigMap` is written again and an Event is repeated. Events expire after an hour.
pub(super) const REPEAT_INTERVAL: Duration = Duration::from_mins(30);
/// Maximum number of Events for one task and reason in that time. A cause can name a file that changes with each attempt.
const CAUSES_MAX: usize = 5;

/// The recent Events of the present problems, with their times.
#[derive(Default)]
pub(super) struct Announcements(Vec<(Problem, Instant)>);

impl Announcements {
    /// Returns those of the present problems that are new, have a new cause, or are due to be repeated.
    pub(super) fn due(&mut self, mut problems: Vec<Problem>, now: Instant) -> Vec<Problem> {
        let is_alike = |one: &Problem, other: &Problem| (one.task, one.reason) == (other.task, other.reason);
        self.0.retain(|(old, time)| now - *time < REPEAT_INTERVAL && problems.iter().any(|new| is_alike(old, new)));

        problems.retain(|new| {
            let earlier = || self.0.iter().map(|(old, _)| old).filter(|old| is_alike(old, new));
            earlier().count() < CAUSES_MAX && earlier().all(|old| old.cause != new.cause)
        });
        problems
    }

    pub(super) fn record(&mut self, problem: Problem, now: Instant) {
        self.0.push((problem, now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::Task;

    /// Returns whether a failure with this cause gets an Event.
    fn announce(announcements: &mut Announcements, cause: &str, now: Instant) -> bool {
        let (task, reason, cause) = (Task::Directory, "BackupFailed", Some(cause.to_owned()));
        let due = announcements.due(vec![Problem { task, reason, cause, message: String::new() }], now).pop();
        due.map(|problem| announcements.record(problem, now)).is_some()
    }

    #[test]
    fn a_failure_during_a_shutdown_does_not_hide_the_next_cause() {
        let (mut announcements, now) = (Announcements::default(), Instant::now());
        assert!(announce(&mut announcements, "connection refused", now));
        assert!(announce(&mut announcements, "mount its disk", now));
        assert!(!announce(&mut announcements, "mount its disk", now));
        assert!(announce(&mut announcements, "mount its disk", now + REPEAT_INTERVAL));
    }

    #[test]
    fn changing_causes_are_limited_until_the_problem_is_gone() {
        let (mut announcements, now) = (Announcements::default(), Instant::now());
        let events = (0..100).filter(|file| announce(&mut announcements, &format!("cannot write {file}"), now));
        assert_eq!(events.count(), CAUSES_MAX);

        assert_eq!(announcements.due(Vec::new(), now), []);
        assert!(announce(&mut announcements, "cannot write 0", now));
    }
}
