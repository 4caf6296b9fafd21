//! The response of a conversion webhook.

use api::meta::ANNOTATIONS_MAX;
use api::name;
use serde_json::Value;

use crate::decode::{Target, decode_returned};

/// Checks the `response` of a `ConversionReview`, and returns its objects, decoded like those of a client. A webhook may change
/// everything but the metadata, of which it may change labels and annotations.
///
/// # Errors
/// The first rule that the webhook has broken.
pub fn converted_objects(
    response: &Value,
    uid: &str,
    target: Target<'_>,
    originals: &[Value],
) -> Result<Vec<Value>, String> {
    if response["uid"] != uid {
        return Err(format!("expected response.uid={uid:?}, got {}", response["uid"]));
    }
    if response["result"]["status"] != "Success" {
        let message = response["result"]["message"].as_str().filter(|message| !message.is_empty());
        return Err(message.unwrap_or("response.result.status is not \"Success\"").to_owned());
    }
    let converted = api::json::items(response, "/convertedObjects");
    if converted.len() != originals.len() {
        return Err(format!("the webhook returned {} objects, expected {}", converted.len(), originals.len()));
    }

    let accept = |(index, (object, original)): (usize, (&Value, &Value))| {
        check_identity(object, original, &target.api_version(), index)?;
        decode(object, original, target).map_err(|why| format!("invalid object at index {index}: {why}"))
    };
    converted.iter().zip(originals).enumerate().map(accept).collect()
}

fn check_identity(object: &Value, original: &Value, version: &str, index: usize) -> Result<(), String> {
    if object["apiVersion"] != version {
        return Err(format!("invalid groupVersion at index {index}: {}, expected {version}", object["apiVersion"]));
    }
    if object["kind"] != original["kind"] {
        return Err(format!("invalid kind at index {index}: {}, expected {}", object["kind"], original["kind"]));
    }
    for field in ["name", "namespace", "uid"] {
        if object["metadata"][field] != original["metadata"][field] {
            return Err(format!("metadata.{field} of the object at index {index} was changed by the webhook"));
        }
    }
    Ok(())
}

/// The converted object with the metadata of the original, except for labels and annotations.
fn decode(object: &Value, original: &Value, target: Target<'_>) -> Result<Value, String> {
    let mut object = decode_returned(object.clone(), original, target).map_err(|status| status.message)?;
    let mut changed = std::mem::replace(&mut object["metadata"], original["metadata"].clone());

    let Some(metadata) = object["metadata"].as_object_mut() else { return Ok(object) };
    for (field, first_error) in [("labels", label_error as fn(&Value) -> _), ("annotations", annotation_error)] {
        match changed.get_mut(field).map(Value::take) {
            None | Some(Value::Null) => drop(metadata.remove(field)),
            Some(value) if metadata.get(field) == Some(&value) => {}
            Some(value) => match first_error(&value) {
                Some(why) => return Err(format!("metadata.{field}: {why}")),
                None => drop(metadata.insert(field.to_owned(), value)),
            },
        }
    }
    Ok(object)
}

fn entries(map: &Value) -> impl Iterator<Item = (&str, &str)> {
    map.as_object().into_iter().flatten().map(|(key, value)| (key.as_str(), value.as_str().unwrap_or_default()))
}

fn invalid(text: &str, messages: &[String]) -> Option<String> {
    messages.first().map(|message| format!("Invalid value: {text:?}: {message}"))
}

fn label_error(labels: &Value) -> Option<String> {
    entries(labels).find_map(|(key, value)| {
        invalid(key, &name::qualified(key)).or_else(|| invalid(value, &name::label_value(value)))
    })
}

fn annotation_error(annotations: &Value) -> Option<String> {
    if entries(annotations).map(|(key, value)| key.len() + value.len()).sum::<usize>() > ANNOTATIONS_MAX {
        return Some(format!("Too long: may not be more than {ANNOTATIONS_MAX} bytes"));
    }
    entries(annotations).find_map(|(key, _)| invalid(key, &name::qualified(&key.to_lowercase())))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::limits::{DEPTH_MAX, LENGTH_MAX};

    /// Converts an object, for which the webhook returns these fields in addition to its identity.
    fn convert(mut fields: Value) -> Result<Value, String> {
        let original =
            json!({"apiVersion": "a/v1", "kind": "A", "metadata": {"name": "n", "uid": "u", "finalizers": ["f"]}});
        for (pointer, value) in
            [("/apiVersion", "a/v2"), ("/kind", "A"), ("/metadata/name", "n"), ("/metadata/uid", "u")]
        {
            if fields.pointer(pointer).is_none() {
                crate::patch::pointer::set(&mut fields, pointer, value.into()).unwrap();
            }
        }
        let response = json!({"uid": "1", "result": {"status": "Success"}, "convertedObjects": [fields]});
        converted_objects(&response, "1", Target::of("a", "v2", "A"), &[original]).map(|mut all| all.remove(0))
    }

    #[test]
    fn a_webhook_can_change_only_labels_and_annotations_of_the_metadata() {
        let converted = convert(json!({"metadata": {"labels": {"x": "y"}, "finalizers": []}, "spec": {}})).unwrap();
        let expected = json!({"name": "n", "uid": "u", "labels": {"x": "y"}, "finalizers": ["f"]});
        assert_eq!((&converted["metadata"], &converted["spec"]), (&expected, &json!({})));

        let refusal = json!({"uid": "1", "result": {"status": "Failure", "message": "no"}});
        assert_eq!(converted_objects(&refusal, "1", Target::of("a", "v2", "A"), &[]), Err("no".to_owned()));
    }

    #[test]
    fn what_a_client_could_not_send_is_refused() {
        let deep = (0..DEPTH_MAX).fold(json!(1), |inner, _| json!([inner]));
        for (fields, why) in [
            (json!({"apiVersion": "a/v1"}), "invalid groupVersion"),
            (json!({"metadata": {"name": "other"}}), "metadata.name"),
            (json!({"metadata": {"labels": {"x": 1}}}), "cannot unmarshal number"),
            (json!({"metadata": {"annotations": []}}), "cannot unmarshal array"),
            (json!({"metadata": {"labels": {"x": "a b"}}}), "metadata.labels: Invalid value: \"a b\""),
            (json!({"metadata": {"annotations": {"a b": ""}}}), "metadata.annotations: Invalid value: \"a b\""),
            (json!({"metadata": {"annotations": {"a": "x".repeat(ANNOTATIONS_MAX)}}}), "Too long"),
            (json!({"spec": deep}), "116 levels deep"),
            (json!({"spec": "x".repeat(LENGTH_MAX)}), "bytes, but the limit is"),
        ] {
            let error = convert(fields).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }
}
