//! Types of scalars, which YAML recognises by their text.

use std::borrow::Cow;

use base64::Engine;
use granit_parser::Tag;
use serde_json::{Number, Value};

use super::SyntaxErrorCause;

/// Prefix of the tags of YAML itself, which are written as `!!`.
const CORE: &str = "tag:yaml.org,2002:";

/// Form of the scalars in a document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scalars {
    /// Values of their types.
    Typed,
    /// Texts that begin with [`PLAIN`] or [`QUOTED`], because the type that a setting wants is not known yet.
    Marked,
}

/// Mark of a scalar without quotes.
pub(super) const PLAIN: char = '~';
/// Mark of a text that is nothing else.
pub(super) const QUOTED: char = '=';

/// A scalar with its type.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Scalar<'t> {
    Null,
    Bool(bool),
    Integer(Number),
    Float(f64),
    Text(Cow<'t, str>),
}

impl<'t> Scalar<'t> {
    /// Finds the type of a scalar. Quoted text is text, unless it has a tag.
    pub(super) fn resolve(text: Cow<'t, str>, is_plain: bool, tag: Option<&Tag>) -> Result<Self, SyntaxErrorCause> {
        let Some(tag) = tag else {
            return Ok(if is_plain { Self::of_plain(text) } else { Self::Text(text) });
        };
        let Some(name) = core_name(tag) else { return Ok(Self::Text(text)) };
        let plain = || Self::of_plain(text.clone());
        let (found, name) = match name.as_str() {
            "bool" => (Some(plain()).filter(|scalar| matches!(scalar, Self::Bool(_))), "bool"),
            "null" => (Some(plain()).filter(|scalar| *scalar == Self::Null), "null"),
            "int" => (Some(plain()).filter(|scalar| matches!(scalar, Self::Integer(_))), "int"),
            "float" => (Some(plain()).filter(|scalar| matches!(scalar, Self::Integer(_) | Self::Float(_))), "float"),
            "binary" => {
                let data: String = text.split(['\n', '\r']).collect();
                let data = base64::engine::general_purpose::STANDARD.decode(data).ok();
                (data.map(|data| Self::Text(String::from_utf8_lossy(&data).into_owned().into())), "binary")
            }
            _ => return Ok(Self::Text(text)),
        };
        found.ok_or_else(|| SyntaxErrorCause::Tag(text.into_owned(), name))
    }

    /// Finds the type of a scalar without quotes. Times and numbers of base 60 are text.
    pub(super) fn of_plain(text: Cow<'t, str>) -> Self {
        match &*text {
            "" | "~" | "null" | "Null" | "NULL" => return Self::Null,
            "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => {
                return Self::Bool(true);
            }
            "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => {
                return Self::Bool(false);
            }
            ".nan" | ".NaN" | ".NAN" => return Self::Float(f64::NAN),
            ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" => return Self::Float(f64::INFINITY),
            "-.inf" | "-.Inf" | "-.INF" => return Self::Float(f64::NEG_INFINITY),
            _ => {}
        }
        let digits = match text.as_bytes() {
            [b'0'..=b'9' | b'+' | b'-', ..] => text.replace('_', ""),
            [b'.', ..] => text.clone().into_owned(),
            _ => return Self::Text(text),
        };
        match parse_integer(&digits) {
            Some(number) => Self::Integer(number),
            None => parse_float(&digits).map_or(Self::Text(text), Self::Float),
        }
    }

    /// The scalar as a value of JSON.
    pub(super) fn into_value(self) -> Result<Value, SyntaxErrorCause> {
        Ok(match self {
            Self::Null => Value::Null,
            Self::Bool(value) => value.into(),
            Self::Integer(number) => number.into(),
            Self::Text(text) => text.into(),
            Self::Float(float) => {
                // Go writes whole numbers without a fraction, so they become integers.
                let whole = (float.fract() == 0.0).then(|| format!("{float:.0}"));
                let integer = whole.and_then(|digits| parse_integer(&digits));
                let number = integer.or_else(|| Number::from_f64(float));
                number.ok_or_else(|| SyntaxErrorCause::NotFinite(float.to_string()))?.into()
            }
        })
    }

    /// The scalar as a key of JSON, which is text.
    pub(super) fn into_key(self) -> Result<String, SyntaxErrorCause> {
        Ok(match self {
            Self::Null => return Err(SyntaxErrorCause::Key("null")),
            Self::Bool(value) => value.to_string(),
            Self::Integer(number) => number.to_string(),
            Self::Text(text) => text.into_owned(),
            Self::Float(float) if float.is_finite() => float.to_string(),
            Self::Float(float) => return Err(SyntaxErrorCause::NotFinite(float.to_string())),
        })
    }
}

/// Returns the name of a tag of YAML itself, such as `int`.
pub(super) fn core_name(tag: &Tag) -> Option<String> {
    format!("{}{}", tag.handle(), tag.suffix()).strip_prefix(CORE).map(str::to_owned)
}

/// Parses an integer of Go's syntax: `0x`, `0o` and `0b` begin numbers of other bases, and so does `0` alone.
fn parse_integer(text: &str) -> Option<Number> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (digits, base) = match unsigned.as_bytes() {
        [b'0', b'x' | b'X', ..] => (unsigned.get(2..)?, 16),
        [b'0', b'o' | b'O', ..] => (unsigned.get(2..)?, 8),
        [b'0', b'b' | b'B', ..] => (unsigned.get(2..)?, 2),
        [b'0', _, ..] => (unsigned.get(1..)?, 8),
        _ => (unsigned, 10),
    };
    // The standard library would accept another sign.
    if !digits.starts_with(|first: char| first.is_ascii_alphanumeric()) {
        return None;
    }
    let size = u64::from_str_radix(digits, base).ok()?;
    if text.starts_with('-') {
        return 0_i64.checked_sub_unsigned(size).map(Number::from);
    }
    (size <= i64::MAX.unsigned_abs() || text == unsigned).then(|| Number::from(size))
}

/// Parses a decimal number with an optional fraction and exponent. Larger numbers than an `f64` holds are none.
fn parse_float(text: &str) -> Option<f64> {
    // The standard library also knows words such as `nan`.
    let is_number = text.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte));
    text.parse().ok().filter(|float: &f64| is_number && float.is_finite())
}
