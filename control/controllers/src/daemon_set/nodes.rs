//! The nodes that should have a pod of a DaemonSet.

use std::sync::Arc;

use api::json::{entries, items};
use api::meta::Resource;
use api::node_affinity::matches_node;
use api::record::Record;
use api::taints::{Taint, Toleration, tolerates};
use api::view::{Event, View};
use serde_json::Value;

use super::pods;
use crate::decision::DecodeError;

/// A node, and whether it should have a pod.
#[derive(Debug)]
pub(super) struct DaemonNode<'a> {
    pub(super) name: &'a str,
    /// Whether a missing pod is created.
    pub(super) may_start: bool,
    /// Whether an existing pod stays.
    pub(super) may_run: bool,
}

/// Whether an event about a node can change which pods it should have. Heartbeats don't.
pub(super) fn has_changed(event: &Event) -> bool {
    let (Some(before), Some(after)) = (&event.before, &event.after) else { return true };
    before.header.labels != after.header.labels || taints(before).ok() != taints(after).ok()
}

/// `spec.taints` of a node.
fn taints(node: &Record) -> Result<Vec<Value>, DecodeError> {
    if node.header.facts.node().is_some_and(|facts| !facts.tainted) {
        return Ok(Vec::new());
    }
    Ok(items(&node.decode::<Value>()?, "/spec/taints").to_vec())
}

/// Compares all nodes with the template of a DaemonSet.
pub(super) fn read<'a>(view: &'a View, set: &Value) -> Result<Vec<DaemonNode<'a>>, DecodeError> {
    let spec = &set["spec"]["template"]["spec"];
    let tolerations = pods::tolerations(spec);
    let read = |node: &'a Arc<Record>| {
        let selector = entries(spec, "/nodeSelector").map(|(key, value)| (key, value.as_str().unwrap_or_default()));
        let is_named = spec["nodeName"].as_str().is_none_or(|name| name.is_empty() || name == node.key.name());
        let fits = is_named && matches_node(selector, &spec["affinity"]["nodeAffinity"], &**node);
        let taints = taints(node)?;
        let tolerates_all = |effects: &[&str]| {
            let taints = taints.iter().map(Taint::read).filter(|taint| effects.contains(&taint.effect));
            let mut taints = taints.into_iter();
            taints.all(|taint| tolerations.iter().any(|toleration| tolerates(Toleration::read(toleration), taint)))
        };
        Ok(DaemonNode {
            name: node.key.name(),
            may_start: fits && tolerates_all(&["NoSchedule", "NoExecute"]),
            may_run: fits && tolerates_all(&["NoExecute"]),
        })
    };
    view.list(&Resource::new("", "nodes"), None).map(read).collect()
}
