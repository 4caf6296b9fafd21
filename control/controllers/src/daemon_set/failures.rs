//! Waits before failed pods are replaced: longer after each failure in a row, so that a pod that its node always
//! refuses does not keep the cluster busy.

use serde_json::Value;

use super::{DaemonPod, DaemonSetInfo};
use crate::decision::DecodeError;

/// Annotation of a pod that replaced a failed one: how many failed before it on its node.
pub(super) const FAILURES: &str = "bireme.dev/failures";
/// Longest wait, in seconds. The first is one second, and each further one twice as long.
const WAIT_MAX: i64 = 900;
/// Failures after which the wait does not grow any more.
const FAILURES_MAX: u32 = 11;

/// Time at which a failed pod may be replaced, and the number of failures that its successor notes.
pub(super) fn next_attempt(set: &DaemonSetInfo<'_>, pod: &DaemonPod<'_>) -> Result<(i64, u32), DecodeError> {
    let object: Value = pod.record.decode()?;
    let earlier = object["metadata"]["annotations"][FAILURES].as_str().and_then(|text| text.parse().ok());
    // Each template gets a new chance, and so does a pod that ran for long.
    let is_recent = set.now <= pod.facts.created.saturating_add(2 * WAIT_MAX);
    let earlier: u32 = earlier.filter(|_| set.has_generation(pod) && is_recent).unwrap_or(0);
    let wait = if earlier == 0 { 0 } else { (1 << (earlier.min(FAILURES_MAX) - 1)).min(WAIT_MAX) };
    Ok((pod.facts.created.saturating_add(wait), earlier.saturating_add(1)))
}
