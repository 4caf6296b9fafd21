//! Values of parameters and results, independent of a guest's interface.

use jiff::civil::{Date, DateTime, Time};

/// A value in PostgreSQL. Several types share a variant; the column says which one it is.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// `NULL`.
    Null,
    /// `bool`.
    Bool(bool),
    /// An integer of any size.
    Int(i64),
    /// A floating-point number of any size.
    Float(f64),
    /// A string, or the text form of a value such as a `numeric`, `uuid`, `json`, `inet` or enum.
    Text(String),
    /// `bytea`, `"char"`, or a MAC address.
    Bytes(Vec<u8>),
    /// `date`.
    Date(Date),
    /// `time`.
    Time(Time),
    /// `timestamp`, or `timestamptz` in UTC.
    DateTime(DateTime),
    /// The date or timestamp `infinity`.
    Infinity,
    /// The date or timestamp `-infinity`.
    NegativeInfinity,
    /// `interval`.
    Interval {
        /// Months.
        months: i32,
        /// Days.
        days: i32,
        /// Microseconds.
        micros: i64,
    },
    /// `pg_lsn`.
    Lsn(u64),
    /// A bit string: the number of bits, and the bits from the most significant one.
    Bits(u32, Vec<u8>),
    /// The coordinates of a geometric value, as `x, y, x, y, …`. A circle's radius follows its center.
    Coordinates(Vec<f64>),
    /// `hstore`.
    Hstore(Vec<(String, Option<String>)>),
    /// The lower and the upper bound of a range. An empty range in a result has none.
    Range(Option<Box<Bound>>, Option<Box<Bound>>),
    /// An array of one dimension.
    Array(Vec<Value>),
    /// A value that was not decoded, in PostgreSQL's binary format.
    Raw(Vec<u8>),
}

/// A bound of a range.
#[derive(Clone, Debug, PartialEq)]
pub struct Bound {
    /// The value.
    pub value: Value,
    /// Whether the range includes it.
    pub inclusive: bool,
}

impl Value {
    /// Creates an array.
    pub fn array<T>(elements: Vec<T>, convert: impl Fn(T) -> Self) -> Self {
        Self::Array(elements.into_iter().map(convert).collect())
    }

    /// Returns a Boolean.
    #[must_use]
    pub fn into_bool(self) -> Option<bool> {
        if let Self::Bool(value) = self { Some(value) } else { None }
    }

    /// Returns an integer that fits the type.
    #[must_use]
    pub fn into_int<T: TryFrom<i64>>(self) -> Option<T> {
        if let Self::Int(value) = self { value.try_into().ok() } else { None }
    }

    /// Returns a floating-point number.
    #[must_use]
    pub fn into_f64(self) -> Option<f64> {
        if let Self::Float(value) = self { Some(value) } else { None }
    }

    /// Returns the value of a `float4`.
    #[must_use]
    #[allow(clippy::cast_possible_truncation, reason = "the value was widened from an f32")]
    pub fn into_f32(self) -> Option<f32> {
        self.into_f64().map(|value| value as f32)
    }

    /// Returns a text.
    #[must_use]
    pub fn into_text(self) -> Option<String> {
        if let Self::Text(value) = self { Some(value) } else { None }
    }

    /// Returns bytes, or the bytes of a text.
    #[must_use]
    pub fn into_bytes(self) -> Option<Vec<u8>> {
        if let Self::Bytes(value) = self { Some(value) } else { self.into_text().map(String::into_bytes) }
    }

    /// Returns the elements of an array if all can be converted.
    pub fn into_list<T>(self, convert: impl Fn(Self) -> Option<T>) -> Option<Vec<T>> {
        if let Self::Array(elements) = self { elements.into_iter().map(convert).collect() } else { None }
    }
}
