//! The time of a schedule that is due.

use std::iter::successors;
use std::time::Duration;

use api::cron_schedule::{self, CronSchedule};
use api::meta::Timestamp;
use k8s_openapi::api::batch::v1::CronJobSpec;
use k8s_openapi::jiff::tz::TimeZone;

/// Number of missed times beyond which the CronJob gets a warning.
const MISSED_MAX: usize = 100;

/// A schedule in its time zone.
pub(super) struct Schedule {
    times: CronSchedule,
    pub(super) zone: TimeZone,
}

/// The latest time that has come.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DueTime {
    pub(super) time: Timestamp,
    /// Whether many times before it were missed.
    pub(super) missed_many: bool,
}

impl DueTime {
    pub(super) fn is_too_late(&self, deadline: Option<i64>, now: Timestamp) -> bool {
        deadline.is_some_and(|seconds| self.time.as_second().saturating_add(seconds) < now.as_second())
    }
}

impl Schedule {
    /// The schedule of a CronJob; `None` if it is invalid, which validation refuses.
    pub(super) fn of(spec: &CronJobSpec) -> Option<Self> {
        let zone = cron_schedule::own_time_zone(&spec.schedule).or(spec.time_zone.as_deref()).unwrap_or_default();
        Some(Self { times: CronSchedule::parse(&spec.schedule).ok()?, zone: cron_schedule::time_zone(zone)? })
    }

    pub(super) fn next(&self, after: Timestamp) -> Option<Timestamp> {
        self.times.next(after, &self.zone)
    }

    /// The latest time after `last` that has come. Times before the deadline don't count.
    pub(super) fn due_time(&self, last: Timestamp, deadline: Option<i64>, now: Timestamp) -> Option<DueTime> {
        let window = deadline.and_then(|seconds| u64::try_from(seconds).ok()).map(Duration::from_secs);
        let earliest = window.and_then(|window| now.checked_sub(window).ok()).map_or(last, |start| start.max(last));
        let first = self.next(earliest).filter(|first| *first <= now)?;
        let times = successors(Some(first), |time| self.next(*time));
        let missed_many = times.take_while(|time| *time <= now).nth(MISSED_MAX).is_some();
        Some(DueTime { time: self.latest(first, now)?, missed_many })
    }

    /// The last of the times from `first` until `now`. There may be very many, at uneven distances.
    fn latest(&self, first: Timestamp, now: Timestamp) -> Option<Timestamp> {
        if let CronSchedule::Every(seconds) = self.times {
            let overdue = (now.as_second() - first.as_second()).checked_rem(i64::try_from(seconds).ok()?)?;
            return Timestamp::from_second(now.as_second() - overdue).ok();
        }
        // A binary search: no time lies between `end` and now.
        let (mut latest, mut end) = (first, now.as_second());
        while self.next(latest).is_some_and(|next| next <= now) {
            let middle = latest.as_second().midpoint(end);
            match self.next(Timestamp::from_second(middle).ok()?).filter(|next| *next <= now) {
                Some(next) => latest = next,
                None => end = middle,
            }
        }
        Some(latest)
    }
}
