//! Keeps pods away from a new node until it is ready (plug-in `TaintNodesByCondition`).

use api::json::{self, items};
use api::operation::Operation;
use api::status::Status;
use serde_json::Value;

use super::{AdmissionResult, Review};

/// The node controller removes this taint.
const NOT_READY: &str = "node.kubernetes.io/not-ready";

/// Taints a new node, unless it registers as ready: its first pods would only wait for the controller.
#[allow(clippy::unnecessary_wraps, reason = "the signature of all rules")]
pub(super) fn taint_until_ready(review: &Review<'_>, node: &mut Value, _: &mut AdmissionResult) -> Result<(), Status> {
    if review.operation != Operation::Create || !review.is_about("", "nodes") {
        return Ok(());
    }
    let is_ready =
        items(node, "/status/conditions").iter().any(|one| one["type"] == "Ready" && one["status"] == "True");
    let mut taints = items(node, "/spec/taints").to_vec();
    if !is_ready && !taints.iter().any(|taint| taint["key"] == NOT_READY && taint["effect"] == "NoSchedule") {
        taints.push(serde_json::json!({"key": NOT_READY, "effect": "NoSchedule"}));
        json::value_entry(node, "spec").into_iter().for_each(|spec| json::set(spec, "taints", taints.clone()));
    }
    Ok(())
}
