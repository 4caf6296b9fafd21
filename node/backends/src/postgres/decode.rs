//! The binary format of results.

use std::fmt::Write;

use bytes::Buf;
use jiff::SignedDuration;
use jiff::civil::{DateTime, Time, datetime};
use postgres_protocol::types::{self as binary, Range, RangeBound};
use tokio_postgres::Row;
use tokio_postgres::fallible_iterator::FallibleIterator;
use tokio_postgres::types::{FromSql, Kind, Type};

use super::{Bound, Error, Value};
use crate::sql::MAX_RESULT;

/// The time from which PostgreSQL counts.
const EPOCH: DateTime = datetime(2000, 1, 1, 0, 0, 0, 0);

/// Bytes that a row or a value takes beside its content.
const OVERHEAD: usize = 48;

/// Decodes the rows of one result, and limits their size. A few bytes of a `numeric` can stand for 100,000 digits, so
/// the size is that of the decoded values.
pub(super) struct Decoder {
    decodes: fn(&str) -> bool,
    size: usize,
}

/// The bytes of a value of any type.
struct Binary<'a>(&'a [u8]);

impl<'a> FromSql<'a> for Binary<'a> {
    fn from_sql(_: &Type, bytes: &'a [u8]) -> Result<Self, Box<dyn std::error::Error + Sync + Send>> {
        Ok(Self(bytes))
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}

impl Decoder {
    pub(super) fn new(decodes: fn(&str) -> bool) -> Self {
        Self { decodes, size: 0 }
    }

    pub(super) fn size(&self) -> usize {
        self.size
    }

    pub(super) fn row(&mut self, row: &Row) -> Result<Vec<Value>, Error> {
        let mut values = Vec::with_capacity(row.len());
        for (index, column) in row.columns().iter().enumerate() {
            let bytes = row.try_get::<_, Option<Binary<'_>>>(index);
            let bytes = bytes.map_err(|error| crate::Error::failed("read the result", error))?.map(|binary| binary.0);
            let decodes = bytes.is_none() || (self.decodes)(column.type_().name());
            let value = if decodes { self.value(column.type_(), bytes) } else { None };
            values.push(match value {
                Some(value) => value,
                None => {
                    let bytes = bytes.unwrap_or_default();
                    self.count(bytes.len()).ok_or(Error::ResultTooLarge)?;
                    Value::Raw(bytes.to_vec())
                }
            });
        }
        self.count(0).ok_or(Error::ResultTooLarge)?;
        Ok(values)
    }

    /// Adds a value's size, and returns `None` if the result exceeds the limit.
    fn count(&mut self, size: usize) -> Option<()> {
        self.size += OVERHEAD + size;
        (self.size <= MAX_RESULT).then_some(())
    }

    /// Returns `None` if the value has no representation, or the result exceeds the limit.
    fn value(&mut self, ty: &Type, bytes: Option<&[u8]>) -> Option<Value> {
        let Some(bytes) = bytes else { return self.count(0).map(|()| Value::Null) };
        let (value, size) = match ty.kind() {
            Kind::Domain(base) => return self.value(base, Some(bytes)),
            Kind::Array(element) => (self.array(element, bytes)?, 0),
            Kind::Range(element) => match binary::range_from_sql(bytes).ok()? {
                Range::Empty => (Value::Range(None, None), 0),
                Range::Nonempty(lower, upper) => {
                    (Value::Range(self.bound(element, &lower)?, self.bound(element, &upper)?), 0)
                }
            },
            _ if ty.name() == "hstore" => (self.hstore(bytes)?, 0),
            _ => match scalar(ty, bytes)? {
                Value::Text(text) => {
                    let size = text.len();
                    (Value::Text(text), size)
                }
                value => (value, bytes.len()),
            },
        };
        self.count(size).map(|()| value)
    }

    fn array(&mut self, element: &Type, bytes: &[u8]) -> Option<Value> {
        let array = binary::array_from_sql(bytes).ok()?;
        if array.dimensions().count().ok()? > 1 {
            return None;
        }

        let (mut elements, mut values) = (array.values(), Vec::new());
        while let Some(bytes) = elements.next().ok()? {
            values.push(self.value(element, bytes)?);
        }
        Some(Value::Array(values))
    }

    fn bound(&mut self, element: &Type, bound: &RangeBound<Option<&[u8]>>) -> Option<Option<Box<Bound>>> {
        let (bytes, inclusive) = match bound {
            RangeBound::Inclusive(bytes) => (*bytes, true),
            RangeBound::Exclusive(bytes) => (*bytes, false),
            RangeBound::Unbounded => return Some(None),
        };
        Some(Some(Box::new(Bound { value: self.value(element, bytes)?, inclusive })))
    }

    fn hstore(&mut self, bytes: &[u8]) -> Option<Value> {
        let (mut entries, mut values) = (binary::hstore_from_sql(bytes).ok()?, Vec::new());
        while let Some((key, value)) = entries.next().ok()? {
            self.count(key.len() + value.map_or(0, str::len))?;
            values.push((key.to_owned(), value.map(str::to_owned)));
        }
        Some(Value::Hstore(values))
    }
}

fn scalar(ty: &Type, mut bytes: &[u8]) -> Option<Value> {
    let text = |bytes: &[u8]| Some(Value::Text(str::from_utf8(bytes).ok()?.to_owned()));
    Some(match ty.name() {
        _ if matches!(ty.kind(), Kind::Enum(_)) => text(bytes)?,
        "text" | "varchar" | "bpchar" | "name" | "citext" | "json" | "xml" | "unknown" => text(bytes)?,
        "jsonb" => text(bytes.strip_prefix(&[1])?)?,
        "void" => Value::Null,
        "bool" => Value::Bool(binary::bool_from_sql(bytes).ok()?),
        "int2" => Value::Int(binary::int2_from_sql(bytes).ok()?.into()),
        "int4" => Value::Int(binary::int4_from_sql(bytes).ok()?.into()),
        "int8" => Value::Int(binary::int8_from_sql(bytes).ok()?),
        "oid" => Value::Int(binary::oid_from_sql(bytes).ok()?.into()),
        "float4" => Value::Float(binary::float4_from_sql(bytes).ok()?.into()),
        "float8" => Value::Float(binary::float8_from_sql(bytes).ok()?),
        "numeric" => Value::Text(numeric(bytes)?),
        "bytea" | "char" | "macaddr" | "macaddr8" => Value::Bytes(bytes.to_vec()),
        "uuid" => {
            let hex = format!("{:032x}", u128::from_be_bytes(binary::uuid_from_sql(bytes).ok()?));
            Value::Text([&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-"))
        }
        "inet" | "cidr" => {
            let inet = binary::inet_from_sql(bytes).ok()?;
            let is_host = *ty == Type::INET && inet.netmask() == if inet.addr().is_ipv4() { 32 } else { 128 };
            Value::Text(if is_host { inet.addr().to_string() } else { format!("{}/{}", inet.addr(), inet.netmask()) })
        }
        "date" => match binary::date_from_sql(bytes).ok()? {
            i32::MAX => Value::Infinity,
            i32::MIN => Value::NegativeInfinity,
            days => Value::Date(EPOCH.checked_add(SignedDuration::from_hours(i64::from(days) * 24)).ok()?.date()),
        },
        "timestamp" | "timestamptz" => match binary::timestamp_from_sql(bytes).ok()? {
            i64::MAX => Value::Infinity,
            i64::MIN => Value::NegativeInfinity,
            micros => Value::DateTime(EPOCH.checked_add(SignedDuration::from_micros(micros)).ok()?),
        },
        "time" => {
            let since_midnight = SignedDuration::from_micros(binary::time_from_sql(bytes).ok()?);
            Value::Time(Time::midnight().checked_add(since_midnight).ok()?)
        }
        "interval" => {
            let (micros, days) = (bytes.try_get_i64().ok()?, bytes.try_get_i32().ok()?);
            Value::Interval { micros, days, months: bytes.try_get_i32().ok()? }
        }
        "pg_lsn" => Value::Lsn(binary::lsn_from_sql(bytes).ok()?),
        "bit" | "varbit" => Value::Bits(bytes.try_get_u32().ok()?, bytes.to_vec()),
        "point" | "box" | "lseg" | "circle" => coordinates(bytes),
        // These start with the number of points, and a path before that with whether it is closed.
        "polygon" => coordinates(bytes.get(4..)?),
        "path" => coordinates(bytes.get(5..)?),
        _ => return None,
    })
}

fn coordinates(mut bytes: &[u8]) -> Value {
    Value::Coordinates(std::iter::from_fn(|| bytes.try_get_f64().ok()).collect())
}

/// Returns the text of a `numeric`. Its digits have the base 10,000, and `weight` is the exponent of the first.
fn numeric(mut bytes: &[u8]) -> Option<String> {
    let (count, weight) = (bytes.try_get_u16().ok()?, i32::from(bytes.try_get_i16().ok()?));
    let (sign, scale) = (bytes.try_get_u16().ok()?, bytes.try_get_u16().ok()?);
    let digits = (0..count).map(|_| bytes.try_get_u16().ok()).collect::<Option<Vec<_>>>()?;
    let digit = |exponent: i32| {
        usize::try_from(weight - exponent).ok().and_then(|index| digits.get(index)).copied().unwrap_or_default()
    };

    let mut text = match sign {
        0x0000 => String::new(),
        0x4000 => "-".to_owned(),
        0xc000 => return Some("NaN".to_owned()),
        0xd000 => return Some("Infinity".to_owned()),
        0xf000 => return Some("-Infinity".to_owned()),
        _ => return None,
    };
    write!(text, "{}", digit(weight.max(0))).ok()?;
    (0..weight).rev().try_for_each(|exponent| write!(text, "{:04}", digit(exponent))).ok()?;
    if scale > 0 {
        text.push('.');
        let length = text.len() + usize::from(scale);
        (1..=i32::from(scale.div_ceil(4))).try_for_each(|place| write!(text, "{:04}", digit(-place))).ok()?;
        text.truncate(length);
    }
    Some(text)
}
