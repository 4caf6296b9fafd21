//! Writes a guest's values as Protocol Buffers.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use prost::encoding::{WireType, encode_key, encode_varint};
use serde_json::Value;
use wasmtime::component::Val;

use super::Data;
use crate::tracing::exporter::MAX_BATCH_BYTES;
use crate::tracing::otlp::field_header;

/// Maximum size of a value in JSON, in bytes. A longer one is not parsed, but cut and exported as a string.
const MAX_JSON_SIZE: usize = 64 << 10;

/// Maximum nesting of arrays and objects; deeper ones become strings. Decoders refuse messages that are nested 100 deep.
const MAX_DEPTH: usize = 16;

/// Prefix of a string that stands for bytes.
const BYTES_PREFIX: &str = "data:application/octet-stream;base64,";

// The fields of `AnyValue`.
const STRING: u32 = 1;
const BOOL: u32 = 2;
const INTEGER: u32 = 3;
const DOUBLE: u32 = 4;
const ARRAY: u32 = 5;
const MAP: u32 = 6;
const BYTES: u32 = 7;

/// Encoded fields. It stops growing soon after it has become too large for a batch, which then refuses it.
pub(super) struct Writer(Vec<u8>);

impl Writer {
    pub(super) fn encode(write: &dyn Fn(&mut Self)) -> Bytes {
        let mut writer = Self(Vec::new());
        write(&mut writer);
        // The queue counts the length, so there must be no spare capacity.
        writer.0.into_boxed_slice().into()
    }

    /// Returns the number of bytes that make it too large.
    fn room(&self) -> usize {
        (MAX_BATCH_BYTES + 1).saturating_sub(self.0.len())
    }

    /// Adds bytes that are already encoded.
    pub(super) fn append(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(&bytes[..bytes.len().min(self.room())]);
    }

    /// Adds a number without a key, for a packed list.
    pub(super) fn append_varint(&mut self, number: u64) {
        if self.room() > 0 {
            encode_varint(number, &mut self.0);
        }
    }

    /// Adds a message or a packed list.
    pub(super) fn message(&mut self, tag: u32, write: impl FnOnce(&mut Self)) {
        let start = self.0.len();
        if self.room() > 0 {
            write(self);
            self.insert_header(tag, start);
        }
    }

    fn insert_header(&mut self, tag: u32, start: usize) {
        let header = field_header(tag, self.0.len() - start);
        self.0.extend_from_slice(&header);
        self.0[start..].rotate_right(header.len());
    }

    /// Adds a message for each member of a list.
    pub(super) fn messages(&mut self, tag: u32, list: Data<'_>, write: &dyn Fn(&mut Self, Data<'_>)) {
        for item in list.items() {
            self.message(tag, |out| write(out, item));
        }
    }

    fn bytes(&mut self, tag: u32, bytes: &[u8]) {
        self.message(tag, |out| out.append(bytes));
    }

    /// Adds a string unless it is empty.
    pub(super) fn string(&mut self, tag: u32, text: &str) {
        if !text.is_empty() {
            self.bytes(tag, text.as_bytes());
        }
    }

    pub(super) fn varint(&mut self, tag: u32, number: u64) {
        encode_key(tag, WireType::Varint, &mut self.0);
        self.append_varint(number);
    }

    /// Adds a `sint32`.
    pub(super) fn zigzag(&mut self, tag: u32, number: Data<'_>) {
        let number = number.integer().unwrap_or_default();
        self.varint(tag, ((number << 1) ^ (number >> 63)).cast_unsigned());
    }

    pub(super) fn fixed32(&mut self, tag: u32, number: u32) {
        encode_key(tag, WireType::ThirtyTwoBit, &mut self.0);
        self.append(&number.to_le_bytes());
    }

    pub(super) fn fixed64(&mut self, tag: u32, number: u64) {
        encode_key(tag, WireType::SixtyFourBit, &mut self.0);
        self.append(&number.to_le_bytes());
    }

    pub(super) fn double(&mut self, tag: u32, number: Option<f64>) {
        if let Some(number) = number {
            self.fixed64(tag, number.to_bits());
        }
    }

    pub(super) fn time(&mut self, tag: u32, time: Data<'_>) {
        if let Some(time) = time.time() {
            self.fixed64(tag, time);
        }
    }

    pub(super) fn trace_id(&mut self, tag: u32, id: Data<'_>) {
        if let Some(id) = id.trace_id() {
            self.bytes(tag, &id.to_be_bytes());
        }
    }

    pub(super) fn span_id(&mut self, tag: u32, id: Data<'_>) {
        if let Some(id) = id.span_id() {
            self.bytes(tag, &id.to_be_bytes());
        }
    }

    pub(super) fn attributes(&mut self, tag: u32, attributes: Data<'_>) {
        for attribute in attributes.items() {
            self.attribute(tag, attribute);
        }
    }

    pub(super) fn attribute(&mut self, tag: u32, attribute: Data<'_>) {
        self.message(tag, |out| {
            out.string(1, attribute.field("key").text());
            out.value(2, attribute.field("value"));
        });
    }

    /// Adds an `AnyValue`. It is JSON in a string, or a variant in the drafts. Text that is not JSON stays a string.
    pub(super) fn value(&mut self, tag: u32, value: Data<'_>) {
        match value.0 {
            None => {}
            Some(Val::String(text)) => self.message(tag, |out| {
                match Some(text)
                    .filter(|text| text.len() <= MAX_JSON_SIZE)
                    .and_then(|text| serde_json::from_str(text).ok())
                {
                    Some(json) => out.json(&json, 0),
                    None => out.text(text),
                }
            }),
            Some(_) => self.message(tag, |out| out.typed(value.payload())),
        }
    }

    /// Adds the field of an `AnyValue` that fits a value's type.
    fn typed(&mut self, value: Data<'_>) {
        match (value.0, value.integer()) {
            (Some(Val::String(text)), _) => self.text(text),
            (Some(Val::Bool(flag)), _) => self.varint(BOOL, (*flag).into()),
            (Some(Val::List(_)), _) => self.message(ARRAY, |out| out.messages(1, value, &Self::typed)),
            (_, Some(number)) => self.varint(INTEGER, number.cast_unsigned()),
            (_, None) => self.double(DOUBLE, value.float()),
        }
    }

    fn text(&mut self, text: &str) {
        self.bytes(STRING, &text.as_bytes()[..text.floor_char_boundary(MAX_JSON_SIZE)]);
    }

    /// Adds the field of an `AnyValue` that fits a value in JSON.
    fn json(&mut self, value: &Value, depth: usize) {
        match value {
            Value::Null => {}
            Value::Bool(flag) => self.varint(BOOL, (*flag).into()),
            Value::Number(number) => match number.as_i64() {
                Some(number) => self.varint(INTEGER, number.cast_unsigned()),
                None => self.double(DOUBLE, number.as_f64()),
            },
            Value::String(text) => {
                match text.strip_prefix(BYTES_PREFIX).and_then(|encoded| STANDARD.decode(encoded).ok()) {
                    Some(bytes) => self.bytes(BYTES, &bytes),
                    None => self.text(text),
                }
            }
            _ if depth == MAX_DEPTH => self.text(&value.to_string()),
            Value::Array(items) => self.message(ARRAY, |out| {
                for item in items {
                    out.message(1, |out| out.json(item, depth + 1));
                }
            }),
            Value::Object(members) => self.message(MAP, |out| {
                for (key, member) in members {
                    out.message(1, |out| {
                        out.string(1, key);
                        out.message(2, |out| out.json(member, depth + 1));
                    });
                }
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode_value(text: String) -> Bytes {
        let value = Val::String(text);
        Writer::encode(&|out| out.value(1, Data::new(Some(&value))))
    }

    #[test]
    fn long_and_deep_values_become_strings() {
        let long = encode_value(format!("x{}", "é".repeat(MAX_JSON_SIZE)));
        assert_eq!(str::from_utf8(&long[8..]).unwrap().len(), MAX_JSON_SIZE - 1);

        let nested = |depth: usize| "[".repeat(depth) + &"]".repeat(depth);
        assert!(encode_value(nested(MAX_DEPTH + 2)).ends_with(b"\x0a\x04[[]]"));
        assert!(encode_value(nested(1000)).ends_with(nested(1000).as_bytes()));
    }

    #[test]
    fn a_record_stops_growing_when_it_is_too_large() {
        let text = "x".repeat(MAX_BATCH_BYTES / 3);
        let encoded = Writer::encode(&|out| (0..100).for_each(|_| out.message(1, |out| out.string(1, &text))));
        assert!((MAX_BATCH_BYTES + 1..MAX_BATCH_BYTES + 100).contains(&encoded.len()), "{}", encoded.len());
    }
}
