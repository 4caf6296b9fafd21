//! Fields of pods whose features are off by default in Kubernetes 1.34, which removes them from new objects.

use api::json::{items_mut, nested_mut};
use serde_json::Value;

/// Pod specifications in objects of all kinds that have one.
const SPECS: [&[&str]; 4] = [
    &["spec"],
    &["spec", "template", "spec"],
    &["spec", "jobTemplate", "spec", "template", "spec"],
    &["template", "spec"],
];
/// Sources of projected volumes.
const SOURCES: [&str; 2] = ["clusterTrustBundle", "podCertificate"];

/// Removes the fields from a new object. A source without its field stays, and has no files.
pub fn drop_disabled_fields(object: &mut Value) {
    for spec in SPECS {
        let Some(spec) = nested_mut(object, spec) else { continue };
        for volume in items_mut(spec, "volumes") {
            let Some(projected) = volume.get_mut("projected") else { continue };
            for source in items_mut(projected, "sources").iter_mut().filter_map(Value::as_object_mut) {
                source.retain(|name, _| !SOURCES.contains(&name.as_str()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_fields_of_disabled_features_are_removed() {
        let spec = |sources: Value| json!({"volumes": [{"name": "v", "projected": {"sources": sources}}]});
        let given =
            spec(json!([{"clusterTrustBundle": {"path": "a"}}, {"configMap": {"name": "c"}}, {"podCertificate": {}}]));
        let kept = spec(json!([{}, {"configMap": {"name": "c"}}, {}]));
        for place in ["/spec", "/spec/template/spec", "/spec/jobTemplate/spec/template/spec", "/template/spec"] {
            let object = |spec: &Value| {
                let parts = place.split('/').skip(1).collect::<Vec<_>>();
                parts.into_iter().rev().fold(spec.clone(), |inner, part| json!({part: inner}))
            };
            let mut new = object(&given);
            drop_disabled_fields(&mut new);
            assert_eq!(new, object(&kept), "{place}");
        }
        let mut other = json!({"data": {"a": "b"}, "spec": 1});
        drop_disabled_fields(&mut other);
        assert_eq!(other, json!({"data": {"a": "b"}, "spec": 1}));
    }
}
