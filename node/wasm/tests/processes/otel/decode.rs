//! Decodes OTLP into JSON, and refuses fields that the protocol does not have.

use prost::encoding::{WireType, decode_key, decode_varint};
use serde_json::{Value, json};

/// The messages, with `number:name:type` for each field. A `*` marks a list. `Item` depends on the signal.
const SCHEMA: &str = "
    Request 1:resources:*Resources
    Resources 1:resource:Resource 2:scopes:*Scopes 3:schema:string
    Scopes 1:scope:Scope 2:items:*Item 3:schema:string
    Resource 1:attributes:Attribute
    Scope 1:name:string 2:version:string 3:attributes:Attribute
    Attribute 1:key:string 2:value:Any
    Any 1:string:string 2:bool:varint 3:int:varint 4:double:double 5:array:Array 6:map:Map 7:bytes:hex
    Array 1:values:*Any
    Map 1:values:Attribute
    Span 1:trace:hex 2:id:hex 3:state:string 4:parent:hex 5:name:string 6:kind:varint 7:start:fixed 8:end:fixed
    Span 9:attributes:Attribute 10:droppedAttributes:varint 11:events:*Event 12:droppedEvents:varint 13:links:*Link
    Span 14:droppedLinks:varint 15:status:Status
    Event 1:time:fixed 2:name:string 3:attributes:Attribute
    Link 1:trace:hex 2:id:hex 3:state:string 4:attributes:Attribute
    Status 2:message:string 3:code:varint
    Log 1:time:fixed 2:severity:varint 3:severityText:string 5:body:Any 6:attributes:Attribute 8:flags:fixed32
    Log 9:trace:hex 10:span:hex 11:observed:fixed 12:event:string
    Metric 1:name:string 2:description:string 3:unit:string 5:gauge:Gauge 7:sum:Sum 9:histogram:Histogram
    Metric 10:exponential:Exponential
    Gauge 1:points:*Number
    Sum 1:points:*Number 2:temporality:varint 3:monotonic:varint
    Histogram 1:points:*HistogramPoint 2:temporality:varint
    Exponential 1:points:*ExponentialPoint 2:temporality:varint
    Number 2:start:fixed 3:time:fixed 4:double:double 5:exemplars:*Exemplar 6:int:fixed 7:attributes:Attribute
    HistogramPoint 2:start:fixed 3:time:fixed 4:count:fixed 5:sum:double 6:counts:*fixed 7:bounds:*double
    HistogramPoint 8:exemplars:*Exemplar 9:attributes:Attribute 11:min:double 12:max:double
    ExponentialPoint 1:attributes:Attribute 2:start:fixed 3:time:fixed 4:count:fixed 5:sum:double 6:scale:zigzag 7:zeros:fixed
    ExponentialPoint 8:positive:Buckets 9:negative:Buckets 11:exemplars:*Exemplar 12:min:double 13:max:double 14:threshold:double
    Buckets 1:offset:zigzag 2:counts:*varint
    Exemplar 2:time:fixed 3:double:double 4:span:hex 5:trace:hex 6:int:fixed 7:attributes:Attribute";

/// Decodes a message whose items have the type `item`. Attributes become the members of an object.
pub(super) fn decode(message: &str, item: &str, mut bytes: &[u8]) -> Value {
    let mut object = json!({});
    while !bytes.is_empty() {
        let (tag, wire_type) = decode_key(&mut bytes).unwrap();
        let lines = SCHEMA.lines().filter_map(|line| line.trim().strip_prefix(message)?.strip_prefix(' '));
        let prefix = format!("{tag}:");
        let field =
            lines.flat_map(|line| line.split(' ')).find_map(|field| field.strip_prefix(&prefix)?.split_once(':'));
        let (name, declared) = field.unwrap_or_else(|| panic!("{message} has no field {tag}"));
        let ty = declared.trim_start_matches('*');

        let mut values = Vec::new();
        if wire_type == WireType::LengthDelimited {
            let length = usize::try_from(decode_varint(&mut bytes).unwrap()).unwrap();
            let mut content = bytes.split_off(..length).unwrap();
            match ty {
                "string" => values.push(str::from_utf8(content).unwrap().into()),
                "hex" => values.push(hex::encode(content).into()),
                "Item" => values.push(decode(item, item, content)),
                _ if ty.starts_with(char::is_uppercase) => values.push(decode(ty, item, content)),
                _ => values.extend(std::iter::from_fn(|| (!content.is_empty()).then(|| number(ty, &mut content).1))),
            }
        } else {
            let (expected, value) = number(ty, &mut bytes);
            assert_eq!(wire_type, expected, "{message}.{name}");
            values.push(value);
        }

        for value in values {
            match &mut object[name] {
                slot if ty == "Attribute" => {
                    let old = std::mem::replace(&mut slot[value["key"].as_str().unwrap()], value["value"].clone());
                    assert!(old.is_null(), "{value} is a duplicate");
                }
                Value::Array(list) => list.push(value),
                slot if declared == ty => *slot = value,
                slot => *slot = json!([value]),
            }
        }
    }
    object
}

fn number(ty: &str, bytes: &mut &[u8]) -> (WireType, Value) {
    let mut take = |length: usize| bytes.split_off(..length).unwrap();
    match ty {
        "fixed" => (WireType::SixtyFourBit, i64::from_le_bytes(take(8).try_into().unwrap()).into()),
        "double" => (WireType::SixtyFourBit, f64::from_le_bytes(take(8).try_into().unwrap()).into()),
        "fixed32" => (WireType::ThirtyTwoBit, u32::from_le_bytes(take(4).try_into().unwrap()).into()),
        "varint" => (WireType::Varint, decode_varint(bytes).unwrap().cast_signed().into()),
        "zigzag" => {
            let number = decode_varint(bytes).unwrap().cast_signed();
            (WireType::Varint, if number % 2 == 0 { number / 2 } else { -(number + 1) / 2 }.into())
        }
        _ => panic!("{ty} is no number"),
    }
}
