//! Parses JSON without fields that the reader does not need. Skipping text is several times faster than building values.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

/// Fields to leave out of an object, or of each item of a list.
#[derive(Clone, Copy, Debug)]
pub struct Omitted {
    /// Names of fields that are left out.
    pub fields: &'static [&'static str],
    /// Fields with objects or lists of objects, and what is left out of these.
    pub below: &'static [(&'static str, Omitted)],
}

impl Omitted {
    /// Leaves out these fields, and nothing of others.
    #[must_use]
    pub const fn fields(fields: &'static [&'static str]) -> Self {
        Self { fields, below: &[] }
    }

    pub(crate) fn parse(self, text: &[u8]) -> Result<Value, serde_json::Error> {
        self.deserialize(&mut serde_json::Deserializer::from_slice(text))
    }
}

impl<'de> DeserializeSeed<'de> for Omitted {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Omitted {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object, a list of objects or null")
    }

    fn visit_unit<E: Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        std::iter::from_fn(|| items.next_element_seed(self).transpose()).collect()
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Value, A::Error> {
        let mut object = Map::new();
        while let Some(name) = fields.next_key::<String>()? {
            if self.fields.contains(&name.as_str()) {
                fields.next_value::<IgnoredAny>()?;
                continue;
            }
            let value = match self.below.iter().find(|(parent, _)| *parent == name) {
                Some((_, omitted)) => fields.next_value_seed(*omitted)?,
                None => fields.next_value()?,
            };
            object.insert(name, value);
        }
        Ok(Value::Object(object))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_name_is_left_out_only_at_its_place() {
        const OMITTED: Omitted = Omitted {
            fields: &["metadata"],
            below: &[("containers", Omitted::fields(&["env"])), ("volumes", Omitted::fields(&["projected"]))],
        };
        let object = json!({
            "metadata": {"name": "a"}, "nodeSelector": {"env": "test", "metadata": "x"}, "volumes": null,
            "containers": [{"name": "a", "env": [{"name": "A"}]}, {"name": "b", "resources": {"env": 1}}],
        });
        let expected = json!({
            "nodeSelector": {"env": "test", "metadata": "x"}, "volumes": null,
            "containers": [{"name": "a"}, {"name": "b", "resources": {"env": 1}}],
        });
        assert_eq!(OMITTED.parse(object.to_string().as_bytes()).unwrap(), expected);
    }
}
