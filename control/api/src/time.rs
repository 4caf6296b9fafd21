//! Timestamps of the API, and durations for people.

use serde_json::Value;

use crate::meta::Timestamp;

/// Formats `metav1.Time`: RFC 3339, UTC, whole seconds, e.g. `2026-11-23T10:09:27Z`.
#[must_use]
pub fn format(time: Timestamp) -> String {
    Timestamp::from_second(time.as_second()).unwrap_or(time).to_string()
}

/// Formats `metav1.MicroTime`: RFC 3339, UTC, always six digits of a second, as in Leases and Events.
#[must_use]
pub fn format_micro(time: Timestamp) -> String {
    format!("{time:.6}")
}

/// Parses a timestamp of either format; `None` if it is not in RFC 3339.
#[must_use]
pub fn parse(text: &str) -> Option<Timestamp> {
    text.parse().ok()
}

/// Reads the timestamp at a JSON pointer such as `/metadata/creationTimestamp`; `None` if it is absent or malformed.
#[must_use]
pub fn at(object: &Value, pointer: &str) -> Option<Timestamp> {
    crate::json::at(object, pointer).and_then(Value::as_str).and_then(parse)
}

/// Formats the time since `then` as in an Age column: `<unknown>` if there is no such time.
#[must_use]
pub fn age(then: Option<Timestamp>, now: Timestamp) -> String {
    then.map_or_else(|| "<unknown>".into(), |then| format_age(now.as_second() - then.as_second()))
}

/// Formats seconds as `kubectl` does: two units if the first is small (`5m3s`, `2d4h`), one if it is large (`16m`).
///
/// A time that is one second in the future is shown as `0s`, a later one as `<invalid>`.
#[must_use]
pub fn format_age(seconds: i64) -> String {
    const MINUTE: i64 = 60;
    const HOUR: i64 = 60 * MINUTE;
    const DAY: i64 = 24 * HOUR;
    const YEAR: i64 = 365 * DAY;
    match seconds {
        ..-1 => "<invalid>".into(),
        -1 => "0s".into(),
        0..120 => format!("{seconds}s"),
        120..600 => two_units(seconds, (MINUTE, 'm'), (1, 's')),
        600..10_800 => format!("{}m", seconds / MINUTE),
        10_800..28_800 => two_units(seconds, (HOUR, 'h'), (MINUTE, 'm')),
        28_800..172_800 => format!("{}h", seconds / HOUR),
        172_800..691_200 => two_units(seconds, (DAY, 'd'), (HOUR, 'h')),
        691_200..63_072_000 => format!("{}d", seconds / DAY),
        63_072_000..252_288_000 => two_units(seconds, (YEAR, 'y'), (DAY, 'd')),
        252_288_000.. => format!("{}y", seconds / YEAR),
    }
}

/// Formats a large unit and the remainder in a small one, unless that is zero.
fn two_units(seconds: i64, large: (i64, char), small: (i64, char)) -> String {
    let remainder = seconds % large.0 / small.0;
    let head = format!("{}{}", seconds / large.0, large.1);
    if remainder == 0 { head } else { format!("{head}{remainder}{}", small.1) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_are_formatted_as_in_kubectl() {
        let formatted = [-5, -1, 0, 100, 119, 120, 303, 599, 600, 960, 10_799, 10_800, 10_860, 28_800, 187_200]
            .map(format_age)
            .join(" ");
        assert_eq!(formatted, "<invalid> 0s 0s 100s 119s 2m 5m3s 9m59s 10m 16m 179m 3h 3h1m 8h 2d4h");
        let formatted = [691_200, 63_071_999, 63_072_000, 63_158_400, 252_288_000].map(format_age).join(" ");
        assert_eq!(formatted, "8d 729d 2y 2y1d 8y");
    }

    #[test]
    fn timestamps_have_the_precision_of_their_type() {
        let timestamp = parse("2026-11-23T10:09:27.5Z").unwrap();
        assert_eq!(format(timestamp), "2026-11-23T10:09:27Z");
        assert_eq!(format_micro(timestamp), "2026-11-23T10:09:27.500000Z");
        assert_eq!(parse("2026-11-23T11:09:27+01:00"), parse("2026-11-23T10:09:27Z"));
        assert_eq!(parse("yesterday"), None);
    }
}
