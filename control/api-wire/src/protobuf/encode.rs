//! Encodes objects as Go does: with every field that is not a pointer, even if it is empty.
//!
//! Values were checked against the schema when they were stored. One of another type is written as the zero value.

use api::schema::{Scalar, Shape, Type};
use api::time;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::envelope::MAGIC;
use super::schema_union::{Alternative, SchemaUnion};

/// Encodes an object of that type with its envelope.
#[must_use]
pub fn body(ty: Type, object: &Value) -> Vec<u8> {
    let text = |name: &str| object[name].as_str().unwrap_or_default();
    with_envelope(text("apiVersion"), text("kind"), |writer| writer.fields(ty, object, &[]))
}

/// Encodes an envelope around the message that `content` writes.
pub(super) fn with_envelope(api_version: &str, kind: &str, content: impl FnOnce(&mut Writer)) -> Vec<u8> {
    let mut writer = Writer(MAGIC.to_vec());
    writer.message(1, |writer| {
        writer.bytes(1, api_version.as_bytes());
        writer.bytes(2, kind.as_bytes());
    });
    writer.message(2, content);
    writer.bytes(3, b"");
    writer.bytes(4, b"");
    writer.0
}

/// The encoded fields of a message.
#[derive(Debug, Default)]
pub(super) struct Writer(pub(super) Vec<u8>);

impl Writer {
    fn number(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.0.push((value & 0x7f | 0x80).to_le_bytes()[0]);
            value >>= 7;
        }
        self.0.push(value.to_le_bytes()[0]);
    }

    /// Writes a field of type integer.
    pub(super) fn varint(&mut self, number: u32, value: i64) {
        self.number(u64::from(number) << 3);
        self.number(value.cast_unsigned());
    }

    /// Writes a field of type bytes or string.
    pub(super) fn bytes(&mut self, number: u32, content: &[u8]) {
        self.message(number, |writer| writer.0.extend_from_slice(content));
    }

    /// Writes a field whose message `content` writes.
    pub(super) fn message(&mut self, number: u32, content: impl FnOnce(&mut Self)) {
        self.number(u64::from(number) << 3 | 2);
        let start = self.0.len();
        content(self);

        // The length is known only now, and belongs before the content.
        let end = self.0.len();
        self.number((end - start) as u64);
        let length_bytes = self.0.len() - end;
        self.0[start..].rotate_right(length_bytes);
    }

    /// Writes the fields of an object that belong to the message embedded at the path `inline`.
    pub(super) fn fields(&mut self, ty: Type, object: &Value, inline: &[u32]) {
        let mut embedded = Vec::new();
        for field in ty.fields() {
            let Some(field_number) = &field.number else { continue };
            let value = &object[field.name];
            match field_number.path.strip_prefix(inline) {
                Some([_]) if field_number.pointer && value.is_null() => {}
                Some([number]) => self.field(*number, &field.shape, value),
                Some([next, ..]) if !embedded.contains(next) => embedded.push(*next),
                _ => {}
            }
        }
        for number in embedded {
            self.message(number, |writer| writer.fields(ty, object, &[inline, &[number]].concat()));
        }
    }

    /// Writes a field, which is repeated for a list or map.
    pub(super) fn field(&mut self, number: u32, shape: &Shape, value: &Value) {
        match shape {
            Shape::List(item) => {
                value.as_array().into_iter().flatten().for_each(|value| self.element(number, item, value));
            }
            Shape::Map(item) => {
                for (key, value) in value.as_object().into_iter().flatten() {
                    self.message(number, |writer| {
                        writer.bytes(1, key.as_bytes());
                        writer.element(2, item, value);
                    });
                }
            }
            single => self.element(number, single, value),
        }
    }

    fn element(&mut self, number: u32, shape: &Shape, value: &Value) {
        match (shape, SchemaUnion::of(shape), shape.scalar()) {
            (_, Some(union), _) => self.message(number, |writer| writer.schema_or_other(union, value)),
            (_, None, Some(scalar)) => self.scalar(number, scalar, value),
            (Shape::Type(ty), None, None) => self.message(number, |writer| writer.fields(*ty, value, &[])),
            // A nested list is a message with the field `items`.
            (_, None, None) => self.message(number, |writer| writer.field(1, shape, value)),
        }
    }

    fn scalar(&mut self, number: u32, scalar: Scalar, value: &Value) {
        let text = value.as_str().unwrap_or_default();
        match scalar {
            Scalar::String => self.bytes(number, text.as_bytes()),
            Scalar::Bytes => self.bytes(number, &STANDARD.decode(text).unwrap_or_default()),
            Scalar::Boolean => self.varint(number, value.as_bool().unwrap_or_default().into()),
            Scalar::Int32 | Scalar::Int64 => self.varint(number, value.as_i64().unwrap_or_default()),
            Scalar::Double => {
                self.number(u64::from(number) << 3 | 1);
                self.0.extend(value.as_f64().unwrap_or_default().to_le_bytes());
            }
            Scalar::Quantity => {
                let amount =
                    value.as_str().map_or_else(|| value.as_f64().unwrap_or_default().to_string(), str::to_owned);
                self.message(number, |writer| writer.bytes(1, amount.as_bytes()));
            }
            Scalar::IntOrString => self.message(number, |writer| {
                writer.varint(1, value.is_string().into());
                writer.varint(2, value.as_i64().unwrap_or_default());
                writer.bytes(3, text.as_bytes());
            }),
            Scalar::Time | Scalar::MicroTime => self.message(number, |writer| {
                if let Some(timestamp) = time::parse(text) {
                    writer.varint(1, timestamp.as_second());
                    writer.varint(2, timestamp.subsec_nanosecond().into());
                }
            }),
            Scalar::Object | Scalar::Any if value.is_null() => self.bytes(number, b""),
            Scalar::Object | Scalar::Any => {
                self.message(number, |writer| writer.bytes(1, value.to_string().as_bytes()));
            }
        }
    }

    fn schema_or_other(&mut self, union: SchemaUnion, value: &Value) {
        match value {
            Value::Bool(is_allowed) => self.varint(union.alternative_number(), (*is_allowed).into()),
            Value::Array(items) => {
                for item in items {
                    let shape =
                        if item.is_string() { Shape::Scalar(Scalar::String) } else { Shape::Type(union.schema) };
                    self.element(union.alternative_number(), &shape, item);
                }
            }
            schema => {
                // Go allows additional properties whose schema is known.
                if union.alternative == Alternative::Boolean {
                    self.varint(union.alternative_number(), 1);
                }
                self.element(union.schema_number(), &Shape::Type(union.schema), schema);
            }
        }
    }
}

/// Encodes an envelope with these fields.
#[must_use]
pub fn envelope(parts: &[Vec<u8>]) -> Vec<u8> {
    [MAGIC, &parts.concat()].concat()
}

/// Encodes a field of type bytes.
#[must_use]
pub fn bytes(number: u32, content: &[u8]) -> Vec<u8> {
    let mut writer = Writer::default();
    writer.bytes(number, content);
    writer.0
}

/// Encodes a field of type integer.
#[must_use]
pub fn varint(number: u32, value: i64) -> Vec<u8> {
    let mut writer = Writer::default();
    writer.varint(number, value);
    writer.0
}
