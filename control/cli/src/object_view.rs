//! A view of single objects, for commands that decide as the control plane does.

use api::kind::Kind;
use api::view::View;
use serde_json::Value;

/// Adds an object of a kind to a view. One without a valid name is left out.
pub fn put(view: &mut View, kind: &Kind, object: &Value) {
    if let Some(record) = api::header::unstored_record(kind, object) {
        view.put(record);
    }
}
