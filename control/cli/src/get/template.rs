//! JSONPath in kubectl's arguments: templates, custom columns and sort keys.

use std::cmp::Ordering;
use std::str::FromStr;

use api::quantity::Quantity;
use api_kinds::json_path::JsonPath;
use serde_json::Value;

/// Maximum nesting of `{range}`.
const DEPTH_MAX: usize = 16;

/// A path to a field, with or without braces.
#[derive(Clone, Debug, PartialEq)]
pub struct FieldPath(JsonPath);

impl FromStr for FieldPath {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let path = text.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')).unwrap_or(text);
        let dot = if path.starts_with(['.', '$', '@', '[']) { "" } else { "." };
        JsonPath::parse(&format!("{dot}{path}")).map(Self).ok_or_else(|| format!("{text:?} is not a valid JSONPath"))
    }
}

impl FieldPath {
    /// Orders two objects by this field. Objects without it come first.
    pub(super) fn compare(&self, left: &Value, right: &Value) -> Ordering {
        let key = |object: &Value| {
            let value = self.0.all(object).into_iter().find(|value| !value.is_null()).map(plain);
            (value.as_ref().and_then(|text| text.parse::<Quantity>().ok()), value)
        };
        key(left).cmp(&key(right))
    }

    fn join(&self, object: &Value, separator: &str) -> String {
        self.0.all(object).into_iter().map(plain).collect::<Vec<_>>().join(separator)
    }
}

/// Formats a value as JSON, but a string without quotes.
pub(super) fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// A column of `-o custom-columns`.
#[derive(Clone, Debug, PartialEq)]
pub struct Column {
    pub(super) title: String,
    path: FieldPath,
}

impl FromStr for Column {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (title, path) = text.split_once(':').ok_or_else(|| format!("expected TITLE:PATH instead of {text:?}"))?;
        Ok(Self { title: title.to_owned(), path: path.parse()? })
    }
}

impl Column {
    pub(super) fn cell(&self, object: &Value) -> String {
        Some(self.path.join(object, ",")).filter(|cell| !cell.is_empty()).unwrap_or_else(|| "<none>".to_owned())
    }
}

/// The template of `-o jsonpath`: text with `{PATH}`, `{"STRING"}` and `{range PATH}…{end}`.
#[derive(Clone, Debug, PartialEq)]
pub struct Template(Vec<Segment>);

#[derive(Clone, Debug, PartialEq)]
enum Segment {
    Text(String),
    Path(FieldPath),
    Range(FieldPath, Template),
}

impl FromStr for Template {
    type Err = String;

    fn from_str(mut text: &str) -> Result<Self, String> {
        Self::parse(&mut text, 0)
    }
}

impl Template {
    /// Parses up to the end of the text, or within `depth` ranges up to the next `{end}`.
    fn parse(rest: &mut &str, depth: usize) -> Result<Self, String> {
        let mut segments = Vec::new();
        while let Some((text, after)) = rest.split_once('{') {
            let end = closing_brace(after).ok_or("a { is not closed")?;
            let action = after[..end].trim();
            *rest = &after[end + 1..];

            segments.push(Segment::Text(text.to_owned()));
            segments.push(match action.strip_prefix("range ") {
                Some(_) if depth == DEPTH_MAX => return Err(format!("more than {DEPTH_MAX} nested ranges")),
                Some(path) => Segment::Range(path.trim().parse()?, Self::parse(rest, depth + 1)?),
                None if action == "end" && depth == 0 => return Err("{end} without {range}".to_owned()),
                None if action == "end" => return Ok(Self(segments)),
                None if action.starts_with(['"', '\'']) => Segment::Text(unquote(action)?),
                None => Segment::Path(action.parse()?),
            });
        }
        segments.push(Segment::Text(std::mem::take(rest).to_owned()));
        Ok(Self(segments))
    }

    /// Returns the text for an object. Missing fields are left out.
    pub(super) fn render(&self, object: &Value) -> String {
        let render = |segment: &Segment| match segment {
            Segment::Text(text) => text.clone(),
            Segment::Path(path) => path.join(object, " "),
            Segment::Range(path, body) => path.0.all(object).into_iter().map(|item| body.render(item)).collect(),
        };
        self.0.iter().map(render).collect()
    }
}

/// Finds the first `}` outside of quotes.
fn closing_brace(text: &str) -> Option<usize> {
    let mut quote = None;
    let mut letters = text.char_indices();
    while let Some((index, letter)) = letters.next() {
        match (letter, quote) {
            ('}', None) => return Some(index),
            ('"' | '\'', None) => quote = Some(letter),
            ('\\', _) => drop(letters.next()),
            _ if quote == Some(letter) => quote = None,
            _ => {}
        }
    }
    None
}

fn unquote(literal: &str) -> Result<String, String> {
    let single = literal.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\''));
    let double = single.map_or_else(|| literal.to_owned(), |text| format!("\"{}\"", text.replace('"', "\\\"")));
    serde_json::from_str(&double).map_err(|_| format!("{literal} is not a valid string"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn templates_have_paths_strings_and_ranges() {
        let list = json!({"items": [{"name": "a", "ports": [1, 2]}, {"name": "b"}]});
        let render = |text: &str| text.parse::<Template>().map(|template| template.render(&list));
        assert_eq!(render("{.items[*].name}, {.items[0].ports}{.absent}").unwrap(), "a b, [1,2]");
        assert_eq!(render(r#"{range .items[*]}{.name}{"}\t"}{.ports[*]}{'\n'}{end}."#).unwrap(), "a}\t1 2\nb}\t\n.");
        for wrong in ["{.items", "{end}", "{.items[}"] {
            assert!(render(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn numbers_and_quantities_are_sorted_by_value() {
        let path: FieldPath = "size".parse().unwrap();
        for (small, large) in [(json!(9), json!(10)), (json!("2Mi"), json!("1Gi")), (json!(null), json!("a"))] {
            assert_eq!(path.compare(&json!({"size": small}), &json!({"size": large})), Ordering::Less);
        }
    }
}
