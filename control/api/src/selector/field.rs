//! Field selectors: compare the few fields that a kind makes selectable.

use crate::kind::Kind;
use crate::record::Record;

/// A conjunction of `path=value` and `path!=value`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct FieldSelector {
    terms: Vec<Term>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Term {
    path: String,
    value: String,
    equal: bool,
}

/// Text that is not a field selector of the kind, with the message of Kubernetes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidFieldSelector {
    /// A term is none of `path=value`, `path==value` and `path!=value`.
    #[error("invalid selector: '{selector}'; can't understand '{term}'")]
    Term {
        /// The whole selector.
        selector: String,
        /// The malformed term.
        term: String,
    },
    /// A backslash stands before something other than `\`, `,` or `=`, or at the end.
    #[error("invalid field selector: invalid escape sequence in \"{0}\"")]
    Escape(String),
    /// The kind has selectable fields, but not this one.
    #[error("field label not supported: {0}")]
    Unsupported(String),
    /// The kind has no selectable fields beyond name and namespace.
    #[error("\"{0}\" is not a known field selector: only \"metadata.name\", \"metadata.namespace\"")]
    Unknown(String),
}

/// Fields that are selectable for every kind.
const NAME: &str = "metadata.name";
const NAMESPACE: &str = "metadata.namespace";
/// Old name of the field with a Pod's node.
const HOST_ALIAS: (&str, &str) = ("spec.host", "spec.nodeName");

impl FieldSelector {
    /// Parses the parameter `fieldSelector` for objects of the kind. Empty terms are ignored.
    ///
    /// # Errors
    /// If the text is malformed, or has a field that is not selectable.
    pub fn parse(text: &str, kind: &Kind) -> Result<Self, InvalidFieldSelector> {
        let parts = split(text).into_iter().filter(|part| !part.is_empty());
        Ok(Self { terms: parts.map(|part| term(part, text, kind)).collect::<Result<_, _>>()? })
    }

    /// Creates a selector with one term, whose value may contain any character.
    #[must_use]
    pub fn equals(path: &str, value: &str) -> Self {
        Self { terms: vec![Term { path: path.to_owned(), value: value.to_owned(), equal: true }] }
    }

    /// Whether the record's key and header match every term. A field that the header lacks counts as empty.
    #[must_use]
    pub fn matches(&self, record: &Record) -> bool {
        self.terms.iter().all(|term| term.matches(record))
    }

    /// Whether the object matches the terms about its name and namespace.
    #[must_use]
    pub fn matches_key(&self, record: &Record) -> bool {
        self.terms.iter().filter(|term| term.is_about_key()).all(|term| term.matches(record))
    }

    /// Returns the compared fields other than name and namespace.
    pub fn object_fields(&self) -> impl Iterator<Item = &str> {
        self.terms.iter().filter(|term| !term.is_about_key()).map(|term| term.path.as_str())
    }

    /// Returns the value that a field must have, if some term requires one: with `metadata.name`, a list becomes a
    /// lookup, and `spec.nodeName` has an index.
    #[must_use]
    pub fn exact_value(&self, path: &str) -> Option<&str> {
        self.terms.iter().find(|term| term.equal && term.path == path).map(|term| term.value.as_str())
    }

    /// Whether the selector has no terms.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.terms.is_empty()
    }
}

impl Term {
    fn matches(&self, record: &Record) -> bool {
        (value(record, &self.path) == self.value) == self.equal
    }

    fn is_about_key(&self) -> bool {
        matches!(self.path.as_str(), NAME | NAMESPACE)
    }
}

fn value<'a>(record: &'a Record, path: &str) -> &'a str {
    match path {
        NAME => record.key.name(),
        NAMESPACE => record.key.namespace(),
        _ => record.header.fields.iter().find(|(name, _)| **name == *path).map_or("", |(_, value)| value),
    }
}

fn term(part: &str, selector: &str, kind: &Kind) -> Result<Term, InvalidFieldSelector> {
    let malformed = || InvalidFieldSelector::Term { selector: selector.to_owned(), term: part.to_owned() };
    let position = part.find('=').ok_or_else(malformed)?;
    let (left, right) = part.split_at(position);
    let (path, value, equal) = match left.strip_suffix('!') {
        Some(path) => (path, &right[1..], false),
        None => (left, right.strip_prefix("==").unwrap_or(&right[1..]), true),
    };
    let path = if kind.schema.ends_with(".Pod") && path == HOST_ALIAS.0 { HOST_ALIAS.1 } else { path };
    let stored_path = if matches!(path, NAME | NAMESPACE) { Some(path) } else { kind.stored_selectable_field(path) };
    match (stored_path, kind.selectable_fields.is_empty()) {
        (Some(path), _) => Ok(Term { path: path.to_owned(), value: unescaped(value)?, equal }),
        (None, true) => Err(InvalidFieldSelector::Unknown(path.to_owned())),
        (None, false) => Err(InvalidFieldSelector::Unsupported(path.to_owned())),
    }
}

/// Splits at commas, unless a backslash escapes them.
fn split(text: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    let mut start = 0;
    let mut escaped = false;
    for (index, c) in text.char_indices() {
        if c == ',' && !escaped {
            parts.push(&text[start..index]);
            start = index + 1;
        }
        escaped = c == '\\' && !escaped;
    }
    parts.push(&text[start..]);
    parts
}

fn unescaped(text: &str) -> Result<String, InvalidFieldSelector> {
    let mut out = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => match chars.next() {
                Some(c @ ('\\' | ',' | '=')) => out.push(c),
                _ => return Err(InvalidFieldSelector::Escape(text.to_owned())),
            },
            ',' | '=' => return Err(InvalidFieldSelector::Escape(text.to_owned())),
            c => out.push(c),
        }
    }
    Ok(out)
}
