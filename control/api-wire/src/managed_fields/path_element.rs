//! Path elements: a field, an item of a list by its keys, an item of a set by its value, or an item by its index.

use std::borrow::Cow;
use std::fmt;

use serde_json::{Map, Value};

use super::ordered_value::{OrderedValue, json_text};

/// Room that the keys of most items fit into, in bytes.
const KEYS_BYTES_USUAL: usize = 64;

/// One element of a path. They are ordered by variant, then by content, as in Kubernetes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PathElement {
    /// A field of a struct or the entry of a map: `f:data`. The schema lends the names that it declares.
    Field(Cow<'static, str>),
    /// The item of a list that has these keys, sorted by name: `k:{"name":"c"}`.
    Key(ItemKeys),
    /// The item of a set that has this value: `v:"x"`.
    Value(SetItem),
    /// The item at this index: `i:0`. No longer written by anybody.
    Index(i64),
}

/// Names and values of an item's key fields, sorted by name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ItemKeys(Box<[(Box<str>, OrderedValue)]>);

/// The value of an item of a set.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SetItem(OrderedValue);

/// Text that is not a path element.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPathElement {
    /// The text is shorter than a prefix.
    #[error("key must be 2 characters long: {0}")]
    Short(String),
    /// The second character is no colon.
    #[error("missing colon: {0}")]
    NoColon(String),
    /// The text after the prefix is malformed.
    #[error("{0}: {1}")]
    Malformed(String, String),
}

impl PathElement {
    /// The element of a field.
    #[must_use]
    pub fn field(name: &str) -> Self {
        Self::Field(name.to_owned().into())
    }

    /// The element of a set's item with this value.
    pub(super) fn value(value: &Value) -> Self {
        Self::Value(SetItem(OrderedValue(value.clone())))
    }

    /// The element of a list's item with these keys.
    pub(super) fn keys(keys: impl IntoIterator<Item = (String, Value)>) -> Self {
        let mut keys: Box<[_]> = keys.into_iter().map(|(name, value)| (name.into(), OrderedValue(value))).collect();
        keys.sort_by(|a: &(Box<str>, _), b| a.0.cmp(&b.0));
        Self::Key(ItemKeys(keys))
    }

    /// Parses the format of `fieldsV1`. Returns `None` for an unknown type of element, which is skipped with everything
    /// below it.
    ///
    /// # Errors
    /// See [`InvalidPathElement`].
    pub fn parse(text: &str) -> Result<Option<Self>, InvalidPathElement> {
        let bytes = text.as_bytes();
        let (Some(element_type), Some(colon)) = (bytes.first(), bytes.get(1)) else {
            return Err(InvalidPathElement::Short(text.to_owned()));
        };
        if *colon != b':' {
            return Err(InvalidPathElement::NoColon(text.to_owned()));
        }
        let rest = text.get(2..).unwrap_or_default();
        let malformed = |error: &dyn fmt::Display| InvalidPathElement::Malformed(text.to_owned(), error.to_string());
        Ok(Some(match element_type {
            b'f' => Self::field(rest),
            b'v' => Self::Value(SetItem(OrderedValue(serde_json::from_str(rest).map_err(|error| malformed(&error))?))),
            b'k' => Self::keys(serde_json::from_str::<Map<String, Value>>(rest).map_err(|error| malformed(&error))?),
            b'i' => Self::Index(rest.parse().map_err(|error| malformed(&error))?),
            _ => return Ok(None),
        }))
    }

    /// Formats the element as in `fieldsV1`.
    #[must_use]
    pub fn text(&self) -> String {
        match self {
            Self::Field(name) => ["f:", name].concat(),
            Self::Key(ItemKeys(keys)) => {
                let mut text = String::with_capacity(KEYS_BYTES_USUAL);
                text.push_str("k:{");
                for (index, (name, value)) in keys.iter().enumerate() {
                    let comma = if index > 0 { "," } else { "" };
                    text.extend([comma, &json_text(&**name), ":", &OrderedValue::go_json(&value.0)]);
                }
                text.push('}');
                text
            }
            Self::Value(SetItem(value)) => format!("v:{}", OrderedValue::go_json(&value.0)),
            Self::Index(at) => format!("i:{at}"),
        }
    }
}

/// Formats the element as in error messages: `.data`, `[name="c"]`, `[="x"]`, `[0]`.
impl fmt::Display for PathElement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Field(name) => write!(f, ".{name}"),
            Self::Key(ItemKeys(keys)) => {
                f.write_str("[")?;
                for (index, (name, value)) in keys.iter().enumerate() {
                    write!(f, "{}{name}={value}", if index > 0 { "," } else { "" })?;
                }
                f.write_str("]")
            }
            Self::Value(SetItem(value)) => write!(f, "[={value}]"),
            Self::Index(at) => write!(f, "[{at}]"),
        }
    }
}
