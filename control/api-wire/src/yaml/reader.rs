//! Builds documents from the events of a YAML parser.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use granit_parser::{ErrorKind, Event, ScalarStyle, ScanError, Span, Tag};
use serde_json::{Map, Value};

use super::scalar::{PLAIN, QUOTED, Scalar, Scalars, core_name};
use super::{DEPTH_MAX, Document, EXPANSION_MAX, SyntaxError, SyntaxErrorCause};
use crate::decode::paths::{add_path, prefix_items, prefix_paths};

/// A value to which aliases refer.
struct Anchored {
    value: Value,
    /// Values and bytes of text in it.
    size: usize,
    /// Lists and maps inside each other.
    depth: usize,
}

/// Reads documents one by one.
pub(super) struct Reader<I> {
    events: I,
    /// Lines of the text before its first event.
    lines_before: usize,
    /// Whether the text had invalid characters, which only comments may have.
    has_replacements: bool,
    scalars: Scalars,
    /// Line of the last event.
    line: usize,
    anchors: BTreeMap<usize, Anchored>,
    expansion: usize,
    duplicates: Vec<String>,
    unknown_escape: Option<usize>,
}

/// A mapping while it is read.
#[derive(Default)]
struct Mapping {
    entries: Map<String, Value>,
    /// Keys that a merge has set. An entry may replace them.
    merged: BTreeSet<String>,
}

impl<'t, I: Iterator<Item = Result<(Event<'t>, Span), ScanError>>> Reader<I> {
    pub(super) fn new(events: I, lines_before: usize, has_replacements: bool, scalars: Scalars) -> Self {
        Self {
            events,
            lines_before,
            has_replacements,
            scalars,
            line: 1,
            anchors: BTreeMap::new(),
            expansion: 0,
            duplicates: Vec::new(),
            unknown_escape: None,
        }
    }

    /// Reads all documents that are not empty.
    pub(super) fn read_documents(&mut self) -> Result<Vec<Document>, SyntaxError> {
        let mut documents = Vec::new();
        while let Some(document) = self.read_document()? {
            if !document.value.is_null() {
                documents.push(document);
            }
        }
        Ok(documents)
    }

    /// Position of the quoted text that has an unknown escape, in bytes, if that was the error.
    pub(super) fn unknown_escape(&self) -> Option<usize> {
        self.unknown_escape
    }

    /// Reads the next document; `None` at the end.
    fn read_document(&mut self) -> Result<Option<Document>, SyntaxError> {
        loop {
            match self.next_event()? {
                Some((Event::DocumentStart { .. }, _)) => break,
                Some((Event::StreamEnd { .. }, _)) | None => return Ok(None),
                Some(_) => {}
            }
        }
        self.anchors.clear();
        let first = self.next_event()?;
        let line = self.line;
        let value = match first {
            Some((event, _)) => self.read_value(event, 0)?,
            None => Value::Null,
        };
        Ok(Some(Document { value, line, duplicates: std::mem::take(&mut self.duplicates) }))
    }

    fn next_event(&mut self) -> Result<Option<(Event<'t>, Span)>, SyntaxError> {
        match self.events.next().transpose() {
            Ok(next) => {
                if let Some((_, span)) = &next {
                    self.line = self.lines_before + span.start.line();
                }
                Ok(next)
            }
            Err(error) => {
                self.line = self.lines_before + error.marker().line();
                let is_escape = *error.kind() == ErrorKind::UnknownQuotedScalarEscape;
                self.unknown_escape = error.marker().byte_offset().filter(|_| is_escape);
                Err(self.error(SyntaxErrorCause::Yaml(error.kind().clone())))
            }
        }
    }

    /// Returns the next event of a list or map; `None` at its end.
    fn next_item(&mut self) -> Result<Option<(Event<'t>, Span)>, SyntaxError> {
        let next = self.next_event()?;
        Ok(next.filter(|(event, _)| !matches!(event, Event::SequenceEnd { .. } | Event::MappingEnd { .. })))
    }

    fn error(&self, cause: SyntaxErrorCause) -> SyntaxError {
        SyntaxError { line: self.line, cause }
    }

    /// Reads the value that begins with `event`, inside `depth` lists and maps.
    fn read_value(&mut self, event: Event<'t>, depth: usize) -> Result<Value, SyntaxError> {
        let (value, anchor) = match event {
            Event::Scalar { value: text, style: ScalarStyle::Plain { .. }, anchor_id: anchor, tag: None, .. }
                if self.scalars == Scalars::Marked =>
            {
                // An empty document has no value.
                let value = if depth == 0 && text.is_empty() { Value::Null } else { format!("{PLAIN}{text}").into() };
                (value, anchor)
            }
            Event::Scalar { value: text, style, anchor_id: anchor, tag, .. } => {
                let scalar = self.resolve(text, style, tag.as_deref())?;
                match scalar.into_value().map_err(|cause| self.error(cause))? {
                    Value::String(text) if self.scalars == Scalars::Marked => {
                        (format!("{QUOTED}{text}").into(), anchor)
                    }
                    value => (value, anchor),
                }
            }
            Event::SequenceStart { anchor_id: anchor, .. } => (self.read_sequence(depth + 1)?, anchor),
            Event::MappingStart { anchor_id: anchor, .. } => (self.read_mapping(depth + 1)?, anchor),
            Event::Alias { anchor_id: anchor, .. } => (self.expand(anchor, depth)?, 0),
            _ => (Value::Null, 0),
        };
        if anchor != 0 {
            let (size, depth) = measure(&value);
            self.anchors.insert(anchor, Anchored { value: value.clone(), size, depth });
        }
        Ok(value)
    }

    fn resolve(&self, text: Cow<'t, str>, style: ScalarStyle, tag: Option<&Tag>) -> Result<Scalar<'t>, SyntaxError> {
        if self.has_replacements && text.contains(char::REPLACEMENT_CHARACTER) {
            return Err(self.error(SyntaxErrorCause::Encoding));
        }
        Scalar::resolve(text, matches!(style, ScalarStyle::Plain { .. }), tag).map_err(|cause| self.error(cause))
    }

    fn expand(&mut self, anchor: usize, depth: usize) -> Result<Value, SyntaxError> {
        let Some(anchored) = self.anchors.get(&anchor) else { return Err(self.error(SyntaxErrorCause::Recursion)) };
        self.expansion += anchored.size;
        if self.expansion > EXPANSION_MAX {
            return Err(self.error(SyntaxErrorCause::Expansion));
        }
        if depth + anchored.depth > DEPTH_MAX {
            return Err(self.error(SyntaxErrorCause::Depth));
        }
        Ok(anchored.value.clone())
    }

    fn read_sequence(&mut self, depth: usize) -> Result<Value, SyntaxError> {
        self.check_depth(depth)?;
        let mut items = Vec::new();
        loop {
            let reported = self.duplicates.len();
            let Some((event, _)) = self.next_item()? else { return Ok(items.into()) };
            let item = self.read_value(event, depth)?;
            prefix_items(&mut self.duplicates, reported, items.len());
            items.push(item);
        }
    }

    fn read_mapping(&mut self, depth: usize) -> Result<Value, SyntaxError> {
        self.check_depth(depth)?;
        let mut mapping = Mapping::default();
        while let Some((event, span)) = self.next_item()? {
            let merges = is_merge(&event);
            let key = if merges { String::new() } else { self.read_key(event, &span)? };
            let reported = self.duplicates.len();
            let Some((event, _)) = self.next_event()? else { break };
            let line = self.line;
            let value = self.read_value(event, depth)?;
            if merges {
                mapping.merge(value).map_err(|cause| SyntaxError { line, cause })?;
                continue;
            }
            prefix_paths(&mut self.duplicates, reported, &key);
            if mapping.entries.contains_key(&key) && !mapping.merged.remove(&key) && !self.duplicates.contains(&key) {
                add_path(&mut self.duplicates, &key);
            }
            mapping.entries.insert(key, value);
        }
        Ok(mapping.entries.into())
    }

    fn check_depth(&self, depth: usize) -> Result<(), SyntaxError> {
        if depth > DEPTH_MAX { Err(self.error(SyntaxErrorCause::Depth)) } else { Ok(()) }
    }

    fn read_key(&mut self, event: Event<'t>, span: &Span) -> Result<String, SyntaxError> {
        let cause = match event {
            Event::Scalar { value: text, style: ScalarStyle::Plain { .. }, .. }
                if span.start.col() == 0 && text.starts_with("---") =>
            {
                SyntaxErrorCause::Separator(text.into_owned())
            }
            Event::Scalar { value: text, style, anchor_id: anchor, tag, .. } => {
                let scalar = self.resolve(text, style, tag.as_deref())?;
                if anchor != 0
                    && let Ok(value) = scalar.clone().into_value()
                {
                    let (size, depth) = measure(&value);
                    self.anchors.insert(anchor, Anchored { value, size, depth });
                }
                return scalar.into_key().map_err(|cause| self.error(cause));
            }
            Event::Alias { anchor_id: anchor, .. } => match self.expand(anchor, 0)? {
                Value::String(text) => return Ok(text),
                value @ (Value::Bool(_) | Value::Number(_)) => return Ok(value.to_string()),
                _ => SyntaxErrorCause::Key("an alias of a list, a map or null"),
            },
            Event::SequenceStart { .. } => SyntaxErrorCause::Key("a list"),
            _ => SyntaxErrorCause::Key("a map"),
        };
        Err(self.error(cause))
    }
}

impl Mapping {
    /// Sets the entries of a map, or of several of which the first ones win. As in Kubernetes, they replace entries
    /// that were written before the merge, too.
    fn merge(&mut self, value: Value) -> Result<(), SyntaxErrorCause> {
        let maps = match value {
            Value::Array(maps) => maps,
            value => vec![value],
        };
        for map in maps.into_iter().rev() {
            let Value::Object(map) = map else { return Err(SyntaxErrorCause::Merge) };
            self.merged.extend(map.keys().cloned());
            self.entries.extend(map);
        }
        Ok(())
    }
}

fn is_merge(event: &Event<'_>) -> bool {
    match event {
        Event::Scalar { value, style: ScalarStyle::Plain { .. }, tag: None, .. } => value == "<<",
        Event::Scalar { value, tag: Some(tag), .. } => value == "<<" && core_name(tag).as_deref() == Some("merge"),
        _ => false,
    }
}

/// Returns the number of values and bytes of text in a value, and how deep its lists and maps are nested.
fn measure(value: &Value) -> (usize, usize) {
    let inside = |total: (usize, usize), (text, value): (usize, &Value)| {
        let (size, depth) = measure(value);
        (total.0 + text + size, total.1.max(depth + 1))
    };
    match value {
        Value::String(text) => (1 + text.len(), 0),
        Value::Array(items) => items.iter().map(|item| (0, item)).fold((1, 1), inside),
        Value::Object(map) => map.iter().map(|(key, item)| (key.len(), item)).fold((1, 1), inside),
        Value::Null | Value::Bool(_) | Value::Number(_) => (1, 0),
    }
}
