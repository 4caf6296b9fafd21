//! Values of expressions. Data of bound variables is borrowed, never copied.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use super::failure::Failure;
use super::functions::time::Time;
use super::work::VALUE;
use list::List;
use map::Map;
use object::Object;
use opaque::Opaque;

mod compare;
mod equal;
mod from_json;
pub(super) mod list;
pub(super) mod map;
pub(super) mod object;
pub(super) mod opaque;
mod to_json;

pub(super) use compare::compare;
pub(super) use equal::equal;
pub(super) use from_json::from_json;
pub(super) use to_json::to_json;

/// A value. `'v` is the lifetime of the program and of the data that its variables are bound to.
#[derive(Clone, Debug)]
pub(super) enum Value<'v> {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    Text(Text<'v>),
    Bytes(Arc<[u8]>),
    /// Nanoseconds.
    Duration(i64),
    Timestamp(Time),
    /// The name of a type.
    Type(Arc<str>),
    Optional(Option<Arc<Self>>),
    List(List<'v>),
    Map(Map<'v>),
    /// An object that the expression has constructed.
    Object(Arc<Object<'v>>),
    /// A value of a library of Kubernetes, such as a quantity.
    Opaque(Arc<Opaque>),
}

/// A string, borrowed where possible.
#[derive(Clone, Debug)]
pub(super) enum Text<'v> {
    Borrowed(&'v str),
    Shared(Arc<str>),
}

impl Deref for Text<'_> {
    type Target = str;

    fn deref(&self) -> &str {
        match self {
            Self::Borrowed(text) => text,
            Self::Shared(text) => text,
        }
    }
}

impl From<String> for Value<'_> {
    fn from(text: String) -> Self {
        Self::Text(Text::Shared(text.into()))
    }
}

impl<'v> From<&'v str> for Value<'v> {
    fn from(text: &'v str) -> Self {
        Self::Text(Text::Borrowed(text))
    }
}

impl From<bool> for Value<'_> {
    fn from(value: bool) -> Self {
        Self::Bool(value)
    }
}

impl From<i64> for Value<'_> {
    fn from(number: i64) -> Self {
        Self::Int(number)
    }
}

impl From<Opaque> for Value<'_> {
    fn from(value: Opaque) -> Self {
        Self::Opaque(Arc::new(value))
    }
}

impl<'v> From<Vec<Self>> for Value<'v> {
    fn from(items: Vec<Self>) -> Self {
        Self::List(List::new(items))
    }
}

impl<'v> Value<'v> {
    pub(super) fn some(value: Self) -> Self {
        Self::Optional(Some(Arc::new(value)))
    }

    pub(super) const NONE: Self = Self::Optional(None);

    /// The same value without a reference count, where that is possible.
    pub(super) fn reborrow<'a: 'b, 'b>(&'a self) -> Value<'b>
    where
        'v: 'b,
    {
        match self {
            Self::Text(text) => Value::Text(Text::Borrowed(text)),
            other => other.clone(),
        }
    }

    /// The name of its type.
    pub(super) fn type_name(&self) -> &str {
        match self {
            Self::Null => "null_type",
            Self::Bool(_) => "bool",
            Self::Int(_) => "int",
            Self::Uint(_) => "uint",
            Self::Double(_) => "double",
            Self::Text(_) => "string",
            Self::Bytes(_) => "bytes",
            Self::Duration(_) => "google.protobuf.Duration",
            Self::Timestamp(_) => "google.protobuf.Timestamp",
            Self::Type(_) => "type",
            Self::Optional(_) => "optional_type",
            Self::List(_) => "list",
            Self::Map(_) => "map",
            Self::Object(object) => &object.type_name,
            Self::Opaque(value) => value.type_name(),
        }
    }

    pub(super) fn as_text(&self) -> Result<&str, Failure> {
        if let Self::Text(text) = self { Ok(text) } else { Err(Failure::Overload) }
    }

    pub(super) fn as_int(&self) -> Result<i64, Failure> {
        if let Self::Int(number) = self { Ok(*number) } else { Err(Failure::Overload) }
    }

    pub(super) fn as_bool(&self) -> Result<bool, Failure> {
        if let Self::Bool(value) = self { Ok(*value) } else { Err(Failure::Overload) }
    }

    pub(super) fn as_list(&self) -> Result<&List<'v>, Failure> {
        if let Self::List(list) = self { Ok(list) } else { Err(Failure::Overload) }
    }

    pub(super) fn as_opaque(&self) -> Result<&Opaque, Failure> {
        if let Self::Opaque(value) = self { Ok(value) } else { Err(Failure::Overload) }
    }

    /// The name of its type in the implementation of Go, which some messages have.
    pub(super) fn go_type(&self) -> &'static str {
        match self {
            Self::Null => "types.Null",
            Self::Bool(_) => "types.Bool",
            Self::Int(_) => "types.Int",
            Self::Uint(_) => "types.Uint",
            Self::Double(_) => "types.Double",
            Self::Text(_) => "types.String",
            Self::Bytes(_) => "types.Bytes",
            Self::Duration(_) => "types.Duration",
            Self::Timestamp(_) => "types.Timestamp",
            Self::Type(_) => "*types.Type",
            Self::Optional(_) => "*types.Optional",
            Self::List(_) => "*types.baseList",
            Self::Map(_) => "*types.baseMap",
            Self::Object(_) => "*dynamic.ObjectVal",
            Self::Opaque(_) => "cel.Value",
        }
    }

    /// Its size as in costs: characters, bytes, items or entries; 1 for everything else.
    pub(super) fn size(&self) -> u64 {
        let size = match self {
            Self::Text(text) => text.chars().count(),
            Self::Bytes(bytes) => bytes.len(),
            Self::List(list) => list.len(),
            Self::Map(map) => map.len(),
            Self::Opaque(value) => value.size(),
            _ => 1,
        };
        u64::try_from(size).unwrap_or(u64::MAX)
    }

    /// Bytes that were copied for it, without those that its items refer to.
    pub(super) fn own_bytes(&self) -> usize {
        match self {
            Self::Text(Text::Shared(text)) => text.len(),
            Self::Bytes(bytes) => bytes.len(),
            Self::List(List::Built { items, .. }) => items.len().saturating_mul(VALUE),
            _ => 0,
        }
    }

    /// A part of this string, borrowed if the string is.
    pub(super) fn part(&self, part: &str) -> Self {
        if let Self::Text(Text::Borrowed(text)) = self {
            let start = part.as_ptr().addr().wrapping_sub(text.as_ptr().addr());
            if let Some(part) = text.get(start..start.wrapping_add(part.len())) {
                return Self::Text(Text::Borrowed(part));
            }
        }
        part.to_owned().into()
    }

    /// Whether `optional.ofNonZeroValue` counts it as empty.
    pub(super) fn is_zero(&self) -> bool {
        match self {
            Self::Null => true,
            Self::Bool(value) => !value,
            Self::Int(number) => *number == 0,
            Self::Uint(number) => *number == 0,
            Self::Double(number) => *number == 0.0,
            Self::Text(text) => text.is_empty(),
            Self::Bytes(bytes) => bytes.is_empty(),
            Self::Duration(nanos) => *nanos == 0,
            Self::Timestamp(time) => time.is_zero(),
            Self::List(list) => list.is_plain() && list.len() == 0,
            Self::Map(map) => map.is_plain() && map.len() == 0,
            Self::Object(object) => object.fields.is_empty(),
            Self::Type(_) | Self::Optional(_) | Self::Opaque(_) => false,
        }
    }

    /// Whether values are nested in it more deeply than the limit. A value whose parts are shared can double its size with each
    /// level, so the search gives up, and one that is too large to search counts as too deep.
    pub(super) fn is_deeper_than(&self, limit: usize) -> bool {
        /// Maximum number of parts that are visited.
        const VISITS_MAX: usize = 4 << 20;

        self.exceeds(limit, &mut { VISITS_MAX })
    }

    fn exceeds(&self, levels: usize, visits: &mut usize) -> bool {
        let (Some(levels), Some(left)) = (levels.checked_sub(1), visits.checked_sub(1)) else { return true };
        *visits = left;
        match self {
            Self::Optional(Some(value)) => value.exceeds(levels, visits),
            Self::List(List::Built { items, .. }) => items.iter().any(|item| item.exceeds(levels, visits)),
            Self::Map(Map::Built(entries)) => entries.values().any(|value| value.exceeds(levels, visits)),
            Self::Object(object) => object.fields.iter().any(|(_, value)| value.exceeds(levels, visits)),
            _ => false,
        }
    }
}

/// In messages about errors.
impl fmt::Display for Value<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => f.write_str(text),
            Self::Bool(value) => write!(f, "{value}"),
            Self::Int(number) => write!(f, "{number}"),
            Self::Uint(number) => write!(f, "{number}"),
            Self::Double(number) => write!(f, "{number}"),
            other => f.write_str(other.type_name()),
        }
    }
}
