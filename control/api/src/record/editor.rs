//! Changes a few fields of a stored object. The others keep their text, which spares parsing and encoding them.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use std_ext::CollectBTree;

use super::{Body, EncodeError, write_json};

/// Metadata, specification and status of a stored object; anything else is dropped. The fields are in the order of a [`Body`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BodyEditor<'a> {
    api_version: &'a str,
    kind: &'a str,
    /// The fields of `metadata`.
    #[serde(borrow)]
    pub metadata: Members<'a>,
    /// The fields of `spec`.
    #[serde(borrow, default)]
    pub spec: Members<'a>,
    /// The fields of `status`.
    #[serde(borrow, default)]
    pub status: Members<'a>,
}

/// The fields of an object.
#[derive(Debug, Default, Serialize)]
#[serde(transparent)]
pub struct Members<'a>(BTreeMap<MemberName<'a>, Member<'a>>);

/// A name, which is borrowed unless it contains something that JSON escapes.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
struct MemberName<'a>(#[serde(borrow)] Cow<'a, str>);

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum Member<'a> {
    Stored(&'a RawValue),
    Changed(Value),
}

impl<'de: 'a, 'a> Deserialize<'de> for Members<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let fields = Option::<BTreeMap<MemberName<'_>, &RawValue>>::deserialize(deserializer)?;
        Ok(Self(fields.into_iter().flatten().map(|(name, text)| (name, Member::Stored(text))).collect_btree()))
    }
}

impl<'a> Members<'a> {
    /// Parses a field; null if it is absent.
    ///
    /// # Errors
    /// If the stored bytes are damaged.
    pub fn get(&self, name: &'a str) -> Result<Value, serde_json::Error> {
        match self.0.get(&MemberName(name.into())) {
            Some(Member::Stored(text)) => serde_json::from_str(text.get()),
            Some(Member::Changed(value)) => Ok(value.clone()),
            None => Ok(Value::Null),
        }
    }

    /// Adds or replaces a field.
    pub fn set(&mut self, name: &'a str, value: Value) {
        self.0.insert(MemberName(name.into()), Member::Changed(value));
    }

    /// Removes a field.
    pub fn remove(&mut self, name: &'a str) {
        self.0.remove(&MemberName(name.into()));
    }
}

impl<'a> BodyEditor<'a> {
    /// Finds the fields of a body.
    ///
    /// # Errors
    /// If the stored bytes are damaged.
    pub fn of(body: &'a Body) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(&body.bytes)
    }

    /// Encodes the changed object.
    ///
    /// # Errors
    /// If it has become too long.
    pub fn encode(&self) -> Result<Body, EncodeError> {
        let mut out = Vec::with_capacity(Body::LENGTH_USUAL);
        write_json(&mut out, self);
        let splice = r#"{"apiVersion":"","kind":"","metadata":{"#.len() + self.api_version.len() + self.kind.len();
        Body::of_text(&out, splice)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_edited_body_equals_that_of_the_changed_object() {
        let mut pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a", "labels": {"a\"b": "ü\n"}},
            "spec": {"containers": [{"name": "c", "args": ["}", "\\"]}], "priority": 5, "nodeName": "", "\"": 1},
        });
        let mut with_unknown = pod.clone();
        with_unknown["data"] = json!({"metadata": {}});
        let body = Body::encode(&with_unknown).unwrap();
        let mut editor = BodyEditor::of(&body).unwrap();
        assert_eq!(
            (editor.spec.get("priority").unwrap(), editor.status.get("phase").unwrap()),
            (json!(5), Value::Null)
        );
        editor.metadata.set("annotations", json!({"z": "1", "a": "\""}));
        editor.spec.set("nodeName", json!("n1"));
        editor.status.set("phase", json!("Pending"));
        pod["metadata"]["annotations"] = json!({"z": "1", "a": "\""});
        pod["spec"]["nodeName"] = json!("n1");
        pod["status"] = json!({"phase": "Pending"});
        assert_eq!(editor.encode(), Body::encode(&pod));

        editor.spec.set("hostname", "x".repeat(Body::LENGTH_MAX).into());
        assert!(matches!(editor.encode(), Err(EncodeError::TooLong(_))));
    }
}
