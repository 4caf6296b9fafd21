//! Pod disruption budgets (policy/v1): the pods that they protect and the conditions in their status.

use std::time::Duration;

use serde_json::{Value, json};

use crate::meta::Timestamp;
use crate::record::Record;
use crate::selector::{LabelSelector, required_label};
use crate::{json, time};

/// Time after which an evicted pod that still exists is no longer counted as disrupted, as in Kubernetes.
pub const DELETION_TIMEOUT: Duration = Duration::from_secs(2 * 60);
/// Type of the budget's only condition.
pub const DISRUPTION_ALLOWED: &str = "DisruptionAllowed";
/// Reason of that condition if the budget could not be computed.
pub const SYNC_FAILED: &str = "SyncFailed";

/// Whether a stored budget protects a pod of its namespace. It is not decoded if the pod lacks its indexed label.
#[must_use]
pub fn protects(budget: &Record, pod: &Record) -> bool {
    let selector = || pod_selector(&budget.decode().ok()?);
    required_label::may_select(budget, |key| pod.label(key))
        && selector().is_some_and(|selector| selector.matches_record(pod))
}

/// Returns the selector of the pods that a budget protects. An empty one matches every pod of the namespace. `None` if
/// the selector is absent or malformed, so that the budget protects no pod.
#[must_use]
pub fn pod_selector(budget: &Value) -> Option<LabelSelector> {
    let selector = budget.pointer("/spec/selector").filter(|selector| !selector.is_null())?;
    LabelSelector::from_value(selector).ok()
}

/// Returns the condition of that type.
#[must_use]
pub fn find_condition<'a>(conditions: &'a [Value], condition_type: &str) -> Option<&'a Value> {
    conditions.iter().find(|condition| condition["type"] == condition_type)
}

/// Returns the budget's conditions, updated for the number of allowed disruptions.
#[must_use]
pub fn conditions_with_allowed(status: &Value, allowed: i64, generation: i64, now: Timestamp) -> Vec<Value> {
    let (holds, reason) = if allowed > 0 { ("True", "SufficientPods") } else { ("False", "InsufficientPods") };
    with_condition(status, holds, reason, "", generation, now)
}

/// Returns the budget's conditions, updated for a budget that could not be computed.
#[must_use]
pub fn conditions_with_failure(status: &Value, message: &str, generation: i64, now: Timestamp) -> Vec<Value> {
    with_condition(status, "False", SYNC_FAILED, message, generation, now)
}

fn with_condition(
    status: &Value,
    condition_status: &str,
    reason: &str,
    message: &str,
    generation: i64,
    now: Timestamp,
) -> Vec<Value> {
    let mut conditions = json::items(status, "/conditions").to_vec();
    let unchanged =
        find_condition(&conditions, DISRUPTION_ALLOWED).filter(|unchanged| unchanged["status"] == condition_status);
    let since = unchanged.map_or_else(|| time::format(now).into(), |unchanged| unchanged["lastTransitionTime"].clone());
    let next = json!({
        "type": DISRUPTION_ALLOWED, "status": condition_status, "reason": reason, "message": message,
        "observedGeneration": generation, "lastTransitionTime": since,
    });
    match conditions.iter_mut().find(|condition| condition["type"] == DISRUPTION_ALLOWED) {
        Some(existing) => *existing = next,
        None => conditions.push(next),
    }
    conditions
}
