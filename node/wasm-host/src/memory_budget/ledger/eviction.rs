//! The choice of an instance to evict when blocked instances hold the memory that they all wait for.

use std::time::{Duration, Instant};

use super::{AccountId, Entry, Ledger, Phase, Priority, has_waited};

/// Time without progress after which blocked instances are taken to wait for memory that nobody will free.
pub(super) const STALL_TIME: Duration = Duration::from_secs(10);

/// The same for an instance that holds most of the memory, and so keeps other requests from starting.
const LARGE_STALL_TIME: Duration = Duration::from_secs(2);

/// The same if all running instances are blocked.
pub(super) const DEADLOCK_TIME: Duration = Duration::from_millis(100);

/// Maximum time for which the memory of a finished instance is expected to become free.
pub(super) const RELEASE_TIME: Duration = Duration::from_secs(2);

impl Ledger {
    /// Whether a nested request is blocked, and the instances that are not could all be waiting for nested requests.
    fn are_only_callers_running(&self, asking: AccountId) -> bool {
        let is_nested = |entry: &&Entry| entry.priority == Priority::Nested;
        if !self.entries.get(&asking).is_some_and(|entry| is_nested(&entry) && entry.phase == Phase::Running) {
            return false;
        }
        let mut nested = self.entries.values().filter(is_nested).filter(|entry| entry.phase != Phase::Idle);
        let count = nested.clone().count();
        nested.all(|entry| entry.waiting_since.is_some()) && self.running - self.running_blocked <= count
    }

    /// Returns the bytes of instances that have just finished, and that their threads have not dropped yet.
    fn about_to_be_released(&self, now: Instant) -> usize {
        let is_unused = |entry: &&Entry| entry.phase == Phase::Idle && entry.waiting_since.is_none();
        let is_recent = |entry: &&Entry| entry.finished_at.is_some_and(|at| now < at + RELEASE_TIME);
        self.entries.values().filter(is_unused).filter(is_recent).map(Entry::charge).sum()
    }

    /// Returns the instance to evict, if `asking` has been blocked for long and blocked instances hold what others lack.
    pub(super) fn victim(&self, asking: AccountId, now: Instant) -> Option<AccountId> {
        let is_deadlock = self.running_blocked == self.running || self.are_only_callers_running(asking);
        let is_blocked = |entry: &Entry| entry.phase != Phase::New && entry.priority != Priority::Probe;
        let asking = self.entries.get(&asking).filter(|entry| is_blocked(entry))?;
        let time = match is_deadlock {
            true => DEADLOCK_TIME,
            false if asking.touched > self.touched / 2 => LARGE_STALL_TIME,
            false => STALL_TIME,
        };
        let is_stalled = is_deadlock || self.last_progress.is_none_or(|at| now >= at + time);
        let is_in_the_way = self.waiting.len() > 1 || asking.charge() > self.capacity - self.capacity / 4;
        if !is_stalled || !is_in_the_way || !has_waited(asking, time, now) {
            return None;
        }

        let waiting = || self.waiting.keys().filter_map(|(_, id)| Some((*id, self.entries.get(id)?)));
        let blocked = || waiting().filter(|(_, entry)| is_blocked(entry));
        let smallest_need = blocked().map(|(id, entry)| self.need(id, entry, now)).min()?;
        if !is_deadlock && self.free().saturating_add(self.blocked) < smallest_need {
            return None;
        }
        if smallest_need <= self.free().saturating_add(self.about_to_be_released(now)) {
            return None;
        }
        // Such an instance goes on at its next check.
        if blocked().any(|(id, entry)| self.nearly_fits(id, entry, now)) {
            return None;
        }

        let has_waited = |(_, entry): &(AccountId, &Entry)| has_waited(entry, time, now);
        // A client can repeat a request that gets status 503, but may not notice that a response was cut.
        let is_unanswered = |(_, entry): &(AccountId, &Entry)| !entry.has_responded && entry.phase == Phase::Running;
        let has_unanswered = blocked().any(|it| is_unanswered(&it) && (is_deadlock || it.1.wanted.is_some()));
        let blocked = || blocked().filter(|it| !has_unanswered || is_unanswered(it));
        // Instances that do not grow can go on once another has ended.
        let growing = || blocked().filter(|(_, entry)| entry.wanted.is_some());
        let largest = growing().find(|(_, entry)| entry.charge() > self.blocked / 2);
        let any = || blocked().rfind(has_waited).filter(|_| is_deadlock && growing().next().is_none());
        largest.or_else(|| growing().rfind(has_waited)).or_else(any).map(|(id, _)| id)
    }
}
