//! Terminating namespaces accept no new objects. Controllers do not try to create any, and a refusal is no failure.

use api::change::Change;
use api::status::Status;
use api::view::View;

/// Whether a change would create an object or an event in a terminating namespace.
pub(crate) fn would_be_refused(view: &View, change: &Change) -> bool {
    let namespace = match change {
        Change::Create { object, .. } => api::json::text(object, "/metadata/namespace"),
        Change::Event { about, .. } => about.namespace(),
        Change::Patch { .. } | Change::Delete { .. } | Change::Bind { .. } | Change::FinalizeNamespace { .. } => "",
    };
    !namespace.is_empty()
        && view.find("", "namespaces", "", namespace).is_some_and(|found| found.header.deletion.is_some())
}

/// Whether a change was refused because its namespace began to terminate after the decision.
pub(crate) fn is_refusal(status: &Status) -> bool {
    status
        .details
        .as_ref()
        .is_some_and(|details| details.causes.iter().any(|cause| cause.reason == "NamespaceTerminating"))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use api::meta::{Key, Resource, Revision, Uid};
    use api::record::{Body, Header, Record};
    use serde_json::json;

    use super::*;

    #[test]
    fn only_creations_in_a_terminating_namespace_are_left_out() {
        let mut view = View::new();
        for (name, deletion) in [("active", None), ("ending", Some(1))] {
            let key = Key::new(&Resource::new("", "namespaces"), "", name).unwrap();
            let body = Body::encode(&json!({"metadata": {"name": name}})).unwrap();
            let header = Header { deletion, ..Header::plain(Uid::new(name)) };
            view.put(Arc::new(Record { key, revision: Revision(1), header, body }));
        }
        let refused = |namespace: &str| {
            let pods = Resource::new("", "pods");
            let key = Key::new(&pods, namespace, "p").unwrap();
            let changes = [
                Change::Create { resource: pods, object: json!({"metadata": {"namespace": namespace}}) },
                Change::Event {
                    about: key.clone(),
                    uid: Uid::new("u"),
                    warning: true,
                    reason: "R",
                    message: String::new(),
                },
                Change::Patch { key, subresource: None, if_revision: None, patch: json!({}) },
            ];
            changes.map(|change| would_be_refused(&view, &change))
        };
        assert_eq!(refused("active"), [false; 3]);
        assert_eq!(refused("ending"), [true, true, false]);
    }
}
