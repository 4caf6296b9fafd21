//! Features that a node lists in `status.declaredFeatures`. The control plane relies on one only for nodes that declare it,
//! because nodes are upgraded later.

use serde::Deserialize;

use crate::record::Record;

/// The node forwards the cluster IP of the Service `kubernetes` to the API server if that IP is the Service's endpoint.
pub const API_RELAY: &str = "BiremeAPIRelay";
/// The node reads the condition [`crate::load_balancer::ANNOUNCED`]. Only servers of release 0.3.0 ask.
pub const ANNOUNCED_CONDITION: &str = "BiremeAnnouncedCondition";
/// The node's Ingress proxy authenticates to HTTP filters with the [`crate::filter_key`]. Servers of release 0.3.0 turn
/// that authentication off while a node lacks this.
pub const FILTER_AUTHENTICATION: &str = "BiremeFilterAuthentication";
/// The node's Ingress proxy also tries the [alternative key](crate::filter_key::FilterKey::alternative).
pub const FILTER_KEY_ROTATION: &str = "BiremeFilterKeyRotation";
/// The node resizes init containers that are not sidecars.
pub const INIT_CONTAINER_RESIZE: &str = "InPlacePodVerticalScalingInitContainers";
/// Features of Kubernetes that nodes declare, sorted. Other schedulers and autoscalers read them.
pub const KUBERNETES: [&str; 3] =
    ["InPlacePodLevelResourcesVerticalScaling", INIT_CONTAINER_RESIZE, "RestartAllContainersOnContainerExits"];

#[derive(Deserialize)]
struct Node {
    status: NodeStatus,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct NodeStatus {
    declared_features: Vec<String>,
}

/// Whether a Node declares a feature.
#[must_use]
pub fn is_declared(node: &Record, feature: &str) -> bool {
    node.decode::<Node>().is_ok_and(|node| node.status.declared_features.iter().any(|declared| declared == feature))
}
