//! Answers of webhooks and plugins. The first line of an input is an object, and the other lines are the answer.
//!
//! `DEEP` in an answer stands for a value, and `/DEEP` for a pointer, that is almost as deep as an object may be. Random changes
//! would never get there.

use api::record::Body;
use api_wire::decode::{self, MediaType, Target, decode_returned};
use api_wire::limits::{self, DEPTH_MAX};
use api_wire::patch::{PatchType, pointer};
use api_wire::{conversion_review, yaml};
use serde_json::{Value, json};

/// Levels of `DEEP`.
const LEVELS: usize = DEPTH_MAX - 3;

fn object_and_answer(data: &[u8]) -> Option<(Value, String)> {
    let (object, answer) = crate::split_first_line(data)?;
    let object = serde_json::from_str::<Value>(object).ok()?;
    limits::check(&object, &Value::Null).ok().filter(|_| object["metadata"].is_object())?;

    let value = format!("{}1{}", "[".repeat(LEVELS), "]".repeat(LEVELS));
    Some((object, answer.replace("/DEEP", &"/a".repeat(LEVELS)).replace("DEEP", &value)))
}

/// The kind of an object: a built-in one of the core group, or a custom one without a schema.
fn target(object: &Value) -> Target<'_> {
    Target::of("", "v1", object["kind"].as_str().unwrap_or_default())
}

/// An accepted object is one that a client could have sent, and that clients can list.
fn check_usable(object: &Value, target: Target<'_>) {
    let again = decode::decode(object.to_string().as_bytes(), MediaType::Json, target).unwrap();
    assert_eq!((&again.object, again.strict_errors), (object, Vec::new()));

    let Ok(body) = Body::encode(object) else { return };
    let table = json!({"rows": [{"object": body.decode::<Value>().unwrap()}]}).to_string();
    serde_json::from_str::<Value>(&table).unwrap();
    yaml::write_json(table.as_bytes()).unwrap();
}

fn check_change(changed: Value, object: &Value) {
    if let Ok(accepted) = decode_returned(changed, object, target(object)) {
        check_usable(&accepted, target(object));
    }
}

/// The JSON patch of a mutating webhook or policy.
pub(crate) fn mutation(data: &[u8]) {
    let Some((object, patch)) = object_and_answer(data) else { return };
    if let Ok(changed) = PatchType::Json.apply(&object, patch.as_bytes(), None) {
        check_change(changed, &object);
    }
}

/// The effects of an admission plugin. Each line is a pointer to remove, or a pointer and the JSON to set.
pub(crate) fn effects(data: &[u8]) {
    let Some((object, effects)) = object_and_answer(data) else { return };
    let mut changed = object.clone();
    for effect in effects.lines() {
        match effect.split_once(' ') {
            Some((field, json)) => {
                let value = serde_json::from_str(json).unwrap_or_else(|_| json.into());
                if pointer::set(&mut changed, field, value).is_err() {
                    return;
                }
            }
            None => pointer::remove(&mut changed, effect),
        }
    }

    assert!(limits::depth(&changed) <= DEPTH_MAX.max(limits::depth(&object)));
    check_change(changed, &object);
}

/// A new object of a controller plugin, or the node template of a cloud provider. It has the kind of the first line.
pub(crate) fn new_object(data: &[u8]) {
    let Some((object, answer)) = object_and_answer(data) else { return };
    if let Ok(returned) = serde_json::from_str(&answer) {
        check_change(returned, &object);
    }
}

/// The response of a conversion webhook, which cannot change the identity of an object.
pub(crate) fn conversion(data: &[u8]) {
    let Some((object, response)) = object_and_answer(data) else { return };
    let Ok(response) = serde_json::from_str(&response) else { return };
    let target = Target::of("a", "v2", "A");
    // Stored objects have been decoded.
    let Ok(stored) = decode_returned(object, &Value::Null, Target::of("a", "v1", "A")) else { return };

    let converted = conversion_review::converted_objects(&response, "1", target, std::slice::from_ref(&stored));
    for converted in converted.unwrap_or_default() {
        assert_eq!(converted["metadata"]["uid"], stored["metadata"]["uid"]);
        check_usable(&converted, target);
    }
}
