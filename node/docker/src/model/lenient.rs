//! Decodes JSON as leniently as Go does, which clients rely on: keys match in any case, `null` stands for any empty
//! value, and a string stands for a list of one.

use std::convert::Infallible;
use std::fmt;

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Expected, IntoDeserializer, Visitor};
use serde::{Deserializer, forward_to_deserialize_any};
use serde_json::Value;
use std_ext::CollectBTree;

use crate::error::{Error, Result};

/// Parses the body of a request. An empty one counts as `null`.
///
/// # Errors
/// It is not JSON.
pub fn parse(body: &[u8]) -> Result<Value> {
    if body.trim_ascii().is_empty() {
        return Ok(Value::Null);
    }
    serde_json::from_slice(body).map_err(|error| Error::Invalid(format!("invalid JSON: {error}")))
}

/// Decodes a value. Unknown keys are ignored.
///
/// # Errors
/// A value has the wrong type; the message names it.
pub fn decode<T: DeserializeOwned>(value: Value) -> Result<T> {
    decode_record(value).map_err(|error| Error::Invalid(format!("invalid JSON: {error}")))
}

/// Decodes a stored record. Records contain the types of requests, which a second deserializer would compile again.
///
/// # Errors
/// A value has the wrong type, or is missing; the message names it.
pub fn decode_record<T: DeserializeOwned>(
    value: Value,
) -> std::result::Result<T, serde_path_to_error::Error<serde_json::Error>> {
    serde_path_to_error::deserialize(Lenient(value))
}

/// Returns the error for a value of the wrong type. The deserializer of `Value` would report the same, but compile the
/// visitor and all below it a second time.
fn wrong_type(value: Value, expected: &dyn Expected) -> serde_json::Error {
    struct Refusal<'a>(&'a dyn Expected);

    impl Visitor<'_> for Refusal<'_> {
        type Value = Infallible;

        fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
            Expected::fmt(self.0, formatter)
        }
    }

    let Err(error) = value.deserialize_any(Refusal(expected));
    error
}

struct Lenient(Value);

type Decoded<T> = std::result::Result<T, serde_json::Error>;

impl IntoDeserializer<'_, serde_json::Error> for Lenient {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Lenient {
    type Error = serde_json::Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Decoded<V::Value> {
        self.0.deserialize_any(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Decoded<V::Value> {
        if self.0.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Decoded<V::Value> {
        if self.0.is_null() { visitor.visit_str("") } else { self.0.deserialize_string(visitor) }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Decoded<V::Value> {
        let items = match self.0 {
            Value::Null => Vec::new(),
            Value::Array(items) => items,
            word @ Value::String(_) => vec![word],
            other => return Err(wrong_type(other, &visitor)),
        };
        SeqDeserializer::new(items.into_iter().map(Self)).deserialize_any(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Decoded<V::Value> {
        let entries = match self.0 {
            Value::Null => serde_json::Map::new(),
            Value::Object(entries) => entries,
            other => return Err(wrong_type(other, &visitor)),
        };
        MapDeserializer::new(entries.into_iter().map(|(key, value)| (key, Self(value)))).deserialize_any(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Decoded<V::Value> {
        let Value::Object(entries) = self.0 else { return self.deserialize_map(visitor) };
        let known = entries.into_iter().filter(|(_, value)| !value.is_null()).filter_map(|(key, value)| {
            Some(((*fields.iter().find(|field| field.eq_ignore_ascii_case(&key))?).to_owned(), value))
        });
        Self(Value::Object(known.collect_btree())).deserialize_map(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Decoded<V::Value> {
        self.0.deserialize_enum(name, variants, visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str bytes byte_buf unit unit_struct newtype_struct tuple
        tuple_struct identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::model::Config;

    #[test]
    fn case_nulls_and_single_words_are_accepted() {
        let body =
            json!({"image": "a", "CMD": "ls", "Env": null, "Labels": {"k": null}, "Volumes": {"/v": null}, "x": 1});
        let config: Config = decode(body).unwrap();

        assert_eq!((config.image.as_str(), config.cmd), ("a", Some(vec!["ls".to_owned()])));
        assert_eq!(config.labels["k"], "");
        assert!(config.volumes.contains_key("/v"));
    }

    #[test]
    fn a_wrong_type_is_reported_with_its_path() {
        let error = decode::<Config>(json!({"Healthcheck": {"Retries": "3"}})).unwrap_err().to_string();
        assert!(error.starts_with("invalid JSON: Healthcheck.Retries: invalid type"), "{error}");

        let error = decode::<Config>(json!({"Env": 1})).unwrap_err().to_string();
        assert_eq!(error, "invalid JSON: Env: invalid type: integer `1`, expected a sequence");
        let error = decode::<Config>(json!({"Labels": []})).unwrap_err().to_string();
        assert_eq!(error, "invalid JSON: Labels: invalid type: sequence, expected a map");
    }
}
