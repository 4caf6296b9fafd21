//! Labels and annotations of sandboxes and containers: the kubelet's labels, by which tools find them, and the
//! configuration that a later agent needs.

use std::collections::HashMap;

use runtime_contract::{ContainerConfig, LogLimits, SandboxConfig};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Labels that tools such as `crictl` use (`kubelet/types/labels.go`).
const POD_NAME: &str = "io.kubernetes.pod.name";
const POD_NAMESPACE: &str = "io.kubernetes.pod.namespace";
pub(super) const POD_UID: &str = "io.kubernetes.pod.uid";
pub(super) const CONTAINER_NAME: &str = "io.kubernetes.container.name";
/// Marks our pods. The value is the node's cgroup, which is unique.
const NODE: &str = "bireme.dev/node";
/// Annotations with our configurations as JSON. Their names carry the version.
const SANDBOX: &str = "bireme.dev/sandbox.v1";
const CONTAINER: &str = "bireme.dev/container.v1";

/// Labels or annotations, as in CRI.
pub(super) type StringMap = HashMap<String, String>;

/// Facts about a container that the runtime does not report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ContainerRecord {
    /// [`runtime_contract::Image::id`].
    pub(super) image: String,
    pub(super) log: LogLimits,
}

fn string_map<const N: usize>(pairs: [(&str, &str); N]) -> StringMap {
    pairs.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Selects all pods and containers of a node.
pub(super) fn node_selector(node: &str) -> StringMap {
    string_map([(NODE, node)])
}

/// Selects all sandboxes of a pod.
pub(super) fn pod_selector(node: &str, uid: &str) -> StringMap {
    string_map([(NODE, node), (POD_UID, uid)])
}

/// Labels of a sandbox.
pub(super) fn sandbox_labels(node: &str, config: &SandboxConfig) -> StringMap {
    string_map([(NODE, node), (POD_NAME, &config.name), (POD_NAMESPACE, &config.namespace), (POD_UID, &config.id.0)])
}

/// Labels of a container.
pub(super) fn container_labels(node: &str, sandbox: &SandboxConfig, name: &str) -> StringMap {
    let mut labels = sandbox_labels(node, sandbox);
    labels.insert(CONTAINER_NAME.to_owned(), name.to_owned());
    labels
}

/// Annotations of a sandbox.
pub(super) fn sandbox_annotations(config: &SandboxConfig) -> serde_json::Result<StringMap> {
    Ok(string_map([(SANDBOX, &serde_json::to_string(config)?)]))
}

/// Annotations of a container.
pub(super) fn container_annotations(config: &ContainerConfig) -> serde_json::Result<StringMap> {
    let record = ContainerRecord { image: config.image.clone(), log: config.log };
    Ok(string_map([(CONTAINER, &serde_json::to_string(&record)?)]))
}

/// Reads a sandbox's configuration; the error says why it cannot be read.
pub(super) fn read_sandbox(annotations: &StringMap) -> Result<SandboxConfig, String> {
    read_annotation(annotations, SANDBOX)
}

/// Reads a container's record.
pub(super) fn read_container(annotations: &StringMap) -> Result<ContainerRecord, String> {
    read_annotation(annotations, CONTAINER)
}

fn read_annotation<T: DeserializeOwned>(annotations: &StringMap, name: &str) -> Result<T, String> {
    let text = annotations.get(name).ok_or_else(|| format!("it has no annotation {name}"))?;
    serde_json::from_str(text).map_err(|error| format!("its annotation {name} cannot be read: {error}"))
}
