//! Positions of fields in YAML or JSON text, for messages about them.

use std::collections::BTreeMap;

use granit_parser::{Event, Parser};
use std_ext::CollectBTree;

/// Longest path that is looked for, in bytes. It bounds the work for each key of a text.
const PATH_MAX: usize = 1024;

/// The position of a key in a text.
#[derive(Debug)]
pub(crate) struct Occurrence {
    /// Increases from each key of the text to the next.
    pub(crate) order: usize,
    /// Line, from 1 on.
    pub(crate) line: usize,
    pub(crate) key: String,
}

/// The next thing in a list or map.
enum Expected {
    Item(usize),
    Key,
    Value,
}

/// Returns the line of a field, from 1 on. Its path looks like `a.b[2].c`.
pub(super) fn line_of(text: &str, path: &str) -> Option<usize> {
    Some(occurrences(text, [path]).get(path)?.first()?.line)
}

/// Returns the first two occurrences of each field.
pub(crate) fn occurrences<'a>(
    text: &str,
    paths: impl IntoIterator<Item = &'a str>,
) -> BTreeMap<String, Vec<Occurrence>> {
    let paths = paths.into_iter().filter(|path| path.len() <= PATH_MAX);
    let mut found: BTreeMap<_, Vec<Occurrence>> = paths.map(|path| (path.to_owned(), Vec::new())).collect_btree();
    let mut path = String::new();
    // The open lists and maps, each with the length of its own path.
    let mut open: Vec<(Expected, usize)> = Vec::new();

    for (order, (event, span)) in Parser::new_from_str(text).map_while(Result::ok).enumerate() {
        let (scalar, opened) = match &event {
            Event::SequenceStart { .. } => ("", Some(Expected::Item(0))),
            Event::MappingStart { .. } => ("", Some(Expected::Key)),
            Event::Scalar { value: scalar, .. } => (&**scalar, None),
            Event::Alias { .. } => ("", None),
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                open.pop();
                continue;
            }
            _ => continue,
        };
        match open.last_mut() {
            Some((Expected::Item(index), length)) => {
                path.truncate(*length);
                path.push_str(&format!("[{index}]"));
                *index += 1;
            }
            Some((expected @ Expected::Key, length)) => {
                path.truncate(*length);
                path.extend([if *length == 0 { "" } else { "." }, scalar]);
                if let Some(earlier) = found.get_mut(&path).filter(|earlier| earlier.len() < 2) {
                    earlier.push(Occurrence { order, line: span.start.line(), key: scalar.to_owned() });
                }
                *expected = Expected::Value;
            }
            Some((expected @ Expected::Value, _)) => *expected = Expected::Key,
            None => path.clear(),
        }
        open.extend(opened.map(|expected| (expected, path.len())));
    }
    found
}
