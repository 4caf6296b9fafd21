//! Text formats of Go's libraries that are visible in Dockerfiles and in the history of images.

use std::time::Duration;

const NANOSECONDS_PER_SECOND: u128 = 1_000_000_000;
/// Maximum number of digits after a decimal point that count. More could overflow.
const FRACTION_DIGITS_MAX: usize = 18;

/// Parses a boolean like `strconv.ParseBool`.
pub(crate) fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

/// Parses a duration such as `1m30.5s` that is not negative, like `time.ParseDuration`.
pub(crate) fn parse_duration(text: &str) -> Option<Duration> {
    let mut rest = text.strip_prefix('+').unwrap_or(text);
    if rest == "0" {
        return Some(Duration::ZERO);
    }

    let mut total: u64 = 0;
    loop {
        let (number, tail) = rest.split_at(rest.find(|character| !is_numeric(character))?);
        let (unit, tail) = tail.split_at(tail.find(is_numeric).unwrap_or(tail.len()));
        let nanoseconds = match unit {
            "ns" => 1,
            "us" | "µs" | "μs" => 1_000,
            "ms" => 1_000_000,
            "s" => NANOSECONDS_PER_SECOND,
            "m" => 60 * NANOSECONDS_PER_SECOND,
            "h" => 3600 * NANOSECONDS_PER_SECOND,
            _ => return None,
        };
        total = total.checked_add(scale(number, nanoseconds)?)?;

        rest = tail;
        if rest.is_empty() {
            return i64::try_from(total).is_ok().then(|| Duration::from_nanos(total));
        }
    }
}

/// Parses a size such as `64m` or `1.5GiB`, like Docker's `units.RAMInBytes`. All units are powers of 1024.
pub(crate) fn parse_size(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(text.find(|character| !is_numeric(character)).unwrap_or(text.len()));
    let unit = unit.trim_start().to_ascii_lowercase();
    let prefix = unit.strip_suffix("ib").or(unit.strip_suffix('b')).unwrap_or(&unit);
    let exponent = ["", "k", "m", "g", "t", "p"].iter().position(|candidate| *candidate == prefix)?;
    scale(number, 1 << (10 * exponent))
}

fn is_numeric(character: char) -> bool {
    character.is_ascii_digit() || character == '.'
}

/// Multiplies a decimal number by a unit, rounding down.
fn scale(number: &str, unit: u128) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let fraction = fraction.get(..FRACTION_DIGITS_MAX).unwrap_or(fraction);
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    u64::try_from(digits.checked_mul(unit)? / 10_u128.pow(u32::try_from(fraction.len()).ok()?)).ok()
}

/// Formats zero, or a duration of at least a millisecond, like `Duration.String`.
pub(crate) fn format_duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let remainder = Duration::new(seconds % 60, duration.subsec_nanos());
    let remainder = if seconds > 0 || duration.is_zero() {
        format!("{}s", remainder.as_secs_f64())
    } else {
        format!("{remainder:?}")
    };
    match (seconds / 3600, seconds / 60 % 60) {
        (0, 0) => remainder,
        (0, minutes) => format!("{minutes}m{remainder}"),
        (hours, minutes) => format!("{hours}h{minutes}m{remainder}"),
    }
}

/// Formats a list like the verb `%q`: `["a" "b"]`.
pub(crate) fn quote_list(items: &[String]) -> String {
    let quote = |item: &String| {
        let escape = |character| match character {
            '"' | '\\' | '\n' | '\r' | '\t' => character.escape_default().to_string(),
            _ if character.is_ascii_control() => format!("\\x{:02x}", u32::from(character)),
            _ => character.to_string(),
        };
        format!("\"{}\"", item.chars().map(escape).collect::<String>())
    };
    format!("[{}]", items.iter().map(quote).collect::<Vec<_>>().join(" "))
}
