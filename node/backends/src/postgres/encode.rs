//! The text form of parameters.

use std::error::Error;
use std::fmt::{self, Display, Formatter, Write};

use bytes::BytesMut;
use jiff::civil::{Date, Time};
use tokio_postgres::types::{Format, IsNull, Kind, ToSql, Type, to_sql_checked};

use super::{Bound, Value};

impl ToSql for Value {
    fn to_sql(&self, ty: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        match self {
            Self::Null => return Ok(IsNull::Yes),
            Self::Bytes(bytes) | Self::Raw(bytes) => out.extend_from_slice(bytes),
            _ => write!(out, "{}", Literal(self, ty))?,
        }
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    fn encode_format(&self, _: &Type) -> Format {
        if matches!(self, Self::Bytes(_) | Self::Raw(_)) { Format::Binary } else { Format::Text }
    }

    to_sql_checked!();
}

/// A value as the input of a type.
struct Literal<'a>(&'a Value, &'a Type);

impl Display for Literal<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self(value, ty) = *self;
        match value {
            Value::Null => f.write_str("NULL"),
            Value::Bool(value) => write!(f, "{value}"),
            Value::Int(value) => write!(f, "{value}"),
            Value::Float(value) => write!(f, "{value}"),
            Value::Text(value) => f.write_str(value),
            Value::Bytes(bytes) | Value::Raw(bytes) => {
                f.write_str("\\x")?;
                bytes.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
            }
            Value::Date(date) => write_date(f, *date, None),
            Value::Time(time) => write!(f, "{time}"),
            Value::DateTime(value) => write_date(f, value.date(), Some(value.time())),
            Value::Infinity => f.write_str("infinity"),
            Value::NegativeInfinity => f.write_str("-infinity"),
            // With a sign on each field, the meaning does not depend on the session's `IntervalStyle`.
            Value::Interval { months, days, micros } => {
                write!(f, "{months:+} mons {days:+} days {micros:+} microseconds")
            }
            Value::Lsn(value) => write!(f, "{:X}/{:X}", value >> 32, value & 0xffff_ffff),
            Value::Bits(length, bytes) => {
                let bits = bytes.iter().flat_map(|byte| (0..8).rev().map(move |shift| (byte >> shift) & 1));
                bits.take(*length as usize).try_for_each(|bit| write!(f, "{bit}"))
            }
            Value::Coordinates(numbers) => write_list(f, numbers.chunks(2), ',', |f, numbers| match numbers {
                [x, y] => write!(f, "({x},{y})"),
                _ => numbers.iter().try_for_each(|radius| write!(f, "{radius}")),
            }),
            Value::Hstore(entries) => write_list(f, entries.iter(), ',', |f, (key, value)| {
                write_quoted(f, key)?;
                f.write_str("=>")?;
                match value {
                    Some(value) => write_quoted(f, value),
                    None => f.write_str("NULL"),
                }
            }),
            Value::Range(lower, upper) => write_range(f, lower.as_deref(), upper.as_deref(), ty),
            Value::Array(elements) => write_array(f, elements, ty),
        }
    }
}

fn write_date(f: &mut Formatter<'_>, date: Date, time: Option<Time>) -> fmt::Result {
    // PostgreSQL has no year 0: before the year 1 comes 1 BC.
    let (year, era) = if date.year() > 0 { (date.year(), "") } else { (1 - date.year(), " BC") };
    write!(f, "{year:04}-{:02}-{:02}", date.month(), date.day())?;
    if let Some(time) = time {
        write!(f, " {time}+00")?;
    }
    f.write_str(era)
}

fn write_range(f: &mut Formatter<'_>, lower: Option<&Bound>, upper: Option<&Bound>, ty: &Type) -> fmt::Result {
    let includes = |bound: Option<&Bound>| bound.is_some_and(|bound| bound.inclusive);
    f.write_char(if includes(lower) { '[' } else { '(' })?;
    write_list(f, [lower, upper].into_iter(), ',', |f, bound| {
        bound.map_or(Ok(()), |bound| write_quoted(f, &Literal(&bound.value, ty).to_string()))
    })?;
    f.write_char(if includes(upper) { ']' } else { ')' })
}

fn write_array(f: &mut Formatter<'_>, elements: &[Value], ty: &Type) -> fmt::Result {
    if *ty == Type::INT2_VECTOR {
        return write_list(f, elements.iter(), ' ', |f, element| Literal(element, &Type::INT2).fmt(f));
    }

    let element_type = if let Kind::Array(element_type) = ty.kind() { element_type } else { ty };
    let separator = if *element_type == Type::BOX { ';' } else { ',' };
    f.write_char('{')?;
    write_list(f, elements.iter(), separator, |f, element| match element {
        Value::Null => f.write_str("NULL"),
        _ => write_quoted(f, &Literal(element, element_type).to_string()),
    })?;
    f.write_char('}')
}

fn write_list<T>(
    f: &mut Formatter<'_>,
    items: impl Iterator<Item = T>,
    separator: char,
    write: impl Fn(&mut Formatter<'_>, T) -> fmt::Result,
) -> fmt::Result {
    for (index, item) in items.enumerate() {
        if index > 0 {
            f.write_char(separator)?;
        }
        write(f, item)?;
    }
    Ok(())
}

fn write_quoted(f: &mut Formatter<'_>, text: &str) -> fmt::Result {
    write!(f, "\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}
