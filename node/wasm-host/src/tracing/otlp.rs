//! The messages of the OpenTelemetry protocol: export requests, and the host's spans with only the fields that are set.
//!
//! The requests of all signals have the same structure and field numbers: a list of resources, each with a list of
//! instrumentation scopes, each with a list of items.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};

pub(super) const SPAN_KIND_SERVER: i32 = 2;
pub(super) const SPAN_KIND_CLIENT: i32 = 3;
pub(super) const STATUS_CODE_ERROR: i32 = 2;

/// Maximum length of an attribute's value in bytes. Clients and guests choose most of them.
pub(super) const MAX_VALUE_LENGTH: usize = 512;

/// Field of a message such as `ResourceSpans` or `ScopeSpans` that has the resource or scope.
pub(super) const ORIGIN: u32 = 1;

/// Field of such a message that has the scopes or items.
pub(super) const MEMBERS: u32 = 2;

/// Field of such a message that has the URL of the schema.
pub(super) const SCHEMA_URL: u32 = 3;

/// A span, a log record or the metrics of a scope, in encoded form.
pub(super) struct Record {
    /// [`ORIGIN`] and [`SCHEMA_URL`] of the resource; empty for the container itself.
    pub(super) resource: Bytes,
    /// [`ORIGIN`] and [`SCHEMA_URL`] of the scope.
    pub(super) scope: Bytes,
    /// [`MEMBERS`] of the scope.
    pub(super) items: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct Resource {
    #[prost(message, repeated, tag = "1")]
    attributes: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, Message)]
struct InstrumentationScope {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    version: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Span {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) trace_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) span_id: Vec<u8>,
    #[prost(string, tag = "3")]
    pub(super) trace_state: String,
    #[prost(bytes = "vec", tag = "4")]
    pub(super) parent_span_id: Vec<u8>,
    #[prost(string, tag = "5")]
    pub(super) name: String,
    #[prost(int32, tag = "6")]
    pub(super) kind: i32,
    #[prost(fixed64, tag = "7")]
    pub(super) start_time_unix_nano: u64,
    #[prost(fixed64, tag = "8")]
    pub(super) end_time_unix_nano: u64,
    #[prost(message, repeated, tag = "9")]
    pub(super) attributes: Vec<KeyValue>,
    #[prost(message, optional, tag = "15")]
    pub(super) status: Option<Status>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Status {
    #[prost(int32, tag = "3")]
    pub(super) code: i32,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    value: Option<AnyValue>,
}

/// A `oneof`, which has the same encoding as optional fields of which one is set.
#[derive(Clone, PartialEq, Message)]
struct AnyValue {
    #[prost(string, optional, tag = "1")]
    string_value: Option<String>,
    #[prost(int64, optional, tag = "3")]
    int_value: Option<i64>,
}

impl Record {
    pub(super) fn of_host_span(span: &Span) -> Self {
        let scope = InstrumentationScope { name: "bireme".to_owned(), version: env!("CARGO_PKG_VERSION").to_owned() };
        let (scope, items) = (field(ORIGIN, &scope.encode_to_vec()), field(MEMBERS, &span.encode_to_vec()));
        Self { resource: Bytes::new(), scope: scope.into(), items: items.into() }
    }

    /// Returns its size in bytes.
    pub(super) fn size(&self) -> usize {
        self.resource.len() + self.scope.len() + self.items.len()
    }
}

/// Encodes the `Resource` with these attributes.
pub(super) fn encode_resource(attributes: &BTreeMap<String, String>) -> Vec<u8> {
    Resource { attributes: attributes.iter().map(|(key, value)| KeyValue::string(key, value)).collect() }
        .encode_to_vec()
}

/// Encodes an export request. `container` is the container's encoded `Resource`.
pub(super) fn encode_request(container: &[u8], mut records: Vec<Record>) -> Vec<u8> {
    records.sort_by(|a, b| (&a.resource, &a.scope).cmp(&(&b.resource, &b.scope)));

    let mut request = Vec::new();
    for of_resource in records.chunk_by(|a, b| a.resource == b.resource) {
        let resource = &of_resource[0].resource;
        let mut message = if resource.is_empty() { field(ORIGIN, container) } else { resource.to_vec() };
        for of_scope in of_resource.chunk_by(|a, b| a.scope == b.scope) {
            let mut scope = of_scope[0].scope.to_vec();
            for record in of_scope {
                scope.extend_from_slice(&record.items);
            }
            message.append(&mut field(MEMBERS, &scope));
        }
        request.append(&mut field(1, &message));
    }
    request
}

/// Encodes what precedes the content of a field that is a string or a message.
pub(super) fn field_header(tag: u32, length: usize) -> Vec<u8> {
    let mut header = Vec::new();
    encode_key(tag, WireType::LengthDelimited, &mut header);
    encode_varint(length as u64, &mut header);
    header
}

fn field(tag: u32, content: &[u8]) -> Vec<u8> {
    [&field_header(tag, content.len()), content].concat()
}

impl KeyValue {
    pub(super) fn string(key: &str, value: &str) -> Self {
        let value = value[..value.floor_char_boundary(MAX_VALUE_LENGTH)].to_owned();
        Self { key: key.to_owned(), value: Some(AnyValue { string_value: Some(value), int_value: None }) }
    }

    pub(super) fn integer(key: &str, value: u16) -> Self {
        Self { key: key.to_owned(), value: Some(AnyValue { string_value: None, int_value: Some(value.into()) }) }
    }
}
