//! Plain data that the agent passes to the network.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use api::ip_range::IpRange;

/// Network namespace and addresses of a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodNetwork {
    /// Pinned network namespace; `None` if pods share the node's.
    pub netns: Option<PathBuf>,
    /// One address per family, the primary one first.
    pub addresses: Vec<IpAddr>,
}

/// Another node of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemoteNode {
    /// Its name.
    pub name: String,
    /// Addresses of its machine, the primary one first.
    pub addresses: Vec<IpAddr>,
    /// Ranges of its pods.
    pub ranges: Vec<IpRange>,
    /// Its end of the encrypted network, if it has published one.
    pub wireguard: Option<WireGuardEndpoint>,
    /// Ranges in which it reaches the machines of other nodes without a router. A node publishes them once it has set up its
    /// routes. Nodes without root, and those of release 0.3.0, publish none.
    pub on_link: Option<Vec<IpRange>>,
    /// Source addresses of its routes to other nodes, which it publishes with `on_link` since release 0.4.
    pub sources: Option<Vec<IpAddr>>,
    /// Whether it is Ready.
    pub is_ready: bool,
}

/// The WireGuard interface of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WireGuardEndpoint {
    /// Public key (Curve25519).
    pub public_key: [u8; 32],
    /// UDP port.
    pub port: u16,
}

/// Addresses and pod ranges of the cluster's nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterNodes {
    /// Addresses of this node's machine, the primary one first.
    pub own_addresses: Vec<IpAddr>,
    /// Ranges of this node's pods, one per family; empty until the cluster assigns them.
    pub own_ranges: Vec<IpRange>,
    /// All others, sorted by name.
    pub remote_nodes: Vec<RemoteNode>,
}

/// A kernel setting that the network needs and that was not in force, as a message for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SysctlWarning {
    /// Something had changed it, and it is in force again.
    Restored(String),
    /// It cannot be set.
    Failed(String),
}

/// Transport protocol of a Service port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub enum Protocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
    /// SCTP.
    Sctp,
}

impl Protocol {
    /// All protocols.
    const ALL: [Self; 3] = [Self::Tcp, Self::Udp, Self::Sctp];

    /// Number in packets (IANA).
    #[must_use]
    pub fn number(self) -> u8 {
        match self {
            Self::Tcp => 6,
            Self::Udp => 17,
            Self::Sctp => 132,
        }
    }

    /// Name in the commands of firewalls.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        }
    }

    /// The protocol with this number.
    #[must_use]
    pub fn of_number(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|protocol| protocol.number() == number)
    }
}

/// Address at which clients reach a port of a Service. The unspecified address means every address of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub struct PortAddress {
    /// Address.
    pub address: IpAddr,
    /// Protocol.
    pub protocol: Protocol,
    /// Port.
    pub port: u16,
}

/// A port that leads to endpoints, and its endpoints. At most one exists for each address, protocol and port; of several,
/// the first is served.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ServicePort {
    /// Address of the Service. The unspecified address of a family means every address of the node but the loopback's,
    /// for node ports and host ports.
    pub address: IpAddr,
    /// Protocol.
    pub protocol: Protocol,
    /// Port.
    pub port: u16,
    /// Endpoints that get new connections, sorted.
    pub endpoints: Vec<(IpAddr, u16)>,
    /// Treatment of clients outside the cluster; `None` for cluster addresses.
    pub external: Option<ExternalPolicy>,
    /// Ranges from which connections are accepted; empty for all. Those of the other family admit nobody.
    pub sources: Vec<IpRange>,
    /// `sessionAffinity: ClientIP`: seconds for which a client stays with its endpoint.
    pub affinity_seconds: Option<u32>,
    /// All endpoints that answer, also those that get no new connections. UDP clients of others get a new endpoint.
    pub serving: Vec<(IpAddr, u16)>,
    /// Whether connections wait if there is no endpoint. Otherwise they are refused.
    pub is_on_demand: bool,
}

impl ServicePort {
    /// The address at which clients reach the port.
    #[must_use]
    pub fn port_address(&self) -> PortAddress {
        PortAddress { address: self.address, protocol: self.protocol, port: self.port }
    }
}

/// `externalTrafficPolicy`: what happens to connections of clients outside the cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ExternalPolicy {
    /// They may go to other nodes, so the node's address replaces their source.
    Cluster,
    /// They keep their source, and go only to these endpoints of the node.
    Local(Vec<(IpAddr, u16)>),
}

/// Services that a node serves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Services {
    /// Further ranges of their addresses beside the configured ones.
    pub ranges: Vec<IpRange>,
    /// Their ports, sorted.
    pub ports: Vec<ServicePort>,
    /// Endpoints that packets of pods cannot reach: servers on the machine's loopback, or with addresses of another
    /// family. The node relays connections to them.
    pub relayed: Vec<SocketAddr>,
    /// Addresses for which this node answers on the networks that contain them, sorted.
    pub announced: Vec<IpAddr>,
    /// TCP ports at which Bireme serves metrics beside the node's endpoint.
    pub metrics_ports: Vec<u16>,
    /// Ports that pods in the machine's network declare.
    pub host_network_ports: Vec<PortAddress>,
}
