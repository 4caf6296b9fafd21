//! `matchLabelKeys` and `mismatchLabelKeys`: keys whose values a new pod takes from its own labels (KEP-3243, KEP-3633).
//!
//! The server adds them to the selectors, so that the scheduler only has to read these.

use api::json::{items, items_mut, nested_mut, object_entry};
use serde_json::{Value, json};

/// Adds the pod's own labels to the selectors of its affinity and of its spread constraints.
pub(crate) fn add_own_labels(pod: &mut Value) {
    let labels = pod["metadata"]["labels"].clone();
    let Some(spec) = pod.get_mut("spec").filter(|_| labels.is_object()) else { return };
    for constraint in items_mut(spec, "topologySpreadConstraints") {
        extend_selector(constraint, &labels);
    }
    for side in ["podAffinity", "podAntiAffinity"] {
        let Some(affinity) = nested_mut(spec, &["affinity", side]) else { continue };
        for term in items_mut(affinity, "requiredDuringSchedulingIgnoredDuringExecution") {
            extend_selector(term, &labels);
        }
        for weighted in items_mut(affinity, "preferredDuringSchedulingIgnoredDuringExecution") {
            if let Some(term) = weighted.get_mut("podAffinityTerm") {
                extend_selector(term, &labels);
            }
        }
    }
}

fn extend_selector(term: &mut Value, labels: &Value) {
    // A missing selector matches nothing, whatever is added.
    if !term["labelSelector"].is_object() {
        return;
    }
    let mut added = Vec::new();
    for (field, operator) in [("/matchLabelKeys", "In"), ("/mismatchLabelKeys", "NotIn")] {
        let pairs = items(term, field).iter().filter_map(|key| Some((key, labels.get(key.as_str()?)?)));
        added.extend(pairs.map(|(key, value)| json!({"key": key, "operator": operator, "values": [value]})));
    }
    added.retain(|expression| !items(term, "/labelSelector/matchExpressions").contains(expression));
    if added.is_empty() {
        return;
    }
    let Some(selector) = object_entry(term, "labelSelector") else { return };
    let expressions = selector.entry("matchExpressions").or_insert(Value::Null);
    if let Some(expressions) = expressions.as_array_mut() {
        expressions.extend(added);
    } else {
        *expressions = added.into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_get_the_labels_that_the_pod_has() {
        let term = json!({"labelSelector": {}, "matchLabelKeys": ["a", "none"], "mismatchLabelKeys": ["b"]});
        let nowhere = json!({"matchLabelKeys": ["a"]});
        let preferred = json!([{"weight": 1, "podAffinityTerm": term}]);
        let affinity = json!({"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}});
        let spec = json!({"topologySpreadConstraints": [term, nowhere], "affinity": affinity});
        let mut pod = json!({"metadata": {"labels": {"a": "1", "b": "2"}}, "spec": spec});
        add_own_labels(&mut pod);
        let expected = json!({"matchExpressions": [
            {"key": "a", "operator": "In", "values": ["1"]}, {"key": "b", "operator": "NotIn", "values": ["2"]}]});
        assert_eq!(pod["spec"]["topologySpreadConstraints"][0]["labelSelector"], expected);
        assert_eq!(pod["spec"]["topologySpreadConstraints"][1], nowhere);
        let term = "/spec/affinity/podAntiAffinity/preferredDuringSchedulingIgnoredDuringExecution/0/podAffinityTerm";
        assert_eq!(pod.pointer(term).unwrap()["labelSelector"], expected);
        let once = pod.clone();
        add_own_labels(&mut pod);
        assert_eq!(pod, once);
    }
}
