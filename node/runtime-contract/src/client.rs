//! The creators of sandboxes, and the data that CRI clients store with theirs.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::{Container, ContainerConfig, ContainerOptions};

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
    /// Whether the Docker engine created it. This is no variant of [`SandboxOwner`], because earlier releases remove
    /// sandboxes whose owner they cannot read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_docker: bool,
    /// Whether its containers are in the node's UTS namespace.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub host_uts: bool,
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
    /// Time of creation, nanoseconds since 1970; 0 if an earlier release created it.
    pub created_at: i64,
}
