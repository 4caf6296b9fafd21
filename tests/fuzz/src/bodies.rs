//! Decoding of request bodies, and the rules of kinds on the objects in them.

use api::header;
use api::kind::Kind;
use api::record::Body;
use api::schema::Schema;
use api_kinds::metadata;
use api_wire::decode::{self, Decoded, MediaType};
use api_wire::protobuf::encode;
use serde_json::Value;

/// Splits the input into a kind, named by the first line, and a body.
fn split_kind(data: &[u8]) -> Option<(&'static Kind, &[u8])> {
    let end = data.iter().position(|byte| *byte == b'\n')?;
    let (line, rest) = data.split_at(end);
    let kind = api_kinds::all().iter().find(|kind| kind.kind.as_bytes() == line)?;
    Some((kind, rest.get(1..)?))
}

/// An object in JSON or YAML survives a round trip through JSON, without errors of strict validation.
pub(crate) fn text(data: &[u8]) {
    let Some((kind, body)) = split_kind(data) else { return };
    for media in [MediaType::Json, MediaType::Yaml] {
        if let Ok(decoded) = decode::decode(body, media, kind) {
            check_round_trip(&decoded.object, MediaType::Json, decoded.object.to_string().as_bytes(), kind);
        }
    }
}

/// An object in protobuf survives a round trip through JSON and protobuf. The input has no envelope.
pub(crate) fn protobuf(data: &[u8]) {
    let Some((kind, message)) = split_kind(data) else { return };
    let envelope = encode::envelope(&[encode::bytes(2, message)]);
    let Ok(Decoded { object, .. }) = decode::decode(&envelope, MediaType::Protobuf, kind) else { return };
    check_round_trip(&object, MediaType::Json, object.to_string().as_bytes(), kind);
    let Some(schema) = Schema::find_type(kind.schema) else { return };
    let body = encode::body(schema, &object);
    let again = decode::decode(&body, MediaType::Protobuf, kind).unwrap_or_else(|error| panic!("{object}: {error}"));
    assert_eq!(again.strict_errors, []);
}

fn check_round_trip(object: &Value, media: MediaType, body: &[u8], kind: &Kind) {
    let again = decode::decode(body, media, kind).unwrap_or_else(|error| panic!("{object}: {error}"));
    assert_eq!((&again.object, again.strict_errors), (object, Vec::new()));
}

/// An object passes defaulting, validation and encoding as on its way to the store. Defaulting is idempotent.
pub(crate) fn object(data: &[u8]) {
    let Some((kind, body)) = split_kind(data) else { return };
    let Ok(Decoded { mut object, .. }) = decode::decode(body, MediaType::Json, kind) else { return };
    if !object["metadata"].is_object() {
        return;
    }
    let old = object.clone();
    kind.strategy.set_defaults(&mut object);
    let once = object.clone();
    kind.strategy.set_defaults(&mut object);
    assert_eq!(object, once);
    kind.strategy.prepare_create(&mut object);
    drop(metadata::validate(kind, &object));
    drop(kind.strategy.validate(&object));
    drop(kind.strategy.validate_create(&object));
    drop(metadata::validate_update(&object, &old));
    kind.strategy.prepare_update(&mut object, &once);
    drop(kind.strategy.validate_update(&object, &once));
    drop(kind.strategy.warnings(&object));
    drop(header::extract(kind, &object));
    if let Ok(stored) = Body::encode(&object) {
        let mut again: Value = stored.decode().unwrap();
        let revision = object["metadata"].get("resourceVersion").cloned();
        if let (Some(meta), Some(revision)) = (again["metadata"].as_object_mut(), revision) {
            meta.insert("resourceVersion".into(), revision);
        }
        assert_eq!(again, object);
    }
}
