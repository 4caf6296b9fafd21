//! Turns the warnings of a rootless node about ports of its host into events.

use agent::RunningAgent;
use network::contract::PortAddress;
use node_client::events::NodeWarnings;
use service_proxy::HostPortWarnings;

/// Records the warnings as events of the Node and its pods.
#[derive(Debug)]
pub(super) struct PortEvents {
    node: NodeWarnings,
    pods: HostPortWarnings,
}

impl PortEvents {
    pub(super) fn new(agent: &RunningAgent) -> Self {
        Self { node: agent.warnings(), pods: agent.host_port_warnings() }
    }
}

impl rootless::PortWarnings for PortEvents {
    fn warn_node(&self, reason: &'static str, message: String) {
        self.node.record(reason, message);
    }

    fn warn_pods(&self, port: PortAddress, reason: &'static str, message: &str) {
        self.pods.record(port, reason, message);
    }
}
