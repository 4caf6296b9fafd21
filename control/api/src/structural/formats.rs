//! Formats of strings that Kubernetes checks. Dashes in their names have no meaning.

use std::net::IpAddr;
use std::sync::LazyLock;

use regex::Regex;

use crate::name;
use crate::structural::pattern::is_match;

mod mail;
mod time;
mod uri;

/// Checks a text.
type Check = fn(&str) -> bool;

/// All formats, without dashes.
const FORMATS: [(&str, Check); 26] = [
    ("bsonobjectid", |text| text.len() == 24 && text.bytes().all(|byte| byte.is_ascii_hexdigit())),
    ("uri", uri::is_request_uri),
    ("email", mail::is_address),
    ("hostname", is_hostname),
    ("ipv4", |text| text.contains('.') && is_ip(text)),
    ("ipv6", |text| text.contains(':') && text.parse::<IpAddr>().is_ok()),
    ("cidr", is_cidr),
    ("mac", is_mac),
    ("uuid", |text| is_uuid(text, None, false)),
    ("uuid3", |text| is_uuid(text, Some(b'3'), false)),
    ("uuid4", |text| is_uuid(text, Some(b'4'), true)),
    ("uuid5", |text| is_uuid(text, Some(b'5'), true)),
    ("isbn", |text| is_isbn10(text) || is_isbn13(text)),
    ("isbn10", is_isbn10),
    ("isbn13", is_isbn13),
    ("creditcard", is_credit_card),
    ("ssn", |text| text.len() == 11 && is_match(r"^\d{3}[- ]?\d{2}[- ]?\d{4}$", text)),
    ("hexcolor", |text| is_match("^#?([0-9a-fA-F]{3}|[0-9a-fA-F]{6})$", text)),
    ("rgbcolor", is_rgb_color),
    ("byte", is_base64),
    ("password", |_| true),
    ("date", time::is_date),
    ("duration", time::is_duration),
    ("datetime", time::is_date_time),
    ("k8sshortname", |text| name::label(text).is_empty()),
    ("k8slongname", |text| name::subdomain(text).is_empty()),
];

/// Whether the format of a string is checked.
#[must_use]
pub fn is_known(format: &str) -> bool {
    find(format).is_some()
}

/// Whether the text has the format. Unknown formats allow every text.
pub(super) fn is_valid(format: &str, text: &str) -> bool {
    find(format).is_none_or(|check| check(text))
}

fn find(format: &str) -> Option<Check> {
    let letters = || format.bytes().filter(|byte| *byte != b'-');
    FORMATS.iter().find(|(name, _)| letters().eq(name.bytes())).map(|(_, check)| *check)
}

fn is_hostname(text: &str) -> bool {
    const LABEL_START: &str = r"[a-zA-Z0-9\p{S}\p{L}]";
    static HOSTNAME: LazyLock<Option<Regex>> = LazyLock::new(|| {
        // Lengths are checked below. Counted repetitions of these Unicode classes would compile to 8 MB.
        let inner = r"[a-zA-Z0-9\-\p{S}\p{L}]*";
        let label = format!(r"{LABEL_START}-?{LABEL_START}*");
        let domain = format!(r"({LABEL_START}({inner}{LABEL_START})?\.)+[a-zA-Z\p{{L}}]{{2,}}");
        Regex::new(&format!("^({label}|{domain})$")).ok()
    });
    let has_syntax = HOSTNAME.as_ref().is_some_and(|pattern| pattern.is_match(text));
    has_syntax && text.len() <= 255 && text.split('.').all(|label| label.len() <= name::LABEL_MAX)
}

/// Whether the text is an address. Leading zeros of IPv4 are ignored.
fn is_ip(text: &str) -> bool {
    if text.contains(':') {
        return text.parse::<IpAddr>().is_ok();
    }
    let parts: Vec<&str> = text.split('.').collect();
    let is_byte = |part: &&str| {
        !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit()) && part.parse::<u32>().is_ok_and(|n| n < 256)
    };
    parts.len() == 4 && parts.iter().all(is_byte)
}

fn is_cidr(text: &str) -> bool {
    let Some((address, length)) = text.split_once('/') else { return false };
    let max = if address.contains(':') { 128 } else { 32 };
    let is_number = !length.is_empty() && length.bytes().all(|byte| byte.is_ascii_digit());
    is_ip(address) && is_number && length.parse::<u32>().is_ok_and(|length| length <= max)
}

/// Whether the text is a hardware address of 6, 8 or 20 bytes, in pairs of digits or in groups of four.
fn is_mac(text: &str) -> bool {
    let is_grouped = |separator: char, digits: usize, counts: &[usize]| {
        let groups: Vec<&str> = text.split(separator).collect();
        let is_group = |group: &&str| group.len() == digits && group.bytes().all(|byte| byte.is_ascii_hexdigit());
        counts.contains(&groups.len()) && groups.iter().all(is_group)
    };
    is_grouped(':', 2, &[6, 8, 20]) || is_grouped('-', 2, &[6, 8, 20]) || is_grouped('.', 4, &[3, 4, 10])
}

/// Whether the text is a UUID, perhaps of one version and of the usual variant. Dashes are optional.
fn is_uuid(text: &str, version: Option<u8>, has_variant: bool) -> bool {
    let mut digits = Vec::with_capacity(32);
    for byte in text.bytes() {
        match byte {
            b'-' if matches!(digits.len(), 8 | 12 | 16 | 20) && digits.last() != Some(&b'-') => {}
            byte if byte.is_ascii_hexdigit() => digits.push(byte.to_ascii_lowercase()),
            _ => return false,
        }
    }
    digits.len() == 32
        && !text.contains("--")
        && version.is_none_or(|version| digits[12] == version)
        && (!has_variant || matches!(digits[16], b'8' | b'9' | b'a' | b'b'))
}

/// The characters of a book number, without spaces and dashes.
fn book_digits(text: &str) -> Vec<u8> {
    text.bytes().filter(|byte| !matches!(byte, b' ' | b'\t' | b'\n' | b'\r' | 0x0c | b'-')).collect()
}

fn is_isbn10(text: &str) -> bool {
    let digits = book_digits(text);
    let value = |(index, byte): (usize, &u8)| match byte {
        b'X' if index == 9 => Some(10),
        byte => char::from(*byte).to_digit(10),
    };
    let values: Option<Vec<u32>> = digits.iter().enumerate().map(value).collect();
    let sum = |values: Vec<u32>| (1..).zip(values).map(|(weight, value): (u32, u32)| weight * value).sum::<u32>();
    digits.len() == 10 && values.is_some_and(|values| sum(values) % 11 == 0)
}

fn is_isbn13(text: &str) -> bool {
    let digits = book_digits(text);
    let values: Option<Vec<u32>> = digits.iter().map(|byte| char::from(*byte).to_digit(10)).collect();
    let sum =
        |values: Vec<u32>| values.iter().zip([1, 3].iter().cycle()).map(|(value, weight)| value * weight).sum::<u32>();
    digits.len() == 13 && values.is_some_and(|values| sum(values) % 10 == 0)
}

fn is_credit_card(text: &str) -> bool {
    let digits: Vec<u32> = text.chars().filter_map(|sign| sign.to_digit(10)).collect();
    let prefix = |length: usize| digits.iter().take(length).fold(0, |number, digit| number * 10 + digit);
    let is_issued = match digits.len() {
        13 => prefix(1) == 4,
        14 => matches!(prefix(3), 300..=305 | 360..=369 | 380..=389),
        15 => matches!(prefix(2), 34 | 37) || matches!(prefix(4), 2131 | 1800),
        16 => matches!(prefix(2), 35 | 40..=49 | 51..=55 | 65) || prefix(4) == 6011,
        _ => false,
    };
    let doubled = |digit: u32| if digit >= 5 { digit * 2 - 9 } else { digit * 2 };
    let digits = digits.iter().rev().enumerate();
    let sum: u32 = digits.map(|(index, digit)| if index % 2 == 1 { doubled(*digit) } else { *digit }).sum();
    is_issued && sum.is_multiple_of(10)
}

fn is_rgb_color(text: &str) -> bool {
    let Some(inside) = text.strip_prefix("rgb(").and_then(|rest| rest.strip_suffix(')')) else { return false };
    let parts: Vec<&str> = inside.split(',').map(|part| part.trim_matches([' ', '\t', '\n', '\r', '\x0c'])).collect();
    let is_canonical = |part: &&str| part.parse::<u8>().is_ok_and(|number| number.to_string() == **part);
    parts.len() == 3 && parts.iter().all(is_canonical)
}

/// Whether the text is padded base64 of at least one byte.
fn is_base64(text: &str) -> bool {
    let digits = text.trim_end_matches('=');
    let padding = text.len() - digits.len();
    let is_digit = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/');
    !digits.is_empty() && padding <= 2 && text.len().is_multiple_of(4) && digits.bytes().all(is_digit)
}
