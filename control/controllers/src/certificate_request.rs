//! CertificateSigningRequests: approves those that need no human approval, and deletes old ones.

use api::change::Change;
use api::meta::{Key, Timestamp};
use api::signing;
use api::view::{Event, View};
use serde_json::{Value, json};

use crate::decision::{Decision, DecodeError};
use crate::objects::{delete, patch};

/// Lifetime of decided and of pending requests, in seconds; as in Kubernetes.
const DECIDED_SECONDS: i64 = 3600;
const PENDING_SECONDS: i64 = 24 * 3600;

pub(crate) fn due(_view: &View, event: &Event) -> Vec<Key> {
    let key = event.after.as_ref().map(|request| &request.key);
    key.filter(|key| key.is_resource("certificates.k8s.io", "certificatesigningrequests"))
        .cloned()
        .into_iter()
        .collect()
}

pub(crate) fn decide(view: &View, key: &Key, now: Timestamp) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    let Some(record) = view.get(key) else { return Ok(decision) };
    let request: Value = record.decode()?;
    match expires_at(&request) {
        Some(end) if end <= now => decision.change(delete(record)),
        Some(end) => decision.requeue(end),
        None => {}
    }
    if decision.steps.is_empty()
        && !is_decided(&request)
        && let Some(message) = signing::auto_approval_reason(&request)
    {
        let approved = json!({"type": "Approved", "status": "True", "reason": "AutoApproved", "message": message});
        decision.change(approve(record, &approved));
    }
    Ok(decision)
}

fn approve(record: &api::record::Record, condition: &Value) -> Change {
    patch(record, Some("approval"), json!({"status": {"conditions": [condition]}}))
}

fn is_decided(request: &Value) -> bool {
    ["Approved", "Denied", "Failed"].iter().any(|condition| signing::has_condition(request, condition))
}

/// Time at which the request is deleted. An approved one is kept until it is signed.
fn expires_at(request: &Value) -> Option<Timestamp> {
    let after = |since: &Value, seconds: i64| {
        let since = api::time::parse(since.as_str()?)?;
        Timestamp::from_second(since.as_second() + seconds).ok()
    };
    if !is_decided(request) {
        return after(&request["metadata"]["creationTimestamp"], PENDING_SECONDS);
    }
    let issued = request["status"]["certificate"].as_str().is_some_and(|certificate| !certificate.is_empty());
    let conditions = request["status"]["conditions"].as_array().into_iter().flatten();
    let decided = conditions.filter(|condition| issued || condition["type"] != "Approved");
    decided.filter_map(|condition| after(&condition["lastUpdateTime"], DECIDED_SECONDS)).max()
}

#[cfg(test)]
mod tests;
