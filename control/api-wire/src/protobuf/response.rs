//! Converts JSON responses to protobuf: objects, lists, errors, discovery documents and watch events.

use api::json::items;
use api::schema::{Scalar, Schema, Shape, Type};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::encode::{Writer, with_envelope};

/// Package of the types that all groups share.
const META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1";

/// A response that cannot be converted.
#[derive(Debug, thiserror::Error)]
pub enum EncodeError {
    /// The response is not the JSON of an object.
    #[error("cannot read the response to convert it to protobuf")]
    Json(#[from] serde_json::Error),
    /// The kind has no message.
    #[error("the kind {0:?} has no protobuf encoding")]
    NoMessage(String),
    /// A watch event does not fit in a frame.
    #[error("a watch event of {0} bytes is too long for a frame")]
    TooLong(usize),
}

/// The top level of a response. Items are parsed one at a time, so that a long list is never in memory as values.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Response<'a> {
    #[serde(default)]
    api_version: String,
    kind: String,
    #[serde(default)]
    metadata: Value,
    #[serde(borrow, default)]
    items: Option<Vec<&'a RawValue>>,
}

#[derive(Deserialize)]
struct WatchEvent<'a> {
    #[serde(rename = "type")]
    event_type: String,
    #[serde(borrow)]
    object: &'a RawValue,
}

/// Whether objects of a type can be encoded. Resource metrics have no field numbers in the schema table.
#[must_use]
pub fn has_message(ty: Type) -> bool {
    ty.fields().iter().any(|field| field.number.is_some())
}

/// Converts a response to a body with an envelope.
///
/// # Errors
/// If the text is not an object of a built-in kind.
pub fn encode_response(json: &[u8]) -> Result<Vec<u8>, EncodeError> {
    let response: Response<'_> = serde_json::from_slice(json)?;
    let Response { api_version, kind, metadata, .. } = &response;
    let no_message = || EncodeError::NoMessage(kind.clone());
    let meta_type = |name: &str| Schema::find_type(&format!("{META}.{name}")).map(Shape::Type).ok_or_else(no_message);
    let list_items = response.items.iter().flatten().map(|item| serde_json::from_str::<Value>(item.get()));

    let mut writer = Writer::default();
    match kind.as_str() {
        "PartialObjectMetadata" => writer.field(1, &meta_type("ObjectMeta")?, metadata),
        "PartialObjectMetadataList" => {
            let (metadata_number, items_number) = if api_version.ends_with("/v1beta1") { (2, 1) } else { (1, 2) };
            writer.field(metadata_number, &meta_type("ListMeta")?, metadata);
            let object_meta = meta_type("ObjectMeta")?;
            for item in list_items {
                let item = item?;
                writer.message(items_number, |writer| writer.field(1, &object_meta, &item["metadata"]));
            }
        }
        "APIResourceList" => write_resource_list(&mut writer, &serde_json::from_slice(json)?),
        _ => {
            // `APIVersions` is the only response without a version.
            let version = if api_version.is_empty() { "v1" } else { api_version.as_str() };
            let (group, version) = version.split_once('/').unwrap_or(("", version));
            let ty = Schema::find_kind(group, version, kind).filter(|ty| has_message(*ty)).ok_or_else(no_message)?;
            match ty.field("items").and_then(|field| Some((&field.shape, *field.number.as_ref()?.path.first()?))) {
                Some((Shape::List(shape), number)) => {
                    writer.fields(ty, &serde_json::json!({"metadata": metadata}), &[]);
                    for item in list_items {
                        writer.field(number, shape, &item?);
                    }
                }
                _ => writer.fields(ty, &serde_json::from_slice(json)?, &[]),
            }
        }
    }
    Ok(with_envelope(api_version, kind, |envelope| envelope.0.append(&mut writer.0)))
}

/// Writes an `APIResourceList`. The schema table has no numbers for its resources, whose `verbs` are a message.
fn write_resource_list(writer: &mut Writer, list: &Value) {
    let text = Shape::Scalar(Scalar::String);
    let texts = Shape::List(Box::new(text.clone()));
    writer.field(1, &text, &list["groupVersion"]);
    for resource in items(list, "/resources") {
        writer.message(2, |writer| {
            writer.field(1, &text, &resource["name"]);
            writer.field(2, &Shape::Scalar(Scalar::Boolean), &resource["namespaced"]);
            writer.field(3, &text, &resource["kind"]);
            writer.message(4, |writer| writer.field(1, &texts, &resource["verbs"]));
            writer.field(5, &texts, &resource["shortNames"]);
            writer.field(6, &text, &resource["singularName"]);
            writer.field(7, &texts, &resource["categories"]);
            writer.field(8, &text, &resource["group"]);
            writer.field(9, &text, &resource["version"]);
            writer.field(10, &text, &resource["storageVersionHash"]);
        });
    }
}

/// Converts watch events, one on each line, to frames: a length of four bytes, and a `WatchEvent` without an envelope.
///
/// # Errors
/// If a line is not an event with an object of a built-in kind.
pub fn encode_watch_events(lines: &[u8]) -> Result<Vec<u8>, EncodeError> {
    let mut frames = Vec::with_capacity(lines.len());
    for line in lines.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
        let event: WatchEvent<'_> = serde_json::from_slice(line)?;
        let object = encode_response(event.object.get().as_bytes())?;
        let mut writer = Writer::default();
        writer.bytes(1, event.event_type.as_bytes());
        writer.message(2, |writer| writer.bytes(1, &object));

        let length = u32::try_from(writer.0.len()).map_err(|_| EncodeError::TooLong(writer.0.len()))?;
        frames.extend(length.to_be_bytes());
        frames.append(&mut writer.0);
    }
    Ok(frames)
}
