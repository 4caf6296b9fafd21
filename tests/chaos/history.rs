//! Responses and events that clients got, and the check that they are consistent.

use std::collections::{BTreeMap, HashSet};
use std::ops::Range;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};

/// A write, as reported by its response or a watch.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Event {
    pub(crate) revision: u64,
    pub(crate) key: String,
    /// Unique for each write of a key.
    pub(crate) value: u64,
}

/// Record of all responses to writers.
#[derive(Debug, Default)]
pub(crate) struct History(Mutex<Responses>);

#[derive(Debug, Default)]
struct Responses {
    acknowledged: Vec<Event>,
    /// The newest revision of each object that any client knows.
    newest: BTreeMap<String, u64>,
    /// The period in which each acknowledged revision was committed.
    commits: BTreeMap<u64, Range<Instant>>,
    reads: u64,
    /// Number of failed requests by kind of failure.
    failed: BTreeMap<String, u64>,
    stale: Vec<String>,
}

impl History {
    fn lock(&self) -> MutexGuard<'_, Responses> {
        self.0.lock()
    }

    /// Records a successful write.
    pub(crate) fn acknowledged(&self, event: Event) {
        let mut responses = self.lock();
        let newest = responses.newest.entry(event.key.clone()).or_default();
        *newest = event.revision.max(*newest);
        responses.acknowledged.push(event);
    }

    /// Records that a revision was committed within a period.
    pub(crate) fn committed(&self, revision: u64, period: Range<Instant>) {
        self.lock().commits.insert(revision, period);
    }

    /// The longest time that can have passed between two revisions; `None` if no writes enclose them.
    pub(crate) fn time_between(&self, first: u64, last: u64) -> Option<Duration> {
        let responses = self.lock();
        let (_, before) = responses.commits.range(..first).next_back()?;
        let (_, after) = responses.commits.range(last..).next()?;
        Some(after.end.saturating_duration_since(before.start))
    }

    /// Records a request whose outcome is unknown.
    pub(crate) fn failed(&self, failure: String) {
        *self.lock().failed.entry(failure).or_default() += 1;
    }

    /// The oldest revision that a read that starts now may return.
    pub(crate) fn floor(&self, key: &str) -> u64 {
        self.lock().newest.get(key).copied().unwrap_or_default()
    }

    /// Records a read: its result, and the [`Self::floor`] at its start.
    pub(crate) fn read(&self, key: &str, floor: u64, revision: u64) {
        let mut responses = self.lock();
        responses.reads += 1;
        if revision < floor {
            responses.stale.push(format!("stale read of {key}: revision {revision}, although {floor} was known"));
        }
        let newest = responses.newest.entry(key.to_owned()).or_default();
        *newest = revision.max(*newest);
    }

    /// Number of successful writes.
    pub(crate) fn writes(&self) -> usize {
        self.lock().acknowledged.len()
    }

    /// Counts of all requests, in one line.
    pub(crate) fn summary(&self) -> String {
        let responses = self.lock();
        let (writes, reads) = (responses.acknowledged.len(), responses.reads);
        let failed: Vec<String> =
            responses.failed.iter().map(|(failure, count)| format!("{failure} {count}")).collect();
        format!("{writes} writes acknowledged, {reads} reads; failures: {}", failed.join(", "))
    }

    /// Returns all inconsistencies between the responses, the `histories` of the members, and the events `seen` by watches.
    pub(crate) fn violations(&self, histories: &[Vec<Event>], seen: &[Vec<Event>]) -> Vec<String> {
        let responses = self.lock();
        let mut violations = responses.stale.clone();
        let history = histories.first().map_or(&[][..], Vec::as_slice);
        for (nth, other) in histories.iter().enumerate().filter(|(_, other)| *other != history) {
            violations.push(format!("member {nth} has another history: {} events, not {}", other.len(), history.len()));
        }
        let stored: HashSet<&Event> = history.iter().collect();
        let lost = responses.acknowledged.iter().filter(|event| !stored.contains(event));
        violations.extend(lost.map(|event| format!("write {event:?} was acknowledged and is lost")));
        for (nth, seen) in seen.iter().enumerate() {
            if !seen.is_sorted_by(|event, next| event.revision < next.revision) {
                violations.push(format!("watch {nth} is out of order"));
            }
            let seen_events: HashSet<&Event> = seen.iter().collect();
            let first = seen.iter().map(|event| event.revision).min().unwrap_or_default();
            let missed = history.iter().filter(|event| event.revision >= first && !seen_events.contains(event));
            violations.extend(missed.map(|event| format!("watch {nth} missed {event:?}")));
            let unknown = seen.iter().filter(|event| !stored.contains(event));
            violations.extend(unknown.map(|event| format!("watch {nth} saw {event:?}, which is not stored")));
        }
        violations
    }
}
