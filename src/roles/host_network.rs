//! The pod network of a node without root: every pod uses the network of the machine.
//!
//! If two pods want the same port, the second is told that the port is in use, and its container does not start.

use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::sync::Once;

use network::contract::{ClusterNodes, PodNetwork, Services, WireGuardEndpoint};
use network::pod_networking::{NetworkError, PodNetworking};
use network::policies::{DroppedPackets, PolicyRules};

use super::pod_network::CANNOT_ENCRYPT;

/// The network of the machine, which all pods share.
#[derive(Debug)]
pub(super) struct HostNetwork {
    addresses: Vec<IpAddr>,
    warned: Once,
    warned_of_policies: Once,
}

impl HostNetwork {
    /// Creates the network. Every pod has the node's addresses.
    pub(super) fn new(addresses: Vec<IpAddr>) -> Self {
        Self { addresses, warned: Once::new(), warned_of_policies: Once::new() }
    }
}

#[async_trait::async_trait]
impl PodNetworking for HostNetwork {
    async fn attach(&self, _: &str, _: Option<OwnedFd>) -> Result<PodNetwork, NetworkError> {
        Ok(PodNetwork { netns: None, addresses: self.addresses.clone() })
    }

    async fn detach(&self, _: &str) -> Result<(), NetworkError> {
        Ok(())
    }

    /// No pod holds anything that would have to be released.
    async fn attached(&self) -> Vec<String> {
        Vec::new()
    }

    /// The machine's own network leads to other nodes.
    async fn set_nodes(&self, _: &ClusterNodes) -> Result<(), NetworkError> {
        Ok(())
    }

    async fn set_encryption(&self, is_required: bool) -> Result<Option<WireGuardEndpoint>, NetworkError> {
        match is_required {
            true => Err(NetworkError { attempt: CANNOT_ENCRYPT.to_owned(), cause: "WireGuard needs root".into() }),
            false => Ok(None),
        }
    }

    async fn set_services(&self, services: &Services) -> Result<(), NetworkError> {
        if !services.ports.is_empty() {
            self.warned.call_once(|| {
                tracing::warn!("Service IPs are not reachable: Service routing needs root");
            });
        }
        Ok(())
    }

    fn node_addresses(&self) -> Vec<IpAddr> {
        Vec::new()
    }

    fn other_node_addresses(&self) -> Vec<IpAddr> {
        Vec::new()
    }

    async fn set_policies(&self, rules: &PolicyRules) -> Result<(), NetworkError> {
        if !rules.is_empty() {
            self.warned_of_policies.call_once(|| {
                tracing::warn!("NetworkPolicies are not enforced on this node: enforcement needs root");
            });
        }
        Ok(())
    }

    async fn isolate(&self, _: &[IpAddr]) -> Result<(), NetworkError> {
        Ok(())
    }

    async fn dropped_packets(&self) -> Result<DroppedPackets, NetworkError> {
        Ok(DroppedPackets::default())
    }
}
