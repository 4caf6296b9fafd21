//! Names of scheduled backups, and the decisions that follow from them: when the next one is due, and which to delete.
//!
//! A name is `bireme-INSTANCE-TIME.bak`. Only names with this machine's instance count, so control-plane nodes can share
//! a destination, and a new, empty cluster never deletes the backups of a lost one.

use std::time::Duration;

use api::meta::Timestamp;

const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";
const EXTENSION: &str = ".bak";

/// The naming scheme of one instance.
#[derive(Clone, Debug)]
pub(super) struct BackupNames {
    prefix: String,
}

impl BackupNames {
    pub(super) fn new(instance: &str) -> Self {
        Self { prefix: format!("bireme-{instance}-") }
    }

    /// Returns the start of all names.
    pub(super) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Returns the name of a backup that is taken at this time.
    pub(super) fn name(&self, time: Timestamp) -> String {
        format!("{}{}{EXTENSION}", self.prefix, time.strftime(TIME_FORMAT))
    }

    /// Returns the name of the repository for backups with volumes.
    pub(super) fn repository(&self) -> &str {
        self.prefix.trim_end_matches('-')
    }

    /// Whether a name is that of a backup or of the repository of this instance.
    pub(super) fn is_own(&self, name: &str) -> bool {
        name == self.repository() || self.time(name).is_some()
    }

    /// Returns the time of a backup; `None` if this instance would not have chosen the name.
    pub(super) fn time(&self, name: &str) -> Option<Timestamp> {
        let time = name.strip_prefix(&self.prefix)?.strip_suffix(EXTENSION)?.parse().ok()?;
        (self.name(time) == name).then_some(time)
    }

    /// Returns the times of the backups among these names, the newest first. Those after `now` are left out: one of the
    /// clocks was wrong, so they neither postpone a backup nor displace one, and are not deleted.
    pub(super) fn times(&self, names: &[String], now: Timestamp) -> Vec<Timestamp> {
        let mut times: Vec<_> = names.iter().filter_map(|name| self.time(name)).filter(|time| *time <= now).collect();
        times.sort_by(|a, b| b.cmp(a));
        times
    }

    /// Returns the names to delete after the backup at `newest` has succeeded.
    pub(super) fn expired(&self, names: &[String], newest: Timestamp, retention: usize) -> Vec<String> {
        self.times(names, newest).into_iter().skip(retention).map(|time| self.name(time)).collect()
    }
}

/// Returns the time until the next backup is due; zero if there is none yet, or if it was missed.
pub(super) fn time_until_due(newest: Option<Timestamp>, interval: Duration, now: Timestamp) -> Duration {
    let age = newest.and_then(|newest| Duration::try_from(now.duration_since(newest)).ok());
    age.map_or(Duration::ZERO, |age| interval.saturating_sub(age))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hour(hour: i64) -> Timestamp {
        Timestamp::from_second(1_767_225_600 + hour * 3600).unwrap()
    }

    #[test]
    fn only_the_oldest_backups_of_this_instance_expire() {
        let scheme = BackupNames::new("bcdfgh");
        assert_eq!(scheme.name(hour(1)), "bireme-bcdfgh-20260101T010000Z.bak");

        let mut names = [3, 1, 99, 4, 2].map(|nth| scheme.name(hour(nth))).to_vec();
        names.push(BackupNames::new("xxxxxx").name(hour(0)));
        names.push(scheme.name(hour(0)) + ".copy");
        names.extend(["monday.bak", "bireme-bcdfgh-2026-01-01T00:00:00Z.bak"].map(str::to_owned));

        assert_eq!(scheme.expired(&names, hour(4), 2), [scheme.name(hour(2)), scheme.name(hour(1))]);
        assert!(scheme.expired(&names, hour(4), 4).is_empty());
    }

    #[test]
    fn a_missed_backup_is_due_at_once() {
        let wait = |newest: Option<i64>| time_until_due(newest.map(hour), Duration::from_hours(12), hour(100));
        assert_eq!(wait(Some(99)), Duration::from_hours(11));
        assert_eq!(wait(Some(50)), Duration::ZERO);
        assert_eq!(wait(None), Duration::ZERO);
        assert_eq!(wait(Some(200)), Duration::ZERO, "the clock was set back");
    }
}
