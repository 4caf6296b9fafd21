//! Scopes of a quota: the pods or claims that it counts.

use std::collections::BTreeSet;

use serde_json::Value;
use std_ext::CollectBTree;

use crate::json;
use crate::meta::Resource;
use crate::pod_requests::{QosClass, qos_class};
use crate::selector::{Operator, Requirement};

/// The scopes of a quota with this spec, as requirements on a label with the scope's name.
pub(super) fn of_quota(spec: &Value) -> Vec<Requirement> {
    let listed = json::items(spec, "/scopes").iter().filter_map(Value::as_str);
    let listed = listed.map(|scope| Requirement { key: scope.to_owned(), operator: Operator::Exists });
    let selected = json::items(spec, "/scopeSelector/matchExpressions").iter().map(|expression| {
        let values = json::items(expression, "/values").iter().filter_map(Value::as_str);
        let values: BTreeSet<String> = values.map(str::to_owned).collect_btree();
        let operator = match json::text(expression, "/operator") {
            "In" => Operator::In(values),
            "NotIn" => Operator::NotIn(values),
            "DoesNotExist" => Operator::DoesNotExist,
            _ => Operator::Exists,
        };
        Requirement { key: json::text(expression, "/scopeName").to_owned(), operator }
    });
    listed.chain(selected).collect()
}

/// Whether an object is in all the scopes. Only pods and claims are in any.
pub(super) fn includes(scopes: &[Requirement], resource: &Resource, object: &Value) -> bool {
    scopes.iter().all(|scope| match (&*resource.group, &*resource.plural) {
        ("", "pods") => has_pod(scope, &object["spec"]),
        ("", "persistentvolumeclaims") => has_claim(scope, object),
        _ => false,
    })
}

fn has_pod(scope: &Requirement, spec: &Value) -> bool {
    match scope.key.as_str() {
        "Terminating" => is_terminating(spec),
        "NotTerminating" => !is_terminating(spec),
        "BestEffort" => qos_class(spec) == QosClass::BestEffort,
        "NotBestEffort" => qos_class(spec) != QosClass::BestEffort,
        "PriorityClass" => scope.matches(Some(json::text(spec, "/priorityClassName")).filter(|name| !name.is_empty())),
        "CrossNamespacePodAffinity" => has_affinity_across_namespaces(spec),
        _ => false,
    }
}

/// Whether a pod with this spec ends by itself after some time.
#[must_use]
pub fn is_terminating(spec: &Value) -> bool {
    spec["activeDeadlineSeconds"].as_i64().is_some_and(|seconds| seconds >= 0)
}

fn has_affinity_across_namespaces(spec: &Value) -> bool {
    const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
    const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
    let names_namespaces =
        |term: &Value| !json::items(term, "/namespaces").is_empty() || !term["namespaceSelector"].is_null();
    ["podAffinity", "podAntiAffinity"].iter().any(|kind| {
        let affinity = &spec["affinity"][*kind];
        json::items(&affinity[REQUIRED], "").iter().any(names_namespaces)
            || json::items(&affinity[PREFERRED], "").iter().any(|term| names_namespaces(&term["podAffinityTerm"]))
    })
}

fn has_claim(scope: &Requirement, claim: &Value) -> bool {
    const CLASSES: [&str; 3] = [
        "/spec/volumeAttributesClassName",
        "/status/currentVolumeAttributesClassName",
        "/status/modifyVolumeStatus/targetVolumeAttributesClassName",
    ];
    let mut classes = CLASSES.iter().map(|at| json::text(claim, at)).filter(|class| !class.is_empty()).peekable();
    scope.key == "VolumeAttributesClass"
        && if classes.peek().is_none() { scope.matches(None) } else { classes.any(|class| scope.matches(Some(class))) }
}
