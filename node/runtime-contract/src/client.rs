//! The creators of sandboxes, and the data that CRI clients store with theirs.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::{Container, ContainerConfig, ContainerOptions, IdMappings, LogFormat};

/// The creator of a sandbox, who manages it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SandboxOwner {
    /// The agent, for a pod of the API. Also the default for records of releases that had no CRI clients.
    #[default]
    Agent,
    /// A CRI client, or the Docker engine. The agent leaves the sandbox alone.
    Client(Box<ClientPod>),
}

/// Data of a pod that a CRI client creates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClientPod {
    /// Uid of the pod. It differs from the [`SandboxId`](super::SandboxId), because a pod can have several sandboxes
    /// one after another.
    pub uid: String,
    /// Number of earlier sandboxes of the pod.
    pub attempt: u32,
    /// Labels, for filters.
    pub labels: BTreeMap<String, String>,
    /// Annotations, which only the client reads.
    pub annotations: BTreeMap<String, String>,
    /// Log directory that the client chose.
    pub log_dir: Option<PathBuf>,
    /// Name of the runtime handler; empty if the images decide.
    pub handler: String,
    /// Whether its containers may be privileged.
    pub privileged: bool,
    /// Ports of its containers, for Wasm components that do not listen themselves.
    pub ports: Vec<u16>,
    /// Whether the Docker engine created it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_docker: bool,
    /// Whether its containers are in the node's UTS namespace.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub host_uts: bool,
    /// Ports of the node that lead to the pod.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub host_ports: Vec<HostPort>,
    /// IDs of its user namespace, if the client has chosen them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id_mappings: Option<IdMappings>,
}

/// A port of the node that leads to a pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HostPort {
    /// `TCP`, `UDP` or `SCTP`.
    pub protocol: String,
    /// Address of the node; all of them if absent.
    pub host_ip: Option<IpAddr>,
    /// Port of the node.
    pub host_port: u16,
    /// Port of the pod.
    pub container_port: u16,
}

/// Data of a container that a CRI client creates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClientContainer {
    /// Labels, for filters.
    pub labels: BTreeMap<String, String>,
    /// Annotations, which only the client reads.
    pub annotations: BTreeMap<String, String>,
    /// The image reference that the client used.
    pub image: String,
    /// Log file, which stays when the sandbox is removed; a file below the sandbox's `log_dir` if absent.
    pub log: Option<PathBuf>,
    /// Format of the log.
    #[serde(default, skip_serializing_if = "LogFormat::is_cri")]
    pub log_format: LogFormat,
    /// Variables of the image that it does not get.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed_env: Vec<String>,
    /// Options that pods do not have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub options: Option<ContainerOptions>,
}

/// A container with its configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerDetails {
    /// The container and its state.
    pub container: Container,
    /// Its configuration, with the current limits.
    pub config: ContainerConfig,
    /// Time of creation, nanoseconds since 1970; 0 in the records of release 0.1.0.
    pub created_at: i64,
}
