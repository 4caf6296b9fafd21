//! Times as the API writes them. The engine keeps them as nanoseconds since 1970.

use jiff::Timestamp;

use crate::error::{Error, Result};

/// Nanoseconds in a second.
pub(crate) const SECOND: i64 = 1_000_000_000;

/// Returns the current time.
pub(crate) fn now() -> i64 {
    nanoseconds(Timestamp::now())
}

/// Converts a time, which is clamped to the years 1678 to 2262.
pub(crate) fn nanoseconds(time: Timestamp) -> i64 {
    i64::try_from(time.as_nanosecond()).unwrap_or(if time.as_second() < 0 { i64::MIN } else { i64::MAX })
}

/// Formats a time as RFC 3339. Zero stands for Go's zero time, which means "never".
pub(crate) fn format(time: i64) -> String {
    let time = Timestamp::from_nanosecond(time.into()).ok().filter(|_| time != 0);
    time.map_or_else(|| "0001-01-01T00:00:00Z".to_owned(), |time| time.to_string())
}

/// Parses seconds since 1970 with an optional fraction, RFC 3339, or a duration before `now`.
pub(crate) fn parse(text: &str, now: i64) -> Result<i64> {
    let absolute = || text.parse().ok().map(nanoseconds);
    let relative =
        || i64::try_from(api::duration::parse(text).ok()?.as_nanos()).ok().map(|ago| now.saturating_sub(ago));
    let time = parse_seconds(text).or_else(absolute).or_else(relative);
    time.ok_or_else(|| Error::invalid("time", text, "seconds since 1970, RFC 3339, or a duration such as 24h"))
}

fn parse_seconds(text: &str) -> Option<i64> {
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits: String = fraction.chars().chain(std::iter::repeat('0')).take(9).collect();
    Some(seconds.parse::<i64>().ok()?.saturating_mul(SECOND).saturating_add(digits.parse::<u32>().ok()?.into()))
}

/// Describes a duration as `docker ps` does, such as `About a minute`.
pub(crate) fn describe(duration: i64) -> String {
    let seconds = duration / SECOND;
    let hours = (seconds + 1800) / 3600;
    match (seconds, hours) {
        (..1, _) => "Less than a second".to_owned(),
        (1, _) => "1 second".to_owned(),
        (..60, _) => format!("{seconds} seconds"),
        (..120, _) => "About a minute".to_owned(),
        (..3600, _) => format!("{} minutes", seconds / 60),
        (_, 1) => "About an hour".to_owned(),
        (_, ..48) => format!("{hours} hours"),
        (_, ..336) => format!("{} days", hours / 24),
        (_, ..1440) => format!("{} weeks", hours / 168),
        (_, ..17_520) => format!("{} months", hours / 720),
        _ => format!("{} years", hours / 8760),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_in_all_forms_that_clients_send() {
        let now = 100_000 * SECOND;
        assert_eq!(parse("12", now).unwrap(), 12 * SECOND);
        assert_eq!(parse("12.5", now).unwrap(), 12 * SECOND + SECOND / 2);
        assert_eq!(parse("1970-01-01T00:01:00Z", now).unwrap(), 60 * SECOND);
        assert_eq!(parse("1.5h", now).unwrap(), now - 5400 * SECOND);
        assert!(parse("yesterday", now).is_err());
    }
}
