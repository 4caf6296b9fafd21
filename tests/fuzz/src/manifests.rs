//! Files of YAML and JSON.

use api_wire::yaml::{Document, read_documents};
use serde_json::Value;

fn values(documents: Vec<Document>) -> Vec<Value> {
    documents.into_iter().map(|document| document.value).collect()
}

/// The objects of a file are those that it has as JSON, one after another, and in another encoding.
pub(crate) fn file(data: &[u8]) {
    let Ok(documents) = read_documents(data) else { return };
    assert!(documents.iter().map(|document| document.line).is_sorted());
    let mut objects = values(documents);
    if let Ok(text) = std::str::from_utf8(data)
        && !text.starts_with('\u{feff}')
    {
        let utf_16 = std::iter::once(0xfeff).chain(text.encode_utf16()).flat_map(u16::to_le_bytes);
        let again = read_documents(&utf_16.collect::<Vec<u8>>()).expect("the encoding does not matter");
        assert_eq!(values(again), objects);
    }
    objects.retain(Value::is_object);
    let json: String = objects.iter().map(Value::to_string).collect();
    assert_eq!(values(read_documents(json.as_bytes()).expect("this is JSON")), objects);
}
