//! Cron triggers, and their expressions as Spin's plugin reads them. Times are seconds since 1970, in UTC.
//!
//! Unlike the schedule of a CronJob, an expression begins with seconds, and a day must match both fields for days.
//!
//! The plugin uses `croner` 2, which never runs `7#L` and refuses `1-5L`. Its later versions run `1W` on other days.

use std::collections::BTreeSet;

use jiff::civil::{Date, Weekday};
use jiff::tz::Offset;
use jiff::{Timestamp, ToSpan};
use serde::{Deserialize, Serialize};
use std_ext::CollectBTree;

use crate::{Error, Result};

/// Maximum length of an expression in bytes.
const MAX_LENGTH: usize = 1024;

/// Number of days that are searched. 40 years can pass until February 29 falls on the same day of the week.
const SEARCH_DAYS: usize = 40 * 366;

const SECONDS_PER_DAY: i64 = 24 * 60 * 60;

const MONTH_NAMES: &str = "jan feb mar apr may jun jul aug sep oct nov dec";

const SECOND: Field = Field { title: "second", first: 0, last: 59, names: "" };
const MINUTE: Field = Field { title: "minute", first: 0, last: 59, names: "" };
const HOUR: Field = Field { title: "hour", first: 0, last: 23, names: "" };
const DAY: Field = Field { title: "day of the month", first: 1, last: 31, names: "" };
const MONTH: Field = Field { title: "month", first: 1, last: 12, names: MONTH_NAMES };
const WEEKDAY: Field = Field { title: "day of the week", first: 0, last: 7, names: "sun mon tue wed thu fri sat" };

/// A component that runs on a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CronTrigger {
    /// ID of the component.
    pub component: String,
    /// Text of its [`CronSchedule`].
    pub cron_expression: String,
}

/// A parsed cron expression.
#[derive(Debug)]
pub struct CronSchedule {
    seconds: Items,
    minutes: Items,
    hours: Items,
    days: Items,
    months: Items,
    weekdays: Items,
}

type Items = BTreeSet<Item>;

/// One of the values that a field lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Item {
    Value(i8),
    /// `L`: the last day of the month.
    LastDay,
    /// `15W`: the day from Monday to Friday that is nearest to this day of the month.
    NearestWorkday(i8),
    /// `5#2`: a day of the week, and which of its occurrences in the month.
    NthWeekday(i8, i8),
    /// `5L`: the last occurrence of a day of the week in the month.
    LastWeekday(i8),
}

/// The syntax of a field.
#[derive(PartialEq, Eq)]
struct Field {
    title: &'static str,
    first: i8,
    last: i8,
    /// Names of the values from `first` on.
    names: &'static str,
}

impl CronSchedule {
    /// Parses an expression.
    ///
    /// # Errors
    /// It is invalid.
    pub fn parse(expression: &str) -> Result<Self> {
        if expression.len() > MAX_LENGTH {
            return Err(Error::Invalid(format!("a cron_expression has more than {MAX_LENGTH} bytes")));
        }
        let invalid = |reason: &str| Error::Invalid(format!("the cron_expression {expression:?} is invalid: {reason}"));

        // Sunday is 7 at the end of a range.
        let text = expression.trim().to_ascii_lowercase().replace("-sun", "-7");
        let text = match text.as_str() {
            "@yearly" | "@annually" => "0 0 0 1 1 *",
            "@monthly" => "0 0 0 1 * *",
            "@weekly" => "0 0 0 * * 0",
            "@daily" => "0 0 0 * * *",
            "@hourly" => "0 0 * * * *",
            other => other,
        };
        let fields: Vec<&str> = text.split_whitespace().collect();
        let [seconds, minutes, hours, days, months, weekdays] = fields[..] else {
            return Err(invalid(
                "it needs six fields: second, minute, hour, day of the month, month and day of the week",
            ));
        };

        let parse = |field: &Field, text: &str| {
            let Field { title, first, last, .. } = field;
            field
                .parse(text)
                .ok_or_else(|| invalid(&format!("the {title} is {text:?}; expected values from {first} to {last}")))
        };
        Ok(Self {
            seconds: parse(&SECOND, seconds)?,
            minutes: parse(&MINUTE, minutes)?,
            hours: parse(&HOUR, hours)?,
            days: parse(&DAY, days)?,
            months: parse(&MONTH, months)?,
            weekdays: parse(&WEEKDAY, weekdays)?,
        })
    }

    /// Returns the first scheduled time after `time`, if there is one.
    #[must_use]
    pub fn next_after(&self, time: i64) -> Option<i64> {
        let today = Offset::UTC.to_datetime(Timestamp::from_second(time).ok()?).date();
        let days = today.series(1.day()).zip(time.div_euclid(SECONDS_PER_DAY)..).take(SEARCH_DAYS);

        let days = days.filter(|(date, _)| self.includes(*date)).map(|(_, number)| number * SECONDS_PER_DAY);
        let hours = days.flat_map(|day| values(&self.hours).map(move |hour| day + hour * 3600));
        let minutes = hours.flat_map(|hour| values(&self.minutes).map(move |minute| hour + minute * 60));
        let minutes = minutes.filter(|minute| minute + 60 > time);
        minutes.flat_map(|minute| values(&self.seconds).map(move |second| minute + second)).find(|next| *next > time)
    }

    fn includes(&self, date: Date) -> bool {
        let (day, weekday) = (date.day(), date.weekday().to_sunday_zero_offset());
        let matches = |items: &Items, value: i8| {
            items.iter().any(|item| match *item {
                Item::Value(listed) => listed == value,
                Item::LastDay => day == date.days_in_month(),
                Item::NearestWorkday(listed) => is_nearest_workday(date, listed),
                Item::NthWeekday(listed, nth) => listed == weekday && nth == (day + 6) / 7,
                Item::LastWeekday(listed) => listed == weekday && day + 7 > date.days_in_month(),
            })
        };
        matches(&self.months, date.month()) && matches(&self.days, day) && matches(&self.weekdays, weekday)
    }
}

/// Returns the plain values of a field, in ascending order.
fn values(items: &Items) -> impl Iterator<Item = i64> {
    items.iter().filter_map(|item| if let Item::Value(value) = item { Some(i64::from(*value)) } else { None })
}

/// Whether a date stands for a day of the month, if Saturdays move to Friday and Sundays to Monday.
fn is_nearest_workday(date: Date, day: i8) -> bool {
    let moved = match date.weekday() {
        Weekday::Saturday | Weekday::Sunday => return false,
        Weekday::Friday => date.tomorrow().ok(),
        Weekday::Monday => date.yesterday().ok(),
        Weekday::Tuesday | Weekday::Wednesday | Weekday::Thursday => None,
    };
    date.day() == day || moved.is_some_and(|moved| moved.day() == day)
}

impl Field {
    fn parse(&self, text: &str) -> Option<Items> {
        let mut items = Items::new();
        for part in text.split(',').filter(|part| !part.is_empty()) {
            if *self == WEEKDAY {
                items.extend(self.weekdays(part)?);
            } else if *self == DAY && part == "l" {
                items.insert(Item::LastDay);
            } else if let Some(day) = part.strip_suffix('w').filter(|_| *self == DAY) {
                items.insert(Item::NearestWorkday(self.value(day)?));
            } else {
                items.extend(self.range(part)?.map(Item::Value));
            }
        }
        Some(items).filter(|items| !items.is_empty())
    }

    /// Parses a range of days of the week, with an optional `#N`, `#L` or `L`.
    fn weekdays(&self, text: &str) -> Option<Items> {
        let range = |text: &str| Some(self.range(text)?.map(|weekday| weekday % 7));
        if let Some(days) = text.strip_suffix("#l").or_else(|| text.strip_suffix('l')) {
            return Some(range(days)?.map(Item::LastWeekday).collect_btree());
        }

        let Some((days, nth)) = text.split_once('#') else {
            return Some(range(text)?.map(Item::Value).collect_btree());
        };
        let nth = nth.parse().ok().filter(|nth| (1..=5).contains(nth))?;
        Some(range(days)?.map(|weekday| Item::NthWeekday(weekday, nth)).collect_btree())
    }

    /// Parses `*`, `A` or `A-B`, with an optional `/STEP`.
    fn range(&self, text: &str) -> Option<impl Iterator<Item = i8> + use<>> {
        let (bounds, step) = text.split_once('/').unwrap_or((text, "1"));
        let step: u8 = step.parse().ok().filter(|step| *step > 0)?;
        let (first, last) = match bounds.split_once('-') {
            Some((first, last)) => (self.value(first)?, self.value(last)?),
            None if matches!(bounds, "*" | "?") => (self.first, self.last),
            None if text.contains('/') => (self.value(bounds)?, self.last),
            None => (self.value(bounds)?, self.value(bounds)?),
        };
        (first <= last).then(|| (first..=last).step_by(step.into()))
    }

    fn value(&self, text: &str) -> Option<i8> {
        let named =
            self.names.split_whitespace().zip(self.first..).find_map(|(name, value)| (name == text).then_some(value));
        named.or_else(|| text.parse().ok()).filter(|value| (self.first..=self.last).contains(value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_mean_what_they_mean_to_the_plugin() {
        let friday: Timestamp = "2027-01-01T12:00:01Z".parse().unwrap();
        for (expression, expected) in [
            ("1/2 * * * * *", "2027-01-01T12:00:03Z"),
            ("0 */15 9-17 ? * MON-SUN", "2027-01-01T12:15:00Z"),
            ("1 0 12 * * *", "2027-01-02T12:00:01Z"),
            ("@Weekly", "2027-01-03T00:00:00Z"),
            ("0 0 0 * * 7", "2027-01-03T00:00:00Z"),
            ("0 0 0 * * 1", "2027-01-04T00:00:00Z"),
            ("0 0 0 13 * fri", "2027-08-13T00:00:00Z"),
            ("0 0 0 L feb,jul *", "2027-02-28T00:00:00Z"),
            ("0 0 0 16W * *", "2027-01-15T00:00:00Z"),
            ("0 0 0 * * 5#2", "2027-01-08T00:00:00Z"),
            ("0 0 0 * * 5L", "2027-01-29T00:00:00Z"),
            ("0 0 0 29 2 0", "2032-02-29T00:00:00Z"),
            ("0 0 0 30 2 *", "never"),
        ] {
            let next = CronSchedule::parse(expression).unwrap().next_after(friday.as_second());
            assert_eq!(next, expected.parse().ok().map(Timestamp::as_second), "{expression}");
        }
    }

    #[test]
    fn expressions_on_which_cron_libraries_disagree_keep_their_times() {
        let friday: Timestamp = "2027-01-01T12:00:01Z".parse().unwrap();
        for (expression, expected) in [
            ("0 0 0 * * 7#L", "2027-01-31T00:00:00Z"),
            ("0 0 0 * * 1-5L", "2027-01-25T00:00:00Z"),
            ("0 0 0 1,* * *", "2027-01-02T00:00:00Z"),
            ("0 0 0 * * 1/2", "2027-01-03T00:00:00Z"),
            // May 1, 2027 is a Saturday.
            ("0 0 0 1W 5 *", "2028-05-01T00:00:00Z"),
        ] {
            let next = CronSchedule::parse(expression).unwrap().next_after(friday.as_second());
            assert_eq!(next, Some(expected.parse::<Timestamp>().unwrap().as_second()), "{expression}");
        }
    }

    #[test]
    fn errors_name_the_field() {
        for (expression, expected) in [
            ("*/5 * * * *", "six fields"),
            ("0 0 0 * * * 2030", "six fields"),
            ("*/0 * * * * *", "the second"),
            ("0 , * * * *", "the minute"),
            ("0 0 22-2 * * *", "the hour"),
            ("0 0 0 0 * *", "the day of the month"),
            ("0 0 0 * * 1#6", "the day of the week"),
        ] {
            let error = CronSchedule::parse(expression).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
