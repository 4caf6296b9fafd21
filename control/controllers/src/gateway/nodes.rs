//! The nodes that serve Gateways, as their Node objects describe them.

use std::net::IpAddr;

use api::gateway::{NODE_STATUS_ANNOTATION, NodeStatus};
use api::ingress::EXCLUDED_LABEL;
use api::json;
use api::record::Record;
use serde_json::Value;

/// A ready node whose proxy is running.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ServingNode {
    pub name: String,
    pub internal_ips: Vec<IpAddr>,
    pub external_ips: Vec<IpAddr>,
    pub status: NodeStatus,
}

impl ServingNode {
    pub(super) fn of(record: &Record) -> Option<Self> {
        // An excluded node could still write the annotations.
        let node: Value = record.decode().ok().filter(|_| record.label(EXCLUDED_LABEL).is_none())?;
        let mut conditions = json::items(&node, "/status/conditions").iter();
        conditions.find(|condition| condition["type"] == "Ready" && condition["status"] == "True")?;

        let status = serde_json::from_str(node["metadata"]["annotations"][NODE_STATUS_ANNOTATION].as_str()?).ok()?;

        let addresses = |kind: &str| {
            let all = json::items(&node, "/status/addresses").iter().filter(|address| address["type"] == kind);
            all.filter_map(|address| json::text(address, "/address").parse().ok()).collect()
        };
        let (internal_ips, external_ips) = (addresses("InternalIP"), addresses("ExternalIP"));
        Some(Self { name: record.key.name().to_owned(), internal_ips, external_ips, status })
    }

    /// All addresses, the one for clients outside the cluster first.
    pub(super) fn addresses(&self) -> impl Iterator<Item = &IpAddr> {
        self.external_ips.iter().chain(&self.internal_ips)
    }

    pub(super) fn is_open(&self, port: u16) -> bool {
        matches!(self.status.ports.get(&port), Some(None))
    }
}

/// The nodes on which all ports are open that are open anywhere. One port that no node can open disables only its
/// own listeners.
pub(super) fn serving<'a>(nodes: &'a [ServingNode], ports: &[u16]) -> Vec<&'a ServingNode> {
    let open: Vec<u16> = ports.iter().copied().filter(|port| nodes.iter().any(|node| node.is_open(*port))).collect();
    nodes.iter().filter(|node| !open.is_empty() && open.iter().all(|port| node.is_open(*port))).collect()
}
