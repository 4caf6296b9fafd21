//! Sandbox of a new pod (plug-in `RuntimeClass`): its class must exist, and adds overhead, node labels and tolerations.

use std::collections::BTreeMap;

use api::quantity::Quantity;
use api::runtime_class::BUILT_IN;
use api::status::Status;
use serde_json::{Map, Value, json};
use std_ext::CollectBTree;

use super::{AdmissionResult, Review, mirror};
use api::operation::Operation;

/// Checks the class of a new pod, and adds to the pod what the class demands.
pub(super) fn apply_class(review: &Review<'_>, pod: &mut Value, _: &mut AdmissionResult) -> Result<(), Status> {
    if review.operation != Operation::Create || !review.is_about("", "pods") || mirror::is_mirror(pod) {
        return Ok(());
    }
    let name = review.object_name(pod).to_owned();
    let forbidden = |why: String| Status::forbidden(&review.request.kind.resource(), &name, &why);
    let Some(spec) = pod.get_mut("spec").and_then(Value::as_object_mut) else { return Ok(()) };
    let class_name = spec.get("runtimeClassName").and_then(Value::as_str).unwrap_or_default();
    let class = match review.view.find("node.k8s.io", "runtimeclasses", "", class_name) {
        Some(record) => record.decode()?,
        None if class_name.is_empty() || BUILT_IN.contains(&class_name) => Value::Null,
        None => return Err(forbidden(format!("pod rejected: RuntimeClass \"{class_name}\" not found"))),
    };
    merge(spec, &class).map_err(forbidden)
}

fn merge(spec: &mut Map<String, Value>, class: &Value) -> Result<(), String> {
    let own = spec.get("overhead").filter(|overhead| !overhead.is_null());
    match (own, &class["overhead"]["podFixed"]) {
        (None, Value::Null) => {}
        (Some(_), Value::Null) => {
            return Err("pod rejected: Pod Overhead set without corresponding RuntimeClass defined Overhead".to_owned());
        }
        (Some(own), fixed) if amounts(own) != amounts(fixed) => {
            return Err("pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead".to_owned());
        }
        (_, fixed) => drop(spec.insert("overhead".to_owned(), fixed.clone())),
    }
    let scheduling = &class["scheduling"];
    if let Some(labels) = scheduling["nodeSelector"].as_object() {
        let selector = spec.entry("nodeSelector").or_insert(Value::Null);
        for (key, value) in labels {
            let value = value.as_str().unwrap_or_default();
            if let Some(own) = selector[key].as_str().filter(|own| *own != value) {
                return Err(format!(
                    "conflict: runtimeClass.scheduling.nodeSelector[{key}] = {value}; pod.spec.nodeSelector[{key}] = {own}"
                ));
            }
            selector[key] = value.into();
        }
    }
    if let Some(added) = scheduling["tolerations"].as_array() {
        let own = spec.get("tolerations").and_then(Value::as_array).into_iter().flatten();
        let merged = merge_tolerations(&own.chain(added).collect::<Vec<_>>());
        spec.insert("tolerations".to_owned(), merged);
    }
    Ok(())
}

fn amounts(list: &Value) -> BTreeMap<&String, Option<Quantity>> {
    list.as_object()
        .into_iter()
        .flatten()
        .map(|(name, amount)| (name, Quantity::from_value(amount).ok()))
        .collect_btree()
}

/// Leaves out tolerations that another one includes; of equal ones the first stays.
fn merge_tolerations(all: &[&Value]) -> Value {
    let mut merged: Vec<&Value> = Vec::new();
    for (at, toleration) in all.iter().enumerate() {
        let is_included = merged.iter().any(|kept| includes(kept, toleration))
            || all[at + 1..].iter().any(|later| later != toleration && includes(later, toleration));
        if !is_included {
            merged.push(toleration);
        }
    }
    json!(merged)
}

/// Whether a toleration matches every taint that the other one matches, for at least as long.
fn includes(toleration: &Value, other: &Value) -> bool {
    let text = |toleration: &Value, field: &str| toleration[field].as_str().unwrap_or_default().to_owned();
    let exists = text(toleration, "operator") == "Exists";
    let (key, effect) = (text(toleration, "key"), text(toleration, "effect"));
    let seconds = toleration["tolerationSeconds"].as_i64().filter(|_| effect == "NoExecute");
    let lasts = seconds.is_none_or(|seconds| other["tolerationSeconds"].as_i64().is_some_and(|other| other <= seconds));
    let same_value = text(other, "operator") != "Exists" && text(toleration, "value") == text(other, "value");
    toleration == other
        || (key == text(other, "key") || (key.is_empty() && exists))
            && (effect == text(other, "effect") || effect.is_empty())
            && lasts
            && (exists || same_value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(mut spec: Value, class: &Value, expected: Result<Value, &str>) {
        let merged = merge(spec.as_object_mut().unwrap(), class).map(|()| spec);
        assert_eq!(merged, expected.map_err(str::to_owned));
    }

    /// Requests to Kubernetes 1.34 and its answers.
    #[test]
    fn a_class_adds_overhead_and_scheduling() {
        let class = json!({
            "overhead": {"podFixed": {"memory": "64Mi", "cpu": "100m"}},
            "scheduling": {"nodeSelector": {"os": "linux"}, "tolerations": [
                {"key": "sandbox", "operator": "Equal", "value": "gvisor", "effect": "NoSchedule"},
                {"key": "not-ready", "operator": "Exists", "effect": "NoExecute"},
            ]},
        });
        let default =
            |key: &str| json!({"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300});
        let added = class["scheduling"]["tolerations"].clone();
        let overhead = class["overhead"]["podFixed"].clone();
        check(
            json!({"tolerations": [default("not-ready"), default("unreachable")]}),
            &class,
            Ok(json!({
                "overhead": overhead, "nodeSelector": {"os": "linux"},
                "tolerations": [default("unreachable"), added[0], added[1]],
            })),
        );
        let wide = json!({"key": "sandbox", "operator": "Exists"});
        check(
            json!({"overhead": {"memory": "65536Ki", "cpu": "0.1"}, "nodeSelector": {"a": "b"}, "tolerations": [wide]}),
            &class,
            Ok(
                json!({"overhead": overhead, "nodeSelector": {"a": "b", "os": "linux"}, "tolerations": [wide, added[1]]}),
            ),
        );
        check(
            json!({"overhead": {"memory": "1Mi"}}),
            &class,
            Err("pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead"),
        );
        check(
            json!({"nodeSelector": {"os": "windows"}}),
            &class,
            Err("conflict: runtimeClass.scheduling.nodeSelector[os] = linux; pod.spec.nodeSelector[os] = windows"),
        );
    }

    #[test]
    fn without_a_class_nothing_changes_and_overhead_is_refused() {
        check(json!({"containers": []}), &Value::Null, Ok(json!({"containers": []})));
        check(
            json!({"overhead": {"memory": "1Mi"}}),
            &json!({"handler": "runc"}),
            Err("pod rejected: Pod Overhead set without corresponding RuntimeClass defined Overhead"),
        );
    }
}
