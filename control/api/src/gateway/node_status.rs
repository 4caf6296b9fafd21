//! The report of a node about the listeners of Gateways.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Annotation of a Node with its [`NodeStatus`] as JSON. Absent while the node has no port to serve.
pub const NODE_STATUS_ANNOTATION: &str = "bireme.dev/gateway-status";

/// The state of the listeners on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeStatus {
    /// The ports of listeners, or their dedicated ports: `None` if a port is open, otherwise the error.
    pub ports: BTreeMap<u16, Option<String>>,
    /// Errors of the Secrets whose certificate the node cannot use, by `namespace/name`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<String, String>,
}
