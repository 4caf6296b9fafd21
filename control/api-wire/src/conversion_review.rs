//! The response of a conversion webhook.

use api::meta::ANNOTATIONS_MAX;
use api::name;
use api::status::Status;
use serde_json::Value;

use crate::decode::{Target, decode_returned};

/// A response of a conversion webhook that cannot be used. Each message includes its cause.
#[derive(Debug, thiserror::Error)]
pub enum ConversionError {
    /// It answers another request.
    #[error("expected response.uid={expected:?}, got {actual}")]
    WrongUid {
        /// UID of the request.
        expected: String,
        /// UID in the response.
        actual: Value,
    },
    /// The webhook reports a failure, perhaps with a message.
    #[error("{}", .0.as_deref().unwrap_or("response.result.status is not \"Success\""))]
    Failed(Option<String>),
    /// It has more or fewer objects than the request.
    #[error("the webhook returned {actual} objects, expected {expected}")]
    WrongCount {
        /// Number of objects in the request.
        expected: usize,
        /// Number of objects in the response.
        actual: usize,
    },
    /// An object is not in the requested version.
    #[error("invalid groupVersion at index {index}: {actual}, expected {expected}")]
    WrongVersion {
        /// Position of the object.
        index: usize,
        /// The requested `apiVersion`.
        expected: String,
        /// The returned one.
        actual: Value,
    },
    /// An object has another kind than before.
    #[error("invalid kind at index {index}: {actual}, expected {expected}")]
    WrongKind {
        /// Position of the object.
        index: usize,
        /// The original kind.
        expected: Value,
        /// The returned one.
        actual: Value,
    },
    /// An object has another name, namespace or UID than before.
    #[error("metadata.{field} of the object at index {index} was changed by the webhook")]
    ChangedIdentity {
        /// Position of the object.
        index: usize,
        /// The field of the metadata.
        field: &'static str,
    },
    /// An object would be refused if a client sent it.
    #[error("invalid object at index {index}: {source}")]
    InvalidObject {
        /// Position of the object.
        index: usize,
        /// The refusal.
        source: Box<Status>,
    },
    /// An object has invalid labels or annotations.
    #[error("invalid object at index {index}: metadata.{field}: {why}")]
    InvalidMetadata {
        /// Position of the object.
        index: usize,
        /// `labels` or `annotations`.
        field: &'static str,
        /// The message of the validation.
        why: String,
    },
}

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
) -> Result<Vec<Value>, ConversionError> {
    if response["uid"] != uid {
        return Err(ConversionError::WrongUid { expected: uid.to_owned(), actual: response["uid"].clone() });
    }
    if response["result"]["status"] != "Success" {
        let message = response["result"]["message"].as_str().filter(|message| !message.is_empty());
        return Err(ConversionError::Failed(message.map(str::to_owned)));
    }
    let converted = api::json::items(response, "/convertedObjects");
    if converted.len() != originals.len() {
        return Err(ConversionError::WrongCount { expected: originals.len(), actual: converted.len() });
    }

    let accept = |(index, (object, original)): (usize, (&Value, &Value))| {
        check_identity(object, original, &target.api_version(), index)?;
        decode(object, original, target, index)
    };
    converted.iter().zip(originals).enumerate().map(accept).collect()
}

fn check_identity(object: &Value, original: &Value, version: &str, index: usize) -> Result<(), ConversionError> {
    if object["apiVersion"] != version {
        return Err(ConversionError::WrongVersion {
            index,
            expected: version.to_owned(),
            actual: object["apiVersion"].clone(),
        });
    }
    if object["kind"] != original["kind"] {
        return Err(ConversionError::WrongKind {
            index,
            expected: original["kind"].clone(),
            actual: object["kind"].clone(),
        });
    }
    for field in ["name", "namespace", "uid"] {
        if object["metadata"][field] != original["metadata"][field] {
            return Err(ConversionError::ChangedIdentity { index, field });
        }
    }
    Ok(())
}

/// The converted object with the metadata of the original, except for labels and annotations.
fn decode(object: &Value, original: &Value, target: Target<'_>, index: usize) -> Result<Value, ConversionError> {
    let decoded = decode_returned(object.clone(), original, target);
    let mut object = decoded.map_err(|status| ConversionError::InvalidObject { index, source: Box::new(status) })?;
    let mut changed = std::mem::replace(&mut object["metadata"], original["metadata"].clone());

    let Some(metadata) = object["metadata"].as_object_mut() else { return Ok(object) };
    for (field, first_error) in [("labels", label_error as fn(&Value) -> _), ("annotations", annotation_error)] {
        match changed.get_mut(field).map(Value::take) {
            None | Some(Value::Null) => drop(metadata.remove(field)),
            Some(value) if metadata.get(field) == Some(&value) => {}
            Some(value) => match first_error(&value) {
                Some(why) => return Err(ConversionError::InvalidMetadata { index, field, why }),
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
    fn convert(mut fields: Value) -> Result<Value, ConversionError> {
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
        assert_eq!(converted_objects(&refusal, "1", Target::of("a", "v2", "A"), &[]).unwrap_err().to_string(), "no");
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
            let error = convert(fields).unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
    }
}
