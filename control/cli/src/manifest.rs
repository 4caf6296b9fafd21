//! Reads manifests from files, folders and standard input: YAML or JSON, with several documents or lists.

use std::io::Read;
use std::path::{Path, PathBuf};

use api_client::{CommandError, Result};
use api_wire::yaml;
use serde_json::Value;

/// Largest manifest that is read, in bytes. The API takes objects of up to 3 MiB, and a file may have many.
const SIZE_MAX: u64 = 256 << 20;
const NO_BREAK_SPACE: char = '\u{a0}';

/// Reads all objects of the files, in order. The files of a folder are read in alphabetical order.
///
/// # Errors
/// When a file cannot be read, or a document is not an object.
pub fn read(paths: &[PathBuf]) -> Result<Vec<Value>> {
    let mut objects = Vec::new();
    for path in paths {
        if path == Path::new("-") {
            objects.extend(parse(&read_text(std::io::stdin(), path)?, "standard input")?);
        } else {
            for file in files(path)? {
                let opened = std::fs::File::open(&file).map_err(|error| CommandError::File(file.clone(), error))?;
                objects.extend(parse(&read_text(opened, &file)?, &file.display().to_string())?);
            }
        }
    }
    if objects.is_empty() {
        return Err(CommandError::Usage("no objects passed to apply".into()));
    }
    Ok(objects)
}

/// Adds all subdirectories to the directories among `paths`, if `recursive` is set. Links are not followed.
pub(crate) fn expand(paths: &[PathBuf], recursive: bool) -> Result<Vec<PathBuf>> {
    let mut expanded = Vec::new();
    let mut pending: Vec<PathBuf> = paths.iter().rev().cloned().collect();
    while let Some(path) = pending.pop() {
        if path.starts_with("http://") || path.starts_with("https://") {
            let url = path.display();
            return Err(CommandError::Usage(format!(
                "cannot read URLs: use kubectl, or pipe `curl {url}` into `-f -`"
            )));
        }
        if recursive && path.is_dir() {
            let entries = std::fs::read_dir(&path).and_then(Iterator::collect::<std::io::Result<Vec<_>>>);
            let entries = entries.map_err(|error| CommandError::File(path.clone(), error))?;
            let directories = entries.iter().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
            let mut directories: Vec<PathBuf> = directories.map(std::fs::DirEntry::path).collect();
            directories.sort();
            pending.extend(directories.into_iter().rev());
        }
        expanded.push(path);
    }
    Ok(expanded)
}

/// Returns a hint for the error message of a YAML text that has a no-break space where its syntax needs a space. Such
/// spaces come from web pages, and look like ordinary ones.
#[must_use]
pub fn no_break_space_hint(text: &[u8]) -> Option<String> {
    let is_suspect =
        |line: &str| line.trim_start_matches([' ', '-']).starts_with(NO_BREAK_SPACE) || line.contains(":\u{a0}");
    let index = String::from_utf8_lossy(text).lines().position(is_suspect)?;
    Some(format!("line {} has a no-break space (U+00A0): replace it with an ordinary space", index + 1))
}

/// Whether a key begins with a no-break space, which was meant as indentation.
fn has_indented_key(value: &Value) -> bool {
    match value {
        Value::Object(fields) => {
            fields.iter().any(|(key, value)| key.starts_with(NO_BREAK_SPACE) || has_indented_key(value))
        }
        Value::Array(items) => items.iter().any(has_indented_key),
        _ => false,
    }
}

fn read_text(source: impl Read, path: &Path) -> Result<Vec<u8>> {
    let mut text = Vec::new();
    let read = source.take(SIZE_MAX + 1).read_to_end(&mut text);
    read.map_err(|error| CommandError::File(path.to_owned(), error))?;
    if text.len() as u64 > SIZE_MAX {
        let (path, most) = (path.display(), SIZE_MAX >> 20);
        return Err(CommandError::Usage(format!("{path} is larger than {most} MiB: split it into several files")));
    }
    Ok(text)
}

fn files(path: &Path) -> Result<Vec<PathBuf>> {
    let failed = |error| CommandError::File(path.to_owned(), error);
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut files = Vec::new();
    for entry in std::fs::read_dir(path).map_err(failed)? {
        let file = entry.map_err(failed)?.path();
        if matches!(file.extension().and_then(|extension| extension.to_str()), Some("yaml" | "yml" | "json"))
            && !file.is_dir()
        {
            files.push(file);
        }
    }
    files.sort();
    Ok(files)
}

/// Parses the objects of a text. `origin` names the text in messages.
///
/// # Errors
/// When a document is malformed or not an object.
pub fn parse(text: &[u8], origin: &str) -> Result<Vec<Value>> {
    let hint = || no_break_space_hint(text).map(|hint| format!("; {hint}")).unwrap_or_default();
    let documents = yaml::read_documents(text)
        .map_err(|error| CommandError::Usage(format!("error parsing {origin}: {error}{}", hint())))?;
    let mut objects = Vec::new();
    for yaml::Document { value, line, .. } in documents {
        let invalid =
            |cause: &str| CommandError::Usage(format!("error validating {origin}: line {line}: {cause}{}", hint()));
        if has_indented_key(&value) {
            return Err(invalid("a key begins with a no-break space"));
        }
        if !value.is_object() {
            return Err(invalid("a document must be an object with apiVersion and kind"));
        }
        for object in items(value) {
            for field in ["apiVersion", "kind"] {
                if object.get(field).and_then(Value::as_str).is_none_or(str::is_empty) {
                    return Err(invalid(&format!("{field} not set")));
                }
            }
            objects.push(object);
        }
    }
    Ok(objects)
}

/// Returns the objects of a list, or the object itself. Items of a `PodList` may omit that they are pods.
fn items(mut object: Value) -> Vec<Value> {
    let Some(Value::Array(items)) = object.get_mut("items") else { return vec![object] };
    let mut items = std::mem::take(items);
    let kind = object["kind"].as_str().and_then(|kind| kind.strip_suffix("List")).filter(|kind| !kind.is_empty());
    for item in items.iter_mut().filter_map(Value::as_object_mut) {
        if let Some(kind) = kind
            && !item.contains_key("kind")
            && !item.contains_key("apiVersion")
        {
            item.insert("kind".into(), kind.into());
            item.insert("apiVersion".into(), object["apiVersion"].clone());
        }
    }
    items
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kinds(text: &str) -> Vec<String> {
        let objects = parse(text.as_bytes(), "x").unwrap();
        objects.iter().map(|object| format!("{}/{}", object["apiVersion"], object["kind"]).replace('"', "")).collect()
    }

    #[test]
    fn documents_and_lists_are_split_into_objects() {
        let text = "---\napiVersion: v1\nkind: A\n---\n# nothing\n---\napiVersion: v1\nkind: List\nitems:\n- apiVersion: v1\n  kind: B\n";
        assert_eq!(kinds(text), ["v1/A", "v1/B"]);
        assert_eq!(kinds(r#"{"apiVersion":"v1","kind":"A"}{"apiVersion":"v2","kind":"B"}"#), ["v1/A", "v2/B"]);
        assert_eq!(kinds("apiVersion: v1\nkind: PodList\nitems: [{metadata: {name: a}}]\n"), ["v1/Pod"]);
        assert_eq!(kinds("apiVersion: v1\nkind: List\nitems: []\n"), [""; 0]);
    }

    #[test]
    fn a_no_break_space_is_named() {
        for (text, line) in
            [("apiVersion: v1\nkind: A\nmetadata:\n\u{a0} name: a\n", 4), ("apiVersion: v1\nkind:\u{a0}A\n", 2)]
        {
            let error = parse(text.as_bytes(), "f.yaml").unwrap_err().to_string();
            assert!(error.contains(&format!("line {line} has a no-break space (U+00A0)")), "{error}");
        }
        assert_eq!(kinds("apiVersion: v1\nkind: A\ntext: |\n  \u{a0}kept\n"), ["v1/A"]);
    }

    #[test]
    fn an_error_names_file_line_and_cause() {
        let refused = |text: &str, message: &str| {
            assert_eq!(parse(text.as_bytes(), "f.yaml").unwrap_err().to_string(), message);
        };
        refused("a: 1\n---\nkind: A\n", "error validating f.yaml: line 1: apiVersion not set");
        refused("\n- 1\n", "error validating f.yaml: line 2: a document must be an object with apiVersion and kind");
        refused(
            "kind: A\nmetadata:\n\tname: b\n",
            "error parsing f.yaml: line 3: a tab is used for indentation; YAML allows only spaces",
        );
    }
}
