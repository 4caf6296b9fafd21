//! Types of `bireme:cloud`.

use serde::{Deserialize, Serialize};

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Name of the Node.
    pub name: String,
    /// ID of its instance; empty until the provider has found it.
    pub instance_id: String,
    /// IP addresses that the node reports.
    pub addresses: Vec<String>,
    /// Pod CIDRs.
    pub pod_ranges: Vec<String>,
}

/// A machine at the cloud provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    /// Permanent ID, which becomes `spec.providerID` of the Node.
    pub id: String,
    /// Instance type; may be empty.
    pub machine_type: String,
    /// Region; may be empty.
    pub region: String,
    /// Zone; may be empty.
    pub zone: String,
    /// External IP addresses.
    pub external_addresses: Vec<String>,
    /// Name of its pool; empty if it has none.
    pub pool: String,
    /// Whether it is shut down.
    pub is_stopped: bool,
}

/// A port of a load balancer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Port {
    /// `TCP`, `UDP` or `SCTP`.
    pub protocol: String,
    /// The port that clients connect to.
    pub port: u16,
    /// The port on each node.
    pub node_port: u16,
}

/// The load balancer of a Service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadBalancer {
    /// A name that is unique across clusters.
    pub name: String,
    /// Namespace and name of the Service.
    pub service: String,
    /// Annotations of the Service.
    pub annotations: Vec<(String, String)>,
    /// Ports of the Service.
    pub ports: Vec<Port>,
    /// Nodes that accept connections.
    pub nodes: Vec<Node>,
    /// The requested IP address; may be empty.
    pub address: String,
    /// CIDRs of the allowed clients; empty for all.
    pub client_ranges: Vec<String>,
    /// Port of the nodes' health check; `None` if every node forwards traffic.
    pub health_check_port: Option<u16>,
}

/// The address at which clients reach a load balancer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Endpoint {
    /// An IP address that packets still have when they reach a node.
    Ip(String),
    /// The IP address of a proxy.
    ProxyIp(String),
    /// A DNS name.
    Hostname(String),
}

/// A node pool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pool {
    /// Name at the provider.
    pub name: String,
    /// Number of machines that are running, starting or requested.
    pub size: u32,
    /// Minimum number of machines.
    pub min_size: u32,
    /// Maximum number of machines.
    pub max_size: u32,
    /// Template of a new machine's Node, as JSON.
    pub node: String,
}
