//! A replacement for the pod network, for the tests of this crate and of the agent.

use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use async_trait::async_trait;
use network::contract::{ClusterNodes, PodNetwork, Services};
use network::pod_networking::{NetworkError, PodNetworking};
use network::policies::{DroppedPackets, PolicyRules};
use parking_lot::Mutex;

/// A network that gives every pod the same address.
#[derive(Debug, Default)]
pub struct FakeNetwork {
    /// All rules that were loaded, in order.
    pub policies: Mutex<Vec<PolicyRules>>,
}

/// The address of every pod of a [`FakeNetwork`].
pub const POD_IP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 1, 0, 5));

#[async_trait]
impl PodNetworking for FakeNetwork {
    async fn attach(&self, _: &str, _: Option<OwnedFd>) -> Result<PodNetwork, NetworkError> {
        Ok(PodNetwork { netns: Some(PathBuf::from("/netns")), addresses: vec![POD_IP] })
    }
    async fn detach(&self, _: &str) -> Result<(), NetworkError> {
        Ok(())
    }
    async fn attached(&self) -> Vec<String> {
        Vec::new()
    }
    async fn set_nodes(&self, _: &ClusterNodes) -> Result<(), NetworkError> {
        Ok(())
    }
    async fn set_encryption(&self, _: bool) -> Result<Option<network::contract::WireGuardEndpoint>, NetworkError> {
        Ok(None)
    }
    async fn set_services(&self, _: &Services) -> Result<(), NetworkError> {
        Ok(())
    }
    fn node_addresses(&self) -> Vec<IpAddr> {
        Vec::new()
    }
    fn other_node_addresses(&self) -> Vec<IpAddr> {
        Vec::new()
    }
    async fn set_policies(&self, rules: &PolicyRules) -> Result<(), NetworkError> {
        self.policies.lock().push(rules.clone());
        Ok(())
    }
    async fn isolate(&self, _: &[IpAddr]) -> Result<(), NetworkError> {
        Ok(())
    }
    async fn dropped_packets(&self) -> Result<DroppedPackets, NetworkError> {
        Ok(DroppedPackets::default())
    }
}
