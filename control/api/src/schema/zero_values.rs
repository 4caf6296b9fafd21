//! Zero values in responses. Kubernetes writes some fields even if they have no value, such as `"lastTimestamp":null`, and
//! omits others if they are empty. Clients depend on both.
//!
//! Stored objects are not in that form. It is applied to their text when they are served, so it also holds for objects of
//! earlier releases, and template hashes and other comparisons of stored objects are not affected by it.

use std::sync::OnceLock;

use serde_json::{Map, Value};

use super::table::table;
use super::{Field, Scalar, Schema, Shape, Type, TypeDefinition};

static TEXT: &str = include_str!("always_written.txt");

/// The type whose empty lists stay `[]`. Others pass through protobuf in Kubernetes' store, which turns them into null.
const KEEPS_EMPTY_LISTS: &str = "SubjectRulesReviewStatus";

/// A field that is written even if it has no value.
#[derive(Debug)]
struct AlwaysWritten {
    name: &'static str,
    zero: Value,
    /// The text `,"NAME":ZERO`.
    member: String,
}

impl AlwaysWritten {
    fn zero_text(&self) -> &str {
        &self.member[self.name.len() + r#","":"#.len()..]
    }
}

/// Returns the fields of a type that are always written. There are at most 64 (tested).
fn always_written(ty: Type) -> &'static [AlwaysWritten] {
    static BY_TYPE: OnceLock<Vec<Vec<AlwaysWritten>>> = OnceLock::new();
    let by_type = BY_TYPE.get_or_init(|| {
        let mut names = vec![""; Schema::types().len()];
        for (name, fields) in TEXT.lines().filter_map(|line| line.split_once(' ')) {
            if let Some(ty) = Schema::find_type(name) {
                names[ty.index()] = fields;
            }
        }
        let describe =
            |(name, zero): (&'static str, Value)| AlwaysWritten { name, member: format!(",\"{name}\":{zero}"), zero };
        Schema::types().map(|ty| zero_fields(ty, &names).into_iter().map(describe).collect()).collect()
    });
    &by_type[ty.index()]
}

/// Returns the fields of a type's zero value. `names` has the line of each type. Go types cannot contain themselves by
/// value, so the recursion ends.
fn zero_fields(ty: Type, names: &[&str]) -> Vec<(&'static str, Value)> {
    let zero = |field: &Field| match (&field.shape, field.shape.scalar()) {
        _ if field.number.as_ref().is_some_and(|number| number.pointer) => Value::Null,
        (_, Some(Scalar::String)) => "".into(),
        (_, Some(Scalar::Boolean)) => false.into(),
        (_, Some(Scalar::Int32 | Scalar::Int64 | Scalar::Double | Scalar::IntOrString)) => 0.into(),
        (_, Some(Scalar::Quantity)) => "0".into(),
        (Shape::Type(inner), None) => zero_fields(*inner, names).into_iter().collect(),
        _ => Value::Null,
    };
    let fields = names[ty.index()].split(' ').filter_map(|name| ty.field(name));
    fields.map(|field| (field.name, zero(field))).collect()
}

/// Whether a field that is not always written is omitted if it has this JSON text.
fn is_omitted(field: &Field, text: &[u8]) -> bool {
    let by_value = field.number.as_ref().is_some_and(|number| !number.pointer);
    match text {
        b"null" => true,
        b"[]" | b"\"\"" | b"0" | b"false" => by_value,
        b"{}" => by_value && matches!(field.shape, Shape::Map(_)),
        _ => false,
    }
}

/// A replacement of some bytes in the text of an object.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Edit {
    start: usize,
    end: usize,
    text: &'static str,
}

/// Returns the edits, in order, that give the compact JSON of an object the form of a response; none if it is damaged.
pub(crate) fn find_edits(text: &[u8], ty: Type) -> Vec<Edit> {
    let mut scanner = Scanner { text, offset: 0, edits: Vec::new() };
    scanner.value(&Shape::Type(ty)).map(|()| scanner.edits).unwrap_or_default()
}

/// Appends a text with its edits, and with `inserted` at an offset that no edit spans.
pub(crate) fn write_edited(text: &[u8], edits: &[Edit], (offset, inserted): (usize, &str), out: &mut Vec<u8>) {
    let (before, after) = edits.split_at(edits.partition_point(|edit| edit.start < offset));
    let edits = before.iter().map(|edit| (edit.start, edit.end, edit.text));
    let edits =
        edits.chain([(offset, offset, inserted)]).chain(after.iter().map(|edit| (edit.start, edit.end, edit.text)));
    let mut copied = 0;
    for (start, end, replacement) in edits {
        out.extend_from_slice(&text[copied..start]);
        out.extend_from_slice(replacement.as_bytes());
        copied = end;
    }
    out.extend_from_slice(&text[copied..]);
}

/// Returns the text of an object as Kubernetes writes it. An object without a type, a custom resource, is unchanged.
#[must_use]
pub fn to_response(object: &Value, ty: Option<Type>) -> Vec<u8> {
    let text = object.to_string().into_bytes();
    let edits = ty.map(|ty| find_edits(&text, ty)).unwrap_or_default();
    if edits.is_empty() {
        return text;
    }
    let mut out = Vec::with_capacity(text.len());
    write_edited(&text, &edits, (0, ""), &mut out);
    out
}

/// Returns an object with the fields that it has in a response.
#[must_use]
pub fn with_zero_values(object: Value, ty: Option<Type>) -> Value {
    if ty.is_none() { object } else { serde_json::from_slice(&to_response(&object, ty)).unwrap_or(object) }
}

/// Undoes the differences between a stored object and its response, in an object that a client has read and sent back.
/// Otherwise they would count as changes, increase the generation, and be refused in immutable fields.
pub fn restore_stored_form(object: &mut Value, stored: &Value, ty: Type) {
    restore(object, stored, &Shape::Type(ty));
}

fn restore(value: &mut Value, stored: &Value, shape: &Shape) {
    match (shape, value, stored) {
        (Shape::List(item), Value::Array(items), Value::Array(stored)) => {
            items.iter_mut().zip(stored).for_each(|(value, stored)| restore(value, stored, item));
        }
        (Shape::Type(ty), Value::Object(fields), Value::Object(stored)) => restore_fields(fields, stored, *ty),
        _ => {}
    }
}

fn restore_fields(fields: &mut Map<String, Value>, stored: &Map<String, Value>, ty: Type) {
    let always = always_written(ty);
    for field in always.iter().filter(|field| !stored.contains_key(field.name)) {
        if fields.get(field.name).is_some_and(|value| is_part_of(value, &field.zero)) {
            fields.remove(field.name);
        }
    }

    for (name, stored) in stored {
        let Some(field) = ty.field(name) else { continue };
        if let Some(value) = fields.get_mut(name) {
            restore(value, stored, &field.shape);
        } else if stored.is_null() || stored.as_array().is_some_and(Vec::is_empty) {
            fields.insert(name.clone(), stored.clone());
        }
    }
}

/// Whether a value is a zero value, of which decoding may have dropped some fields.
fn is_part_of(value: &Value, zero: &Value) -> bool {
    match (value, zero) {
        (Value::Object(fields), Value::Object(zero)) => {
            fields.iter().all(|(name, value)| zero.get(name).is_some_and(|zero| is_part_of(value, zero)))
        }
        _ => value == zero,
    }
}

/// Reads compact JSON without building values. Its methods return `None` if the text is malformed.
struct Scanner<'a> {
    text: &'a [u8],
    offset: usize,
    edits: Vec<Edit>,
}

impl<'a> Scanner<'a> {
    fn peek(&self) -> Option<u8> {
        self.text.get(self.offset).copied()
    }

    /// Advances over a byte if it is next.
    fn eat(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        self.offset += usize::from(is_next);
        is_next
    }

    /// Reads a string, and returns the text between its quotes.
    fn string(&mut self) -> Option<&'a [u8]> {
        self.eat(b'"').then_some(())?;
        let start = self.offset;
        loop {
            self.offset += self.text.get(self.offset..)?.iter().position(|byte| matches!(byte, b'"' | b'\\'))?;
            if self.eat(b'"') {
                return self.text.get(start..self.offset - 1);
            }
            self.offset += 2;
        }
    }

    /// Reads the name of a member and its colon.
    fn name(&mut self) -> Option<&'a [u8]> {
        self.string().filter(|_| self.eat(b':'))
    }

    fn skip_value(&mut self) -> Option<()> {
        let (start, mut depth) = (self.offset, 0_usize);
        loop {
            match self.peek()? {
                b',' | b'}' | b']' if depth == 0 => return (self.offset > start).then_some(()),
                b'"' => {
                    self.string()?;
                    continue;
                }
                b'{' | b'[' => depth += 1,
                b'}' | b']' => depth -= 1,
                _ => {}
            }
            self.offset += 1;
        }
    }

    fn value(&mut self, shape: &Shape) -> Option<()> {
        match shape {
            Shape::Type(ty) if matches!(ty.definition(), TypeDefinition::Struct(_)) && self.eat(b'{') => {
                self.fields(*ty)
            }
            Shape::List(item) if self.eat(b'[') => {
                while !self.eat(b']') {
                    self.eat(b',');
                    self.value(item)?;
                }
                Some(())
            }
            Shape::Map(item) if self.eat(b'{') => {
                while !self.eat(b'}') {
                    self.eat(b',');
                    self.name()?;
                    self.value(item)?;
                }
                Some(())
            }
            _ => self.skip_value(),
        }
    }

    /// Reads the members of an object and its closing brace.
    fn fields(&mut self, ty: Type) -> Option<()> {
        let always = always_written(ty);
        let mut present = 0_u64;
        let mut is_empty = true;
        while self.peek()? != b'}' {
            let (member_start, first_edit) = (self.offset, self.edits.len());
            let has_comma = self.eat(b',');
            let name = self.name()?;
            let (start, field) = (self.offset, table().find_field(ty, name));
            self.value(field.map_or(&Shape::Scalar(Scalar::Any), |field| &field.shape))?;
            let (end, text) = (self.offset, self.text.get(start..self.offset)?);

            if let Some(index) = always.iter().position(|field| field.name.as_bytes() == name) {
                present |= 1 << index;
                let zero = always[index].zero_text();
                let is_zero = text == b"null" || text == b"[]" && ty.short_name() != KEEPS_EMPTY_LISTS;
                if is_zero && text != zero.as_bytes() {
                    self.edits.push(Edit { start, end, text: zero });
                }
            } else if field.is_some_and(|field| is_omitted(field, text)) {
                self.edits.push(Edit { start: member_start, end, text: "" });
                continue;
            }
            if is_empty && has_comma {
                self.edits.insert(first_edit, Edit { start: member_start, end: member_start + 1, text: "" });
            }
            is_empty = false;
        }

        for (_, field) in always.iter().enumerate().filter(|(index, _)| present & (1 << index) == 0) {
            let text = &field.member[usize::from(is_empty)..];
            self.edits.push(Edit { start: self.offset, end: self.offset, text });
            is_empty = false;
        }
        self.offset += 1;
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn core(name: &str) -> Type {
        Schema::find_type(&format!("io.k8s.api.core.v1.{name}")).unwrap()
    }

    fn served(name: &str, object: Value) -> Value {
        serde_json::from_slice(&to_response(&object, Some(core(name)))).unwrap()
    }

    #[test]
    fn the_list_of_fields_matches_the_schema_table() {
        for line in TEXT.lines().filter(|line| !line.starts_with('#')) {
            let (name, fields) = line.split_once(' ').unwrap();
            let known: Vec<&str> =
                always_written(Schema::find_type(name).unwrap()).iter().map(|field| field.name).collect();
            assert_eq!(known.join(" "), fields, "{name}");
            assert!(known.len() <= 64, "{name}");
        }
    }

    #[test]
    fn missing_fields_get_their_zero_value() {
        let expected = json!({
            "metadata": {}, "involvedObject": {}, "source": {}, "reportingComponent": "", "reportingInstance": "",
            "eventTime": null, "firstTimestamp": null, "lastTimestamp": null,
        });
        assert_eq!(served("Event", json!({})), expected);
        assert_eq!(served("Event", json!({"source": null, "related": null})), expected);
        assert_eq!(served("Event", expected.clone()), expected);
        let nested = served("PodStatus", json!({"conditions": [{"type": "a\"}\\", "status": "True"}]}));
        let condition = json!({"type": "a\"}\\", "status": "True", "lastProbeTime": null, "lastTransitionTime": null});
        assert_eq!(nested, json!({"conditions": [condition]}));
    }

    #[test]
    fn empty_values_are_omitted_unless_they_are_pointers() {
        let spec = json!({
            "containers": [], "dnsPolicy": "", "hostNetwork": false, "hostUsers": false, "nodeSelector": {}, "priority": 0,
            "securityContext": {}, "volumes": [],
        });
        assert_eq!(
            served("PodSpec", spec),
            json!({"containers": null, "hostUsers": false, "priority": 0, "securityContext": {}})
        );
        assert_eq!(served("NamespaceSpec", json!({"finalizers": []})), json!({}));
        assert_eq!(served("ObjectReference", json!({"apiVersion": "", "kind": "", "name": "a"})), json!({"name": "a"}));
    }

    #[test]
    fn damaged_text_gets_no_edits() {
        let text = br#"{"metadata":{"labels":{"a":"\""}},"spec":{"containers":[{"name":"c","args":["x"]}]}}"#;
        assert!(!find_edits(text, core("Pod")).is_empty());
        assert!((0..text.len()).all(|end| find_edits(&text[..end], core("Pod")).is_empty()));
        assert!(find_edits(br#"{"spec":{"containers":[}}}"#, core("Pod")).is_empty());
    }

    #[test]
    fn a_response_that_is_sent_back_is_no_change() {
        let stored =
            json!({"metadata": {"name": "a"}, "template": {"spec": {"containers": [{"name": "c", "args": []}]}}});
        let mut object = served("PodTemplate", stored.clone());
        assert_ne!(object, stored);
        object["template"]["spec"]["hostname"] = "new".into();
        restore_stored_form(&mut object, &stored, core("PodTemplate"));
        assert_eq!(object["template"]["spec"].as_object_mut().unwrap().remove("hostname"), Some("new".into()));
        assert_eq!(object, stored);
    }
}
