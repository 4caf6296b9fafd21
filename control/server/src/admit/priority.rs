//! Pod priority, which is taken from the PriorityClass (plug-in `Priority`).

use api::meta::{Key, Resource};
use api::status::Status;
use api::view::View;
use serde_json::Value;

use super::{AdmissionResult, Review, mirror};
use crate::system_fields;
use api::operation::Operation;

/// API group of priority classes.
const GROUP: &str = "scheduling.k8s.io";
/// Resource of priority classes.
const PLURAL: &str = "priorityclasses";
/// Priority of pods without a class, if there is no global default.
const DEFAULT_PRIORITY: i64 = 0;
/// Preemption policy of such pods.
const DEFAULT_PREEMPTION: &str = "PreemptLowerPriority";

/// The fields of a PriorityClass that apply to its pods.
#[derive(Clone, Debug, PartialEq, Eq)]
struct PriorityClass {
    name: String,
    value: i64,
    preemption: String,
}

impl PriorityClass {
    fn of(class: &Value) -> Self {
        let policy = class["preemptionPolicy"].as_str().unwrap_or(DEFAULT_PREEMPTION);
        Self {
            name: system_fields::meta_text(class, "name").to_owned(),
            value: class["value"].as_i64().unwrap_or(DEFAULT_PRIORITY),
            preemption: policy.to_owned(),
        }
    }

    /// The values for pods without a class, if there is no global default.
    fn without_class() -> Self {
        Self { name: String::new(), value: DEFAULT_PRIORITY, preemption: DEFAULT_PREEMPTION.to_owned() }
    }
}

/// Sets the priority of a pod that names no class, in a cluster without a default class.
pub(super) fn set_default_priority(spec: &mut Value) {
    if spec["priorityClassName"].as_str().unwrap_or_default().is_empty() {
        spec["priority"] = DEFAULT_PRIORITY.into();
        spec["preemptionPolicy"] = DEFAULT_PREEMPTION.into();
    }
}

/// Sets the priority of a new pod. A changed pod keeps the values that it omits.
pub(super) fn set_pod_priority(review: &Review<'_>, pod: &mut Value, _: &mut AdmissionResult) -> Result<(), Status> {
    if !review.is_about("", "pods") || !pod["spec"].is_object() {
        return Ok(());
    }
    if let (Operation::Update, Some(old)) = (review.operation, review.old) {
        for field in ["priority", "preemptionPolicy"] {
            if pod["spec"][field].is_null() && !old["spec"][field].is_null() {
                pod["spec"][field] = old["spec"][field].clone();
            }
        }
        return Ok(());
    }
    if review.operation != Operation::Create || mirror::is_mirror(pod) {
        return Ok(());
    }
    let forbidden = |why: &str| review.forbidden(pod, why);
    let class_name = pod["spec"]["priorityClassName"].as_str().unwrap_or_default();
    let class = if class_name.is_empty() {
        global_default(review.view)?.unwrap_or_else(PriorityClass::without_class)
    } else {
        let missing = || forbidden(&format!("no PriorityClass with name {class_name} was found"));
        find_class(review.view, class_name)?.ok_or_else(missing)?
    };
    check_pod(&pod["spec"], &class).map_err(|why| forbidden(&why))?;
    let spec = &mut pod["spec"];
    spec["priority"] = class.value.into();
    spec["preemptionPolicy"] = class.preemption.into();
    if !class.name.is_empty() {
        spec["priorityClassName"] = class.name.into();
    }
    Ok(())
}

/// Refuses values that differ from those of the class.
fn check_pod(spec: &Value, class: &PriorityClass) -> Result<(), String> {
    let PriorityClass { value, preemption, .. } = class;
    let problem = "must not be provided in pod spec; priority admission controller computed";
    let source = "from the given PriorityClass name";
    match (spec["priority"].as_i64(), spec["preemptionPolicy"].as_str()) {
        (Some(provided), _) if provided != *value => {
            Err(format!("the integer value of priority ({provided}) {problem} {value} {source}"))
        }
        (_, Some(provided)) if provided != preemption => {
            Err(format!("the string value of PreemptionPolicy ({provided}) {problem} {preemption} {source}"))
        }
        _ => Ok(()),
    }
}

/// Refuses a second global default.
pub(super) fn check_class(review: &Review<'_>, class: &Value, _: &mut AdmissionResult) -> Result<(), Status> {
    if !review.writes_object() || !review.is_about(GROUP, PLURAL) || class["globalDefault"] != true {
        return Ok(());
    }
    let name = system_fields::meta_text(class, "name");
    match global_default(review.view)? {
        Some(existing) if review.operation == Operation::Create || existing.name != name => {
            let why =
                format!("PriorityClass {} is already marked as default. Only one default can exist", existing.name);
            Err(review.forbidden(class, &why))
        }
        _ => Ok(()),
    }
}

fn classes() -> Resource {
    Resource::new(GROUP, PLURAL)
}

fn find_class(view: &View, name: &str) -> Result<Option<PriorityClass>, Status> {
    // An invalid name matches no class.
    let Ok(key) = Key::new(&classes(), "", name) else { return Ok(None) };
    let class = view.get(&key).map(|record| record.decode::<Value>()).transpose()?;
    Ok(class.as_ref().map(PriorityClass::of))
}

/// The global default class. If a race created several, the one with the lowest priority.
fn global_default(view: &View) -> Result<Option<PriorityClass>, Status> {
    let mut lowest: Option<PriorityClass> = None;
    for record in view.list(&classes(), None) {
        if record.decode::<DefaultMark>()?.global_default {
            let class = PriorityClass::of(&record.decode()?);
            lowest = lowest.filter(|current| current.value <= class.value).or(Some(class));
        }
    }
    Ok(lowest)
}

/// The only field of a PriorityClass that is read for every pod.
#[derive(serde::Deserialize)]
#[serde(rename_all = "camelCase")]
struct DefaultMark {
    #[serde(default)]
    global_default: bool,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_cannot_contradict_its_priority_class() {
        let class = PriorityClass { name: "high".into(), value: 1000, preemption: "Never".into() };
        let check = |spec: Value, class: &PriorityClass, expected: Result<(), &str>| {
            assert_eq!(check_pod(&spec, class), expected.map_err(str::to_owned), "{spec}");
        };
        check(json!({}), &PriorityClass::without_class(), Ok(()));
        check(json!({"priority": 1000, "preemptionPolicy": "Never"}), &class, Ok(()));
        check(
            json!({"priority": 7}),
            &PriorityClass::without_class(),
            Err("the integer value of priority (7) must not be provided in pod spec; priority admission controller \
                 computed 0 from the given PriorityClass name"),
        );
        check(
            json!({"preemptionPolicy": "PreemptLowerPriority"}),
            &class,
            Err("the string value of PreemptionPolicy (PreemptLowerPriority) must not be provided in pod spec; \
                 priority admission controller computed Never from the given PriorityClass name"),
        );
    }
}
