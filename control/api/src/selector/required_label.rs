//! An indexed field of workloads and disruption budgets, with one label that their selector requires. A search for those that
//! select a pod decodes only the ones whose label the pod has.

use serde_json::Value;

use super::LabelSelector;
use crate::record::Record;

/// Name of the field, whose value is a label such as `app=web`. It is not for clients.
const FIELD: &str = "required-label";

/// Returns the field for an object's `spec.selector`, unless that requires no particular value of any label.
#[must_use]
pub fn field(object: &Value) -> Option<(&'static str, String)> {
    let selector = LabelSelector::from_workload(&object["spec"]["selector"]);
    selector.exact_value().map(|(key, value)| (FIELD, format!("{key}={value}")))
}

/// Whether the selector of a stored object can match an object with these labels. If so, the caller has to check the selector.
#[must_use]
pub fn may_select<'a>(record: &Record, label: impl Fn(&str) -> Option<&'a str>) -> bool {
    let required = record.field(FIELD).and_then(|required| required.split_once('='));
    required.is_none_or(|(key, value)| label(key) == Some(value))
}
