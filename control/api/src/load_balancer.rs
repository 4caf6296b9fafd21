//! The conditions and annotations through which the load balancer controller and the nodes communicate.

use std::collections::BTreeMap;

/// Condition of a Service. If it is true, the nodes open the Service's ports on their own addresses.
pub const NODE_ADDRESSES: &str = "bireme.dev/NodeAddresses";
/// Annotation of a Node with its [`NodeReport`] as JSON. Absent while that is empty.
pub const NODE_REPORT: &str = "bireme.dev/load-balancer-status";
/// Label of nodes that get no traffic of load balancers.
pub const EXCLUDED_LABEL: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// The Services with the condition [`NODE_ADDRESSES`], by uid: `None` if a node serves one, otherwise the conflict.
pub type NodeReport = BTreeMap<String, Option<String>>;

/// Condition of a Service. If it is true, its message is the name of the node.
pub const ANNOUNCED: &str = "bireme.dev/Announced";
/// Annotation with the name of the node. Services that Terraform manages do not have it.
pub const ANNOUNCED_BY: &str = "bireme.dev/announced-by";

/// Returns the announcing node, from the message of the true condition and from the annotation.
///
/// If they disagree, the annotation is newer: it is written first.
#[must_use]
pub fn announcing_node<'a>(condition: Option<&'a str>, annotation: Option<&'a str>) -> Option<&'a str> {
    annotation.filter(|node| !node.is_empty()).or(condition)
}
