//! The node that announces the addresses of a load balancer, as the controller reports it and as nodes read it.

/// Condition of a Service. If it is true, its message is the name of the node.
pub const ANNOUNCED: &str = "bireme.dev/Announced";
/// Annotation with the name of the node. Services that Terraform manages do not have it.
pub const ANNOUNCED_BY: &str = "bireme.dev/announced-by";

/// Returns the announcing node, from the message of the true condition and from the annotation.
///
/// If they disagree, the annotation is newer: it is written first, and during an upgrade the leader may be of a release
/// that writes nothing else.
#[must_use]
pub fn announcing_node<'a>(condition: Option<&'a str>, annotation: Option<&'a str>) -> Option<&'a str> {
    annotation.filter(|node| !node.is_empty()).or(condition)
}
