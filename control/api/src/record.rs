//! Stored objects: their JSON bytes and a small header.

mod editor;

use std::borrow::Cow;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::facts::Facts;
use crate::intern::intern_in_place;
use crate::json::Omitted;
use crate::meta::{Key, Revision, Uid};
use crate::schema::Schema;
use crate::schema::zero_values::{self, Edit};
pub use editor::{BodyEditor, Members};

/// Canonical JSON of an object without `metadata.resourceVersion`, and the offset at which that is inserted.
///
/// `apiVersion` and `kind` come first and all other keys are sorted. Thus equal objects have equal bytes, and items of
/// a list can leave out what the list says. Responses consist of the part before the offset, the revision, and the
/// rest; nothing is parsed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Body {
    bytes: Bytes,
    splice: u32,
    #[serde(skip)]
    edits: ResponseEdits,
}

/// The edits that turn a body into a response, which are found when it is first served. They follow from the body, so
/// they take no part in comparisons.
#[derive(Clone, Debug, Default)]
struct ResponseEdits(OnceLock<Box<[Edit]>>);

impl PartialEq for ResponseEdits {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for ResponseEdits {}

/// A value that cannot be stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    /// The value is not a JSON object that has an object `metadata` with at least one field.
    #[error("cannot store a value without metadata")]
    NoMetadata,
    /// The encoded object is longer than [`Body::LENGTH_MAX`].
    #[error("cannot store an object of {0} bytes: the limit is {max}", max = Body::LENGTH_MAX)]
    TooLong(usize),
}

/// A stored object can't be decoded. This is unexpected, because every write was validated.
#[derive(Debug, thiserror::Error)]
#[error("cannot read stored object {key}: {cause}")]
pub struct DecodeError {
    /// The object.
    pub key: Key,
    /// The cause.
    #[source]
    pub cause: serde_json::Error,
}

/// Fields that name the type of an object.
const TYPE_META: [&str; 2] = ["apiVersion", "kind"];

impl Body {
    /// Longest stored object, in bytes: etcd's default request limit, which Kubernetes users know.
    pub const LENGTH_MAX: usize = 1_572_864;

    /// Room for encoding that most objects fit into, in bytes.
    const LENGTH_USUAL: usize = 8 << 10;

    /// Encodes an object without `metadata.resourceVersion`.
    ///
    /// # Errors
    /// See [`EncodeError`].
    pub fn encode(object: &Value) -> Result<Self, EncodeError> {
        let fields = object.as_object().ok_or(EncodeError::NoMetadata)?;
        let mut out = Vec::with_capacity(Self::LENGTH_USUAL);
        let mut splice = None;
        out.push(b'{');
        let first = TYPE_META.iter().filter_map(|name| fields.get_key_value(*name));
        let rest = fields.iter().filter(|(name, _)| !TYPE_META.contains(&name.as_str()));
        for (index, (name, value)) in first.chain(rest).enumerate() {
            if index > 0 {
                out.push(b',');
            }
            write_json(&mut out, name);
            out.push(b':');
            if name == "metadata" {
                let meta = value.as_object().ok_or(EncodeError::NoMetadata)?;
                out.push(b'{');
                splice = Some(out.len());
                for (index, (name, value)) in meta.iter().filter(|(name, _)| *name != "resourceVersion").enumerate() {
                    if index > 0 {
                        out.push(b',');
                    }
                    write_json(&mut out, name);
                    out.push(b':');
                    write_json(&mut out, value);
                }
                if splice == Some(out.len()) {
                    return Err(EncodeError::NoMetadata);
                }
                out.push(b'}');
            } else {
                write_json(&mut out, value);
            }
        }
        out.push(b'}');
        Self::of_text(&out, splice.ok_or(EncodeError::NoMetadata)?)
    }

    fn of_text(text: &[u8], splice: usize) -> Result<Self, EncodeError> {
        if text.len() > Self::LENGTH_MAX {
            return Err(EncodeError::TooLong(text.len()));
        }
        let splice = u32::try_from(splice).map_err(|_| EncodeError::NoMetadata)?;
        // It is stored for long, so it is copied: of a buffer that is shrunk, the allocator keeps up to half unused.
        Ok(Self { bytes: Bytes::copy_from_slice(text), splice, edits: ResponseEdits::default() })
    }

    /// Returns the bytes before and after the offset at which `"resourceVersion":"N",` is inserted.
    #[must_use]
    pub fn split_at_revision(&self) -> (Bytes, Bytes) {
        let splice = self.splice as usize;
        (self.bytes.slice(..splice), self.bytes.slice(splice..))
    }

    /// Appends the object as it is stored, with its revision.
    pub fn write(&self, revision: Revision, out: &mut Vec<u8>) {
        let splice = self.splice as usize;
        out.extend_from_slice(&self.bytes[..splice]);
        out.extend_from_slice(revision_member(revision).as_bytes());
        out.extend_from_slice(&self.bytes[splice..]);
    }

    /// Appends the object as clients see it: with its revision, and with the zero values that Kubernetes writes. `schema`
    /// is the name of its type, which must be the same in each call.
    pub fn write_response(&self, schema: &str, revision: Revision, out: &mut Vec<u8>) {
        let find = || Schema::find_type(schema).map(|ty| zero_values::find_edits(&self.bytes, ty)).unwrap_or_default();
        let edits = self.edits.0.get_or_init(|| find().into());
        zero_values::write_edited(&self.bytes, edits, (self.splice as usize, &revision_member(revision)), out);
    }

    /// Returns the text between the braces of `metadata`, without the revision. Its end is found without parsing.
    /// `None` if the stored bytes are damaged.
    #[must_use]
    pub fn metadata(&self) -> Option<&[u8]> {
        let text = self.bytes.get(self.splice as usize..)?;
        let mut depth = 1_u32;
        let mut quoted = false;
        let mut escaped = false;
        let end = text.iter().position(|byte| {
            match (byte, quoted) {
                (b'"', _) if !escaped => quoted = !quoted,
                (b'{', false) => depth += 1,
                (b'}', false) => depth -= 1,
                _ => {}
            }
            escaped = *byte == b'\\' && quoted && !escaped;
            depth == 0
        })?;
        text.get(..end)
    }

    /// Appends the object as an item of a list: without `apiVersion` and `kind`, as in Kubernetes.
    pub fn write_item(&self, schema: &str, revision: Revision, out: &mut Vec<u8>) {
        let start = out.len();
        self.write_response(schema, revision, out);
        let end = end_of_type_meta(&out[start..]);
        // Keeps the opening brace.
        out.drain(start + 1..start + end);
    }

    /// Length in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Always false: an encoded object has at least its metadata.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Whether the JSON contains a text, which must need no escaping. This is much faster than decoding it, so a search
    /// can skip the objects that do not mention a name.
    #[must_use]
    pub fn contains(&self, text: &str) -> bool {
        memchr::memmem::find(&self.bytes, text.as_bytes()).is_some()
    }

    /// Whether the object is stored with this `apiVersion`.
    #[must_use]
    pub fn has_api_version(&self, api_version: &str) -> bool {
        self.bytes.starts_with(format!(r#"{{"apiVersion":"{api_version}""#).as_bytes())
    }

    /// Parses the stored bytes.
    ///
    /// # Errors
    /// If the bytes are not JSON, which means that the store is damaged.
    pub fn decode<T: for<'de> Deserialize<'de>>(&self) -> Result<T, serde_json::Error> {
        let mut reader = serde_json::Deserializer::from_slice(&self.bytes);
        // The depth is limited when an object is written, but release 0.1.1 stored a few levels more than the parser allows.
        reader.disable_recursion_limit();
        let value = T::deserialize(&mut reader)?;
        reader.end().map(|()| value)
    }
}

/// Formats the revision as the first field of `metadata`. An object that was never stored has none.
#[must_use]
pub fn revision_member(revision: Revision) -> String {
    if revision == Revision::ZERO { String::new() } else { format!("\"resourceVersion\":\"{revision}\",") }
}

/// Returns the offset of the first field after `apiVersion` and `kind`, or after the brace if those are absent. Their
/// values contain nothing that JSON escapes.
fn end_of_type_meta(object: &[u8]) -> usize {
    let mut offset = 1;
    for name in TYPE_META {
        let prefix = format!("\"{name}\":\"");
        let Some(rest) = object.get(offset..).and_then(|rest| rest.strip_prefix(prefix.as_bytes())) else { break };
        let Some(end) = rest.windows(2).position(|two| two == b"\",") else { break };
        offset += prefix.len() + end + 2;
    }
    offset
}

fn write_json<T: Serialize + ?Sized>(out: &mut Vec<u8>, value: &T) {
    #[allow(
        clippy::expect_used,
        reason = "a Vec does not fail to be written, and names and values of JSON are serialisable"
    )]
    serde_json::to_writer(out, value).expect("JSON written to memory");
}

/// An entry of `metadata.ownerReferences`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnerRef {
    /// Owner's uid.
    pub uid: Uid,
    /// `apiVersion` of the owner.
    pub api_version: Arc<str>,
    /// `kind` of the owner.
    pub kind: Arc<str>,
    /// Owner's name, in the same namespace or cluster-scoped.
    pub name: Arc<str>,
    /// Whether this owner manages the object.
    pub controller: bool,
    /// Whether the object blocks a foreground deletion of the owner.
    pub block_owner_deletion: bool,
}

/// Metadata that the proposing server extracts from an object once, so that readers and decisions need not parse it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// `metadata.uid`.
    pub uid: Uid,
    /// `metadata.labels`, sorted by key.
    pub labels: Arc<[(Arc<str>, Arc<str>)]>,
    /// `metadata.ownerReferences`.
    pub owners: Arc<[OwnerRef]>,
    /// Values of the kind's selectable fields beyond name and namespace, e.g. `("spec.nodeName", "n1")`.
    pub fields: Arc<[(Arc<str>, Arc<str>)]>,
    /// `metadata.deletionTimestamp` in seconds since 1970, once deletion has begun.
    pub deletion: Option<i64>,
    /// Whether `metadata.finalizers` is not empty.
    pub finalizers: bool,
    /// Facts for decisions.
    pub facts: Facts,
}

impl Header {
    /// The header of an object that has only a uid: no labels, owners, selectable fields, finalizers or facts.
    #[must_use]
    pub fn plain(uid: Uid) -> Self {
        Self {
            uid,
            labels: [].into(),
            owners: [].into(),
            fields: [].into(),
            deletion: None,
            finalizers: false,
            facts: Facts::Plain,
        }
    }

    /// Replaces strings by shared ones (see [`crate::intern`]), for a header that was just decoded.
    pub fn intern_texts(&mut self) {
        let pairs = [&mut self.labels, &mut self.fields].into_iter().filter_map(Arc::get_mut).flatten();
        pairs.flat_map(|(key, value)| [key, value]).for_each(intern_in_place);
        let owners = Arc::get_mut(&mut self.owners).into_iter().flatten();
        owners.flat_map(|owner| [&mut owner.api_version, &mut owner.kind, &mut owner.name]).for_each(intern_in_place);
        if let Facts::Pod(facts) = &mut self.facts {
            [&mut facts.node, &mut facts.scheduler, &mut facts.template_hash]
                .into_iter()
                .flatten()
                .for_each(intern_in_place);
        }
    }
}

/// One object at one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Key of the object.
    pub key: Key,
    /// Revision of the write that produced this state.
    pub revision: Revision,
    /// Extracted metadata.
    pub header: Header,
    /// The object's JSON.
    pub body: Body,
}

impl Record {
    /// Returns the object as JSON text, with its resource version.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.body.len() + 40);
        self.body.write(self.revision, &mut out);
        out
    }

    /// Parses the object, with its resource version. Do not keep the result, which is large.
    ///
    /// # Errors
    /// If the stored bytes are damaged.
    pub fn to_value(&self) -> Result<Value, serde_json::Error> {
        let mut value: Value = self.body.decode()?;
        if let Some(meta) = value.get_mut("metadata").and_then(Value::as_object_mut) {
            meta.insert("resourceVersion".into(), self.revision.to_string().into());
        }
        Ok(value)
    }

    /// Parses the object into a typed struct, without its resource version.
    ///
    /// # Errors
    /// If the stored bytes do not fit the type.
    pub fn decode<T: for<'de> Deserialize<'de>>(&self) -> Result<T, DecodeError> {
        self.body.decode().map_err(|cause| self.error(cause))
    }

    /// Parses the object without some fields, and without its resource version.
    ///
    /// # Errors
    /// If the stored bytes are damaged.
    pub fn decode_without(&self, omitted: Omitted) -> Result<Value, DecodeError> {
        omitted.parse(&self.body.bytes).map_err(|cause| self.error(cause))
    }

    fn error(&self, cause: serde_json::Error) -> DecodeError {
        DecodeError { key: self.key.clone(), cause }
    }

    /// Returns the value of a label.
    #[must_use]
    pub fn label(&self, key: &str) -> Option<&str> {
        self.header.labels.iter().find(|(k, _)| &**k == key).map(|(_, v)| &**v)
    }

    /// Returns the keys and values of all labels.
    pub fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        self.header.labels.iter().map(|(key, value)| (&**key, &**value))
    }

    /// Returns the value of an indexed field, such as `spec.nodeName`.
    #[must_use]
    pub fn field(&self, name: &str) -> Option<&str> {
        self.header.fields.iter().find(|(one, _)| &**one == name).map(|(_, value)| &**value)
    }

    /// Returns the value of an indexed field. If the release that stored the object did not index it yet, the object is decoded
    /// and `fields` computes it.
    ///
    /// # Errors
    /// If the stored bytes are damaged.
    pub fn field_or_decode(
        &self,
        name: &str,
        fields: fn(&Value) -> Vec<(&'static str, String)>,
    ) -> Result<Cow<'_, str>, DecodeError> {
        if let Some(value) = self.field(name) {
            return Ok(value.into());
        }

        let computed = fields(&self.decode()?).into_iter().find(|(one, _)| *one == name);
        Ok(computed.map(|(_, value)| value).unwrap_or_default().into())
    }

    /// Returns the owner that manages this object.
    #[must_use]
    pub fn controller(&self) -> Option<&OwnerRef> {
        self.header.owners.iter().find(|owner| owner.controller)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_body_returns_the_object_with_its_revision() {
        let object =
            json!({"kind": "A", "data": {"metadata": {"x": 1}}, "metadata": {"name": "a", "resourceVersion": "7"}});
        let body = Body::encode(&object).unwrap();
        let mut out = Vec::new();
        body.write(Revision(12), &mut out);
        let back: Value = serde_json::from_slice(&out).unwrap();
        assert_eq!(
            back,
            json!({"kind": "A", "data": {"metadata": {"x": 1}}, "metadata": {"name": "a", "resourceVersion": "12"}})
        );
    }

    #[test]
    fn a_response_has_the_revision_between_its_edits() {
        let object = json!({"data": {}, "metadata": {"annotations": {}, "name": "a"}, "spec": {"finalizers": []}});
        let body = Body::encode(&object).unwrap();
        let mut out = Vec::new();
        body.write_response("io.k8s.api.core.v1.Namespace", Revision(7), &mut out);
        let expected = r#"{"data":{},"metadata":{"resourceVersion":"7","name":"a"},"spec":{},"status":{}}"#;
        assert_eq!(String::from_utf8(out).unwrap(), expected);
        assert_eq!(body, Body::encode(&object).unwrap());
    }

    #[test]
    fn metadata_with_braces_and_quotes_is_found() {
        let object = json!({"a": "{", "metadata": {"annotations": {"x": "}\\\"{"}, "name": "a"}, "spec": {"b": 1}});
        let body = Body::encode(&object).unwrap();
        let text = [b"{", body.metadata().unwrap(), b"}"].concat();
        assert_eq!(serde_json::from_slice::<Value>(&text).unwrap(), object["metadata"]);
    }

    #[test]
    fn an_item_of_a_list_has_no_kind_and_version() {
        let check = |object: &Value, item: &str| {
            let mut out = b"[".to_vec();
            Body::encode(object).unwrap().write_item("", Revision(7), &mut out);
            assert_eq!(String::from_utf8(out).unwrap(), format!("[{item}"));
        };
        let object = json!({"apiVersion": "v1", "data": {"a": "b"}, "kind": "ConfigMap", "metadata": {"name": "a"}});
        check(&object, r#"{"data":{"a":"b"},"metadata":{"resourceVersion":"7","name":"a"}}"#);
        check(&json!({"metadata": {"name": "a"}}), r#"{"metadata":{"resourceVersion":"7","name":"a"}}"#);
    }

    #[test]
    fn a_value_without_metadata_is_refused() {
        assert_eq!(Body::encode(&json!({"kind": "A"})), Err(EncodeError::NoMetadata));
        assert_eq!(Body::encode(&json!({"metadata": {"resourceVersion": "1"}})), Err(EncodeError::NoMetadata));
    }
}
