//! Combination and rate limits of events: client-go's correlator, with its numbers.

use crate::time::{later, to_api_time};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use k8s_openapi::api::core::v1::Event;
use seam::Timestamp;
use sha2::{Digest, Sha256};

use super::{EventType, NewEvent, to_api_event};

/// Maximum number of remembered series of events. The next event of a forgotten series is written as a new one.
const SERIES_MAX: usize = 4096;
/// Time without an event after which a series ends.
const SERIES_TTL: Duration = Duration::from_mins(10);
/// Number of different messages about one thing from which on further events are combined.
const SIMILAR_MAX: usize = 10;
/// Prefix of a combined event's message.
const COMBINED: &str = "(combined from similar events): ";
/// Events of one type per object in a row, and the time after which one more is allowed.
const BURST: u32 = 25;
const REFILL: Duration = Duration::from_mins(5);

/// Hash that identifies an event. Every pod that starts has several events, and their text would take kilobytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct EventKey([u8; 32]);

impl EventKey {
    /// Returns the key that all events share which differ only in their message and field path.
    fn of_similar(event: &NewEvent) -> Self {
        let NewEvent { namespace, kind, name, uid, event_type, reason, field_path: _, message: _ } = event;
        Self::of((namespace, kind, name, uid, event_type, reason))
    }

    /// Hashes the debug format, which quotes strings, so that different values have different text.
    fn of(value: impl Debug) -> Self {
        Self(Sha256::digest(format!("{value:?}")).into())
    }
}

/// The Event object that counts equal events.
#[derive(Debug)]
struct Series {
    /// Suffix of the object's name.
    suffix: Box<str>,
    /// Part of the object that the first event was about. Combined events can be about several.
    field_path: Option<String>,
    count: i32,
    first: Timestamp,
    last: Timestamp,
}

impl Series {
    /// Returns the object, with the message of its latest event.
    fn to_event(&self, latest: NewEvent, node: &str) -> Event {
        let latest = NewEvent { field_path: self.field_path.clone(), ..latest };
        let first = to_api_event(&latest, node, self.first, &self.suffix);
        Event { count: Some(self.count), last_timestamp: Some(to_api_time(self.last)), ..first }
    }
}

/// Remembers written events.
#[derive(Debug)]
pub(super) struct EventCorrelator {
    node: String,
    series: BTreeMap<EventKey, Series>,
    /// Messages of similar events, and the time of the last one.
    messages: BTreeMap<EventKey, (Vec<String>, Timestamp)>,
    budgets: BTreeMap<(String, EventType), (u32, Timestamp)>,
    /// The second in which expired entries were last removed.
    swept_at: i64,
}

impl EventCorrelator {
    pub(super) fn new(node: String) -> Self {
        Self { node, series: BTreeMap::new(), messages: BTreeMap::new(), budgets: BTreeMap::new(), swept_at: 0 }
    }

    /// The event to write, and whether it raises the count of an existing one; `None` if the object is silenced.
    pub(super) fn correlate(&mut self, new_event: NewEvent, now: Timestamp, suffix: &str) -> Option<(Event, bool)> {
        self.remove_expired(now);
        let (key, new_event) = self.aggregate(new_event, now);
        let affordable = self.take_budget(&new_event, now);
        if let Some(series) = self.series.get_mut(&key) {
            // A silenced event still counts; the next one shows it.
            series.count = series.count.saturating_add(1);
            series.last = now;
            return affordable.then(|| (series.to_event(new_event, &self.node), true));
        }
        if !affordable {
            return None;
        }
        if self.series.len() >= SERIES_MAX {
            self.series.pop_first();
        }
        let field_path = new_event.field_path.clone();
        let series = Series { suffix: suffix.into(), field_path, count: 1, first: now, last: now };
        let event = series.to_event(new_event, &self.node);
        self.series.insert(key, series);
        Some((event, false))
    }

    /// Removes expired entries, at most once a second: a burst of events would otherwise take quadratic time.
    fn remove_expired(&mut self, now: Timestamp) {
        if std::mem::replace(&mut self.swept_at, now.as_second()) == now.as_second() {
            return;
        }

        let is_recent = |last: Timestamp| later(last, SERIES_TTL) >= now;
        self.series.retain(|_, series| is_recent(series.last));
        self.messages.retain(|_, (_, last)| is_recent(*last));
        self.budgets.retain(|_, (remaining, since)| *remaining < BURST && later(*since, REFILL * BURST) > now);
    }

    /// The series of an event, and the event as it is written: one of many that differ only in their message stands for
    /// all of them.
    fn aggregate(&mut self, new_event: NewEvent, now: Timestamp) -> (EventKey, NewEvent) {
        let similar = EventKey::of_similar(&new_event);
        if self.messages.len() >= SERIES_MAX {
            self.messages.pop_first();
        }
        let (messages, last) = self.messages.entry(similar).or_insert_with(|| (Vec::new(), now));
        *last = now;
        if messages.contains(&new_event.message) {
            return (EventKey::of(&new_event), new_event);
        }
        if messages.len() + 1 < SIMILAR_MAX {
            messages.push(new_event.message.clone());
            return (EventKey::of(&new_event), new_event);
        }
        let message = format!("{COMBINED}{}", new_event.message);
        (similar, NewEvent { message, ..new_event })
    }

    /// Takes one event from an object's budget. Warnings have their own, so that normal events cannot hide them.
    fn take_budget(&mut self, event: &NewEvent, now: Timestamp) -> bool {
        let (remaining, since) = self.budgets.entry((event.uid.clone(), event.event_type)).or_insert((BURST, now));
        while *remaining < BURST && later(*since, REFILL) <= now {
            *remaining += 1;
            *since = later(*since, REFILL);
        }
        match remaining.checked_sub(1) {
            Some(rest) => {
                *remaining = rest;
                true
            }
            None => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new_event(uid: &str, message: &str) -> NewEvent {
        NewEvent {
            namespace: "default".to_owned(),
            kind: "Pod",
            name: "web".to_owned(),
            uid: uid.to_owned(),
            field_path: None,
            event_type: EventType::Warning,
            reason: "BackOff".into(),
            message: message.to_owned(),
        }
    }

    /// Correlates an event so many seconds after the beginning. Returns count, message, and whether the event already
    /// exists.
    fn write(correlator: &mut EventCorrelator, at: i64, uid: &str, message: &str) -> Option<(i32, String, bool)> {
        let now = Timestamp::from_second(1_800_000_000 + at).unwrap();
        let (event, is_repeated) = correlator.correlate(new_event(uid, message), now, "0123456789abcdef")?;
        Some((event.count.unwrap(), event.message.unwrap(), is_repeated))
    }

    #[test]
    fn equal_events_are_counted_until_their_series_ends() {
        let mut correlator = EventCorrelator::new("n".to_owned());
        assert_eq!(write(&mut correlator, 0, "a", "x"), Some((1, "x".to_owned(), false)));
        assert_eq!(write(&mut correlator, 5, "a", "x"), Some((2, "x".to_owned(), true)));
        assert_eq!(write(&mut correlator, 6, "b", "x"), Some((1, "x".to_owned(), false)));
        assert_eq!(write(&mut correlator, 700, "a", "x"), Some((1, "x".to_owned(), false)));
    }

    #[test]
    fn a_repeated_event_keeps_its_name_and_first_timestamp() {
        let mut correlator = EventCorrelator::new("n".to_owned());
        let mut correlate = |second: i64, suffix: &str| {
            correlator.correlate(new_event("a", "x"), Timestamp::from_second(second).unwrap(), suffix).unwrap().0
        };

        let first = correlate(100, "one");
        let last_timestamp = Some(to_api_time(Timestamp::from_second(105).unwrap()));
        assert_eq!(correlate(105, "two"), Event { count: Some(2), last_timestamp, ..first });
    }

    #[test]
    fn many_events_that_differ_only_in_their_message_are_combined() {
        let mut correlator = EventCorrelator::new("n".to_owned());
        for at in 0..9 {
            assert_eq!(write(&mut correlator, at, "a", &format!("try {at}")), Some((1, format!("try {at}"), false)));
        }
        let combined = |at: i64| format!("(combined from similar events): try {at}");
        assert_eq!(write(&mut correlator, 9, "a", "try 9"), Some((1, combined(9), false)));
        assert_eq!(write(&mut correlator, 10, "a", "try 10"), Some((2, combined(10), true)));
        assert_eq!(
            write(&mut correlator, 11, "a", "try 3"),
            Some((2, "try 3".to_owned(), true)),
            "a message with a series of its own keeps it"
        );
    }

    #[test]
    fn an_object_with_too_many_events_is_silenced_and_loses_no_count() {
        let mut correlator = EventCorrelator::new("n".to_owned());
        for at in 0..25 {
            assert!(write(&mut correlator, at, "a", "x").is_some(), "{at}");
        }
        assert_eq!(write(&mut correlator, 25, "a", "x"), None);
        assert_eq!(
            write(&mut correlator, 26, "b", "x"),
            Some((1, "x".to_owned(), false)),
            "other objects are not silenced"
        );
        assert_eq!(write(&mut correlator, 301, "a", "x"), Some((27, "x".to_owned(), true)));
    }

    #[test]
    fn normal_events_do_not_silence_warnings() {
        let mut correlator = EventCorrelator::new("n".to_owned());
        let mut written = |event_type| {
            let event = NewEvent { event_type, ..new_event("a", "x") };
            (0..100).filter_map(|_| correlator.correlate(event.clone(), Timestamp::UNIX_EPOCH, "suffix")).count()
        };
        assert_eq!([written(EventType::Normal), written(EventType::Warning)], [25, 25]);
    }
}
