//! Validation of replica counts in the status of workloads.

use api::field::{Errors, Field};
use serde_json::Value;

/// Validates the counts `names` in a status: none is negative, and none of `parts` exceeds `replicas`.
/// `too_many_available` is the message if more pods are available than ready.
pub(in crate::kinds) fn validate_counts(
    object: &Value,
    old: &Value,
    names: &[&str],
    parts: &[&str],
    too_many_available: &str,
) -> Errors {
    let status = Field::root(object).at("status");
    let mut errors = status.none_negative(names);
    // Counts that are missing are zero.
    let number = |name: &str| status.at(name).integer().unwrap_or_default();
    let invalid = |name: &str, detail: &str| status.at(name).invalid_part(number(name), detail);
    let too_large = parts.iter().filter(|part| number(part) > number("replicas"));
    errors.extend(too_large.map(|part| invalid(part, "cannot be greater than status.replicas")));
    if parts.contains(&"availableReplicas") && number("availableReplicas") > number("readyReplicas") {
        errors.push(invalid("availableReplicas", too_many_available));
    }
    if old["status"]["collisionCount"].as_i64().is_some_and(|before| number("collisionCount") < before) {
        errors.push(invalid("collisionCount", "cannot be decremented"));
    }
    errors
}
