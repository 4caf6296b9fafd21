//! Writes the results of type checks into the status of ValidatingAdmissionPolicies.

use api::change::Change;
use api::meta::{Key, Timestamp};
use api::view::{Event, View};
use serde_json::{Value, json};

use crate::decision::{Decision, DecodeError};

/// API group of policies.
pub(crate) const GROUP: &str = "admissionregistration.k8s.io";
/// Resource of policies.
pub(crate) const PLURAL: &str = "validatingadmissionpolicies";

pub(crate) fn due(_view: &View, event: &Event) -> Vec<Key> {
    event.key().filter(|key| key.is_resource(GROUP, PLURAL)).cloned().into_iter().collect()
}

pub(crate) fn decide(view: &View, key: &Key, _now: Timestamp) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    let Some(record) = view.get(key) else { return Ok(decision) };
    let policy: Value = record.decode()?;
    let generation = &policy["metadata"]["generation"];
    if policy["status"]["observedGeneration"] == *generation {
        return Ok(decision);
    }
    let find = |group: &str, version: &str, plural: &str| {
        api_kinds::find(group, version, plural).map(|kind| kind.kind.to_string())
    };
    let warnings = api_kinds::policies::type_warnings(&policy, &find);
    // Null removes the warnings about an earlier generation.
    let type_checking = json!({"expressionWarnings": (!warnings.is_empty()).then_some(warnings)});
    decision.change(Change::Patch {
        key: key.clone(),
        subresource: Some("status"),
        if_revision: Some(record.revision),
        patch: json!({"status": {"observedGeneration": generation, "typeChecking": type_checking}}),
    });
    Ok(decision)
}

#[cfg(test)]
mod tests;
