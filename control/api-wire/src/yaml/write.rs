//! Writes YAML in the style of Kubernetes.

use serde::Deserialize;
use serde_json::Value;
use serde_saphyr::SerializerOptions;

use crate::limits::text_depth;

/// Maximum depth of JSON text. It leaves room for a list of the deepest objects that earlier releases have stored.
const JSON_DEPTH_MAX: usize = 140;

/// A value that cannot be written as YAML.
#[derive(Debug, thiserror::Error)]
#[error("cannot write an object as YAML: {0}")]
pub struct WriteError(String);

/// Converts JSON text to YAML.
///
/// # Errors
/// If the text is no JSON, or is nested too deeply.
pub fn write_json(text: &[u8]) -> Result<String, WriteError> {
    if text_depth(text) > JSON_DEPTH_MAX {
        return Err(WriteError(format!("it is nested more than {JSON_DEPTH_MAX} levels deep")));
    }

    let mut reader = serde_json::Deserializer::from_slice(text);
    reader.disable_recursion_limit();
    let value = Value::deserialize(&mut reader).and_then(|value| reader.end().map(|()| value));
    write(&value.map_err(|error| WriteError(error.to_string()))?)
}

/// Writes fields by name, and quotes around texts that any version of YAML would read as something else.
///
/// # Errors
/// If the library cannot write the value.
pub fn write(value: &Value) -> Result<String, WriteError> {
    let mut options = SerializerOptions::default();
    // Long texts stay on one line.
    options.folded_wrap_chars = usize::MAX;
    let mut yaml =
        serde_saphyr::to_string_with_options(value, options).map_err(|error| WriteError(error.to_string()))?;
    if !yaml.ends_with('\n') {
        yaml.push('\n');
    }
    Ok(yaml)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Texts without spaces that YAML could take for something else.
    const WORDS: &str = "~ null y N yes Off TRUE 0755 0o17 0x1F 0b1 1_000 08 1e3 +1 .5 .inf 12:30 12:30:45 2001-01-01 << = - #a a: \
        *a &a !a @a %a | > [a {a} ,a 'a' \"a\" it's \\n --- ... \u{7f} \u{feff}a ü 😀";
    const PHRASES: [&str; 14] =
        ["", " ", "- a", "a #b", "a: b", "? a", " a", "a ", "a\nb\n", "\na", "a\n\n", "  a\n b", "\ta\tb", "a\r\nb"];

    #[test]
    fn texts_keep_their_type_in_every_version_of_yaml() {
        let object = json!({
            "kind": "ConfigMap", "apiVersion": "v1", "metadata": {"name": "y", "labels": {}, "finalizers": ["a.b/c"]},
            "data": {"a": "yes", "b": "010", "c": "1:30", "d": "line one\nline two\n", "e": "x: y", "f": "", "g": "~",
                "h": "long ".repeat(40).trim()},
            "immutable": true,
        });
        let yaml = write_json(object.to_string().as_bytes()).unwrap();
        let expected = format!(
            "apiVersion: v1\ndata:\n  a: 'yes'\n  b: '010'\n  c: '1:30'\n  d: |\n    line one\n    line two\n  e: 'x: y'\n  \
             f: ''\n  g: '~'\n  h: {}\nimmutable: true\nkind: ConfigMap\nmetadata:\n  finalizers:\n  - a.b/c\n  labels: {{}}\n  \
             name: 'y'\n",
            "long ".repeat(40).trim()
        );
        assert_eq!(yaml.replace('"', "'"), expected);
        assert!(write_json(b"{").is_err());
        assert!(write_json(&b"[".repeat(1 << 20)).is_err());
    }

    #[test]
    fn written_yaml_is_read_as_the_same_object() {
        let long = "word ".repeat(50);
        for text in WORDS.split(' ').chain(PHRASES).chain([long.as_str()]) {
            let value = json!({"a": text, "b": [text, {text: 1}], "c": {"d": {}, "e": []}, "f": [1.5, -1, true, null]});
            let yaml = write(&value).unwrap();
            let read = super::super::read_document(yaml.as_bytes());
            assert_eq!(read.unwrap_or_else(|error| panic!("{error}: {yaml}")).value, value, "{yaml}");
        }
    }
}
