//! Nodes that the pod selects by their labels, and by the sandboxes that they have.

use std::collections::BTreeSet;

use api::json::items;
use api::node_affinity;
use api::runtime_class;
use serde_json::Value;
use std_ext::CollectBTree;

use super::Refusal;
use crate::cluster::Cluster;
use crate::needs::PodNeeds;
use crate::node::Node;

/// Reason in events for nodes other than those that a pod names.
pub(crate) const NOT_NAMED: &str = "node(s) didn't satisfy plugin(s) [NodeAffinity]";
/// Reason in events for a pod that demands several names of one node.
pub(crate) const CONTRADICTION: &str = "pod affinity terms conflict";

/// The only nodes that a pod can get, if each term of its required affinity names one, as with the pods of DaemonSets.
pub(crate) fn named_nodes(pod: &PodNeeds) -> Option<BTreeSet<&str>> {
    let terms = items(&pod.node_affinity, "/requiredDuringSchedulingIgnoredDuringExecution/nodeSelectorTerms");
    let mut all = BTreeSet::new();
    for term in terms {
        let demands = items(term, "/matchFields").iter().filter(|field| field["operator"] == "In");
        let names = demands.map(|field| items(field, "/values").iter().filter_map(Value::as_str).collect_btree());
        all.extend(names.reduce(|common: BTreeSet<&str>, names| &common & &names)?);
    }
    (!terms.is_empty()).then_some(all)
}

pub(super) fn refuse_unselected(pod: &PodNeeds, node: &Node, _: &Cluster) -> Vec<Refusal> {
    if is_selected(pod, node) { Vec::new() } else { vec![Refusal::lasting(node_affinity::MISMATCH)] }
}

/// Whether the node matches the pod's `nodeSelector` and required affinity.
pub(super) fn is_selected(pod: &PodNeeds, node: &Node) -> bool {
    let selector = pod.node_selector.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    node_affinity::matches_node(selector, &pod.node_affinity, &*node.record)
}

pub(super) fn weigh_preferences(pod: &PodNeeds, node: &Node, _: &Cluster) -> i64 {
    node_affinity::preference_weight(&pod.node_affinity, &*node.record)
}

/// Refuses nodes that list their sandboxes and lack the one of the pod's runtime class. Other handlers are left to the
/// node, since they may stand for any sandbox.
pub(super) fn refuse_without_handler(pod: &PodNeeds, node: &Node, cluster: &Cluster) -> Vec<Refusal> {
    let (class, offered) = (&pod.runtime_class, &node.traits.runtime_handlers);
    if class.is_empty() || offered.is_empty() {
        return Vec::new();
    }
    let handler = cluster.runtime_handlers.get(class).unwrap_or(class);
    if runtime_class::BUILT_IN.contains(&handler.as_str()) && !offered.contains(handler) {
        return vec![Refusal::lasting(format!("node(s) didn't have the runtime handler {handler}"))];
    }
    Vec::new()
}
