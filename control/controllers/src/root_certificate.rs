//! Creates the ConfigMap in every namespace with which pods verify the API server.

use api::change::Change;
use api::meta::{Key, Resource, Timestamp};
use api::view::{Event, View};
use serde_json::{Value, json};

use crate::decision::{Decision, DecodeError};
use crate::objects::patch;

const NAME: &str = "kube-root-ca.crt";
/// Annotation with a text for people, and the text.
const DESCRIPTION: (&str, &str) = (
    "kubernetes.io/description",
    "CA bundle that pods use to verify the API server. Do not use it for any other purpose.",
);

pub(crate) fn due(_view: &View, event: &Event) -> Vec<Key> {
    let Some(key) = event.key() else { return Vec::new() };
    if key.is_resource("", "namespaces") {
        vec![key.clone()]
    } else if key.is_resource("", "configmaps") && key.name() == NAME {
        Key::new(&Resource::new("", "namespaces"), "", key.namespace()).into_iter().collect()
    } else {
        Vec::new()
    }
}

pub(crate) fn decide(view: &View, key: &Key, _now: Timestamp) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    if view.get(key).is_none_or(|namespace| namespace.header.deletion.is_some()) {
        return Ok(decision);
    }
    let (annotation, text) = DESCRIPTION;
    if let Some(record) = view.find("", "configmaps", key.name(), NAME) {
        if record.decode::<Value>()?["metadata"]["annotations"][annotation].is_null() {
            decision.change(patch(record, None, json!({"metadata": {"annotations": {annotation: text}}})));
        }
    } else {
        // The server adds the certificate, which only it knows.
        let metadata = json!({"name": NAME, "namespace": key.name(), "annotations": {annotation: text}});
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata});
        decision.change(Change::Create { resource: Resource::new("", "configmaps"), object });
    }
    Ok(decision)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::test_support::{NOW, at, key, lines, view};

    #[test]
    fn every_active_namespace_gets_the_certificate_of_the_server() {
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "team"}});
        let mut ending = namespace.clone();
        ending["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        let mut map = json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": super::NAME, "namespace": "team"}});
        let decide =
            |objects| lines(&super::decide(&view(objects), &key("", "namespaces", "", "team"), at(NOW)).unwrap());
        assert_eq!(decide(vec![namespace.clone()]), ["create configmaps kube-root"]);
        assert_eq!(decide(vec![namespace.clone(), map.clone()]).len(), 1, "the description comes back");
        map["metadata"]["annotations"] = json!({super::DESCRIPTION.0: "another text"});
        assert_eq!(decide(vec![namespace, map]), [] as [&str; 0]);
        assert_eq!(decide(vec![ending]), [] as [&str; 0]);
    }
}
