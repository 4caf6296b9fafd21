//! Dates, times and durations.

use crate::duration;
use crate::structural::pattern::is_match;

/// Whether the text is a date such as `2026-01-31`.
pub(super) fn is_date(text: &str) -> bool {
    is_match("^[0-9]{4}-[0-9]{2}-[0-9]{2}$", text) && text.parse::<jiff::civil::Date>().is_ok()
}

/// Whether the text begins with a date and a time, as in RFC 3339.
pub(super) fn is_date_time(text: &str) -> bool {
    const TIME: &str = r"^([0-9]{2}):([0-9]{2}):([0-9]{2})(.[0-9]+)?(z|([+-][0-9]{2}:[0-9]{2}))$";
    let lowercase = text.to_lowercase();
    let mut parts = lowercase.split('t');
    let (Some(date), Some(time)) = (parts.next(), parts.next()) else { return false };
    let part = |start: usize| time.get(start..start + 2).unwrap_or_default();
    is_date(date) && is_match(TIME, time) && part(0) <= "23" && part(3) <= "59" && part(6) <= "59"
}

/// Whether the text is a duration: `1h30m` as in Go, or words such as `2 days`.
pub(super) fn is_duration(text: &str) -> bool {
    /// Units by their names; a unit may also begin with the last one of its names.
    const WORDS: &str = "(?i)[0-9]+[\\t\\n\\f\\r ]*(ns|nano[a-zµ]*|us|µs|micro[a-zµ]*|ms|milli[a-zµ]*|s|sec[a-zµ]*|m|min[a-zµ]*\
                         |h|hr|hour[a-zµ]*|d|day[a-zµ]*|w|wk|week[a-zµ]*)([^a-zµ]|$)";
    duration::parse(text).is_ok() || is_match(WORDS, text)
}
