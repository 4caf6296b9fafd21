//! Text formats of Go's libraries that are visible in Dockerfiles and in the history of images.

use std::time::Duration;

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
    api::duration::parse(text).ok()?.try_into().ok()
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
