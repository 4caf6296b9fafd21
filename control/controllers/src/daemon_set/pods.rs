//! The pods of a DaemonSet: the scheduler binds each to the node that its affinity names.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::json::items;
use api::record::Record;
use serde_json::{Value, json};

use super::{DaemonPod, DaemonSetInfo, GENERATION_LABEL, HASH_LABEL};
use crate::decision::DecodeError;
use crate::objects::{hash, name_with_suffix, pod_from_template};

/// Taints of nodes with problems that a daemon may have to solve, and their effects.
const TOLERATED: [(&str, &str); 6] = [
    ("node.kubernetes.io/not-ready", "NoExecute"),
    ("node.kubernetes.io/unreachable", "NoExecute"),
    ("node.kubernetes.io/disk-pressure", "NoSchedule"),
    ("node.kubernetes.io/memory-pressure", "NoSchedule"),
    ("node.kubernetes.io/pid-pressure", "NoSchedule"),
    ("node.kubernetes.io/unschedulable", "NoSchedule"),
];
/// Tolerated by pods on the node's own network.
const NETWORK_UNAVAILABLE: (&str, &str) = ("node.kubernetes.io/network-unavailable", "NoSchedule");

/// Tolerations of the template and those that every daemon has.
pub(super) fn tolerations(spec: &Value) -> Vec<Value> {
    let mut tolerations = items(spec, "/tolerations").to_vec();
    let network = (spec["hostNetwork"] == true).then_some(NETWORK_UNAVAILABLE);
    for (key, effect) in TOLERATED.into_iter().chain(network) {
        let toleration = json!({"key": key, "operator": "Exists", "effect": effect});
        let is_same = |other: &Value| {
            ["key", "operator", "effect"].iter().all(|field| other[field] == toleration[field])
                && other["value"].as_str().is_none_or(str::is_empty)
        };
        // Without `tolerationSeconds`, which would end the daemon.
        match tolerations.iter_mut().find(|other| is_same(other)) {
            Some(other) => *other = toleration,
            None => tolerations.push(toleration),
        }
    }
    tolerations
}

/// The pod of the present template for a node.
pub(super) fn new_pod(set: &DaemonSetInfo<'_>, node: &str) -> Value {
    // If the same decision is taken twice, the names collide, and no extra pod is created.
    let revision = set.view.revision().to_string();
    let suffix = hash(&[set.record.header.uid.as_str(), &revision, node], 5);
    let name = name_with_suffix(set.record.key.name(), &suffix);
    let template = &set.object["spec"]["template"];
    let mut pod = pod_from_template(set.record, ("apps/v1", "DaemonSet"), template, &name);
    pod["metadata"]["labels"][HASH_LABEL] = json!(set.hash);
    if !set.generation.is_empty() {
        pod["metadata"]["labels"][GENERATION_LABEL] = json!(set.generation);
    }
    pod["spec"]["tolerations"] = tolerations(&template["spec"]).into();
    let field = json!({"key": "metadata.name", "operator": "In", "values": [node]});
    let affinity = &mut pod["spec"]["affinity"]["nodeAffinity"];
    affinity["requiredDuringSchedulingIgnoredDuringExecution"] =
        json!({"nodeSelectorTerms": [{"matchFields": [field]}]});
    pod
}

/// Sorts pods by the node that they are on, or will be on.
pub(super) fn by_node<'a>(pods: &[&'a Arc<Record>]) -> Result<BTreeMap<String, Vec<DaemonPod<'a>>>, DecodeError> {
    let mut nodes: BTreeMap<String, Vec<DaemonPod<'a>>> = BTreeMap::new();
    for &record in pods {
        let Some(facts) = record.header.facts.pod() else { continue };
        let pod = DaemonPod { record, facts };
        if facts.phase.is_terminal() && pod.is_terminating() {
            continue;
        }
        let node = match &facts.node {
            Some(node) => Some(node.to_string()),
            None => target_node(&record.decode()?),
        };
        if let Some(node) = node {
            nodes.entry(node).or_default().push(pod);
        }
    }
    for pods in nodes.values_mut() {
        pods.sort_by_key(|pod| (pod.facts.node.is_none(), pod.facts.created, pod.record.key.clone()));
    }
    Ok(nodes)
}

/// The node that the affinity of an unbound pod names.
fn target_node(pod: &Value) -> Option<String> {
    let required = &pod["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    let fields = items(required, "/nodeSelectorTerms").iter().flat_map(|term| items(term, "/matchFields"));
    let mut names = fields.filter(|field| field["key"] == "metadata.name" && field["operator"] == "In");
    Some(names.next()?["values"][0].as_str()?.to_owned())
}
