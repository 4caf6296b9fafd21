//! Sizes of pools of machines. Pure decisions: the scheduler itself says whether a further machine would help.

use std::collections::HashMap;
use std::sync::Arc;

use api::change::Change;

use api::meta::{Resource, Revision};
use api::record::Record;
use api::view::{Event, View};
use api_wire::decode::{Target, decode_returned};
use plugin_protocol::cloud::{Instance, Pool};
use scheduler::{Placement, Scheduler};
use serde_json::{Value, json};

use super::nodes::CloudNode;
use super::patch;
use crate::reply_error::ReplyError;

/// Taint of a node whose machine is about to be removed. Load balancers of other programs know it from the cluster autoscaler.
pub(super) const REMOVED: &str = "ToBeDeletedByClusterAutoscaler";
/// Machines that one look at the cluster adds. The next one follows soon.
const ADDED_MAX: usize = 100;

/// Returns the pools that have to grow for pods without room, with their new sizes. Machines that were ordered count as if
/// their nodes were there.
pub(super) fn wanted_sizes(view: &View, pools: &[Pool], instances: &HashMap<String, Instance>) -> Vec<(String, u32)> {
    let is_waiting = |pod: &Arc<Record>| pod.header.deletion.is_none() && pod.field("spec.nodeName") == Some("");
    if !view.list(&Resource::new("", "pods"), None).any(is_waiting) {
        return Vec::new();
    }
    let mut trial = Trial { scheduler: Scheduler::new(view), view, machines: 0 };
    let mut pools: Vec<(&Pool, u32)> = pools.iter().map(|pool| (pool, pool.size)).collect();
    for (pool, _) in &pools {
        let known = instances.values().filter(|instance| instance.pool == pool.name).count();
        let ordered = usize::try_from(pool.size).unwrap_or(usize::MAX).saturating_sub(known);
        (0..ordered.min(ADDED_MAX)).for_each(|_| drop(trial.add(pool)));
    }
    trial.place();
    let limit = trial.machines + ADDED_MAX;
    for (pool, size) in &mut pools {
        while *size < pool.max_size && trial.machines < limit && trial.scheduler.waiting_pods() > 0 {
            let Some(machine) = trial.add(pool) else { break };
            if !trial.place().iter().any(|node| **node == *machine.key.name()) {
                trial.remove(machine);
                break;
            }
            *size += 1;
        }
    }
    pools.into_iter().filter(|(pool, size)| *size > pool.size).map(|(pool, size)| (pool.name.clone(), size)).collect()
}

/// The Node that a new machine of a pool would be, decoded like one from a client.
///
/// # Errors
/// The reason why the template is no Node.
pub(super) fn template(pool: &Pool) -> Result<Value, ReplyError> {
    let mut node = crate::reconcile::parse(&pool.node, "a template")?;
    // Its type is implied.
    if let Some(fields) = node.as_object_mut() {
        fields.retain(|name, _| name != "apiVersion" && name != "kind");
    }
    decode_returned(node, &Value::Null, Target::of("", "v1", "Node"))
        .map_err(|status| ReplyError::Malformed(status.into()))
}

/// A scheduler that places pods on machines which do not exist yet.
struct Trial<'a> {
    scheduler: Scheduler,
    view: &'a View,
    machines: usize,
}

impl Trial<'_> {
    /// Adds a machine of a pool. `None` if the pool describes no valid node.
    fn add(&mut self, pool: &Pool) -> Option<Arc<Record>> {
        let kind = api_kinds::find_stored("", "nodes")?;
        let mut node = template(pool).ok()?;
        let name = format!("{}-{}", pool.name, self.machines);
        api::json::object_entry(&mut node, "metadata")?.insert("name".to_owned(), name.into());
        kind.strategy.set_defaults(&mut node);
        let record = api::header::unstored_record(kind, &node)?;
        self.machines += 1;
        self.apply(None, Some(Arc::clone(&record)));
        Some(record)
    }

    fn remove(&mut self, machine: Arc<Record>) {
        self.apply(Some(machine), None);
    }

    fn apply(&mut self, before: Option<Arc<Record>>, after: Option<Arc<Record>>) {
        // A node configures nothing, and so has no mistakes.
        drop(self.scheduler.apply(&Event { revision: Revision::ZERO, before, after }));
    }

    /// Places the waiting pods. Returns the nodes that got some.
    fn place(&mut self) -> Vec<Arc<str>> {
        self.scheduler.retry_all();
        let placed = self.scheduler.place(self.view, usize::MAX, 0).into_iter();
        placed.filter_map(|one| if let Placement::Bind { node, .. } = one { Some(node) } else { None }).collect()
    }
}

/// The next step for the machine of a node.
#[derive(Debug, PartialEq)]
pub(super) enum IdleNode {
    /// It has pods.
    Busy,
    /// It has none, but not for long enough.
    Waits,
    /// Keep new pods away, or let them come again.
    Changes(Change),
    /// Remove the machine, then the node.
    Ends(Vec<Change>),
}

/// Decides about a node. `may_end` says that it has had no pods for long, and that its pool may shrink.
pub(super) fn idle_node(view: &View, node: &CloudNode, may_end: bool) -> IdleNode {
    let is_marked = node.has_taint(REMOVED);
    let unmark = || IdleNode::Changes(taints(node, None));
    if view.on_node(&node.described.name).any(|pod| needs_node(pod)) {
        return if is_marked { unmark() } else { IdleNode::Busy };
    }
    match (may_end, is_marked) {
        (false, false) => IdleNode::Waits,
        (false, true) => unmark(),
        (true, false) => IdleNode::Changes(taints(node, Some((REMOVED, "NoSchedule")))),
        (true, true) => IdleNode::Ends(node.deletion("its node pool is being scaled down")),
    }
}

fn taints(node: &CloudNode, added: Option<(&str, &str)>) -> Change {
    patch(&node.record, None, json!({"spec": {"taints": node.taints(|key| key != REMOVED, added)}}))
}

/// Whether the pod is lost with its node. Those of DaemonSets and of the node itself are no reason to keep it.
fn needs_node(pod: &Record) -> bool {
    let is_over = matches!(pod.field("status.phase"), Some("Succeeded" | "Failed"));
    let belongs_to_node = pod.header.owners.iter().any(|owner| ["DaemonSet", "Node"].contains(&&*owner.kind));
    !is_over && !belongs_to_node
}

#[cfg(test)]
mod tests;
