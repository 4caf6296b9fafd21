//! Conversion of pods and containers to CRI's messages.

use std::collections::{BTreeMap, HashMap};

use runtime_contract::{ContainerState, LinuxUser, Sandbox, SandboxConfig, SandboxOwner};

use crate::v1::{self, NamespaceMode};

use super::inventory::PodContainer;
use crate::{id_mappings, limits, mounts};

/// Labels by which tools find a kubelet's pods and containers.
const POD_NAME: &str = "io.kubernetes.pod.name";
const POD_NAMESPACE: &str = "io.kubernetes.pod.namespace";
const POD_UID: &str = "io.kubernetes.pod.uid";
const CONTAINER_NAME: &str = "io.kubernetes.container.name";

/// Labels or annotations.
pub(super) type StringMap = HashMap<String, String>;

fn string_map(map: &BTreeMap<String, String>) -> StringMap {
    map.clone().into_iter().collect()
}

/// Whether the labels match a selector.
pub(super) fn matches_selector(labels: &StringMap, selector: &StringMap) -> bool {
    selector.iter().all(|(name, value)| labels.get(name) == Some(value))
}

/// Returns a pod's labels.
pub(super) fn labels(pod: &Sandbox) -> StringMap {
    let config = &pod.config;
    match &config.owner {
        SandboxOwner::Client(client) => string_map(&client.labels),
        SandboxOwner::Agent => {
            let kubelet_labels =
                [(POD_NAME, &*config.name), (POD_NAMESPACE, &*config.namespace), (POD_UID, &*config.id.0)];
            kubelet_labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
        }
    }
}

fn annotations(pod: &Sandbox) -> StringMap {
    match &pod.config.owner {
        SandboxOwner::Client(client) => string_map(&client.annotations),
        SandboxOwner::Agent => StringMap::new(),
    }
}

fn runtime_handler(pod: &Sandbox) -> String {
    match &pod.config.owner {
        SandboxOwner::Client(client) => client.handler.clone(),
        SandboxOwner::Agent => String::new(),
    }
}

/// Returns a pod's metadata.
pub(super) fn metadata(pod: &SandboxConfig) -> v1::PodSandboxMetadata {
    let (uid, attempt) = match &pod.owner {
        SandboxOwner::Client(client) => (client.uid.clone(), client.attempt),
        SandboxOwner::Agent => (pod.id.0.to_string(), 0),
    };
    v1::PodSandboxMetadata { name: pod.name.clone(), namespace: pod.namespace.clone(), uid, attempt }
}

/// Returns a pod's state: containers can be created only in a ready one.
pub(super) fn state(pod: &Sandbox) -> v1::PodSandboxState {
    if pod.ready { v1::PodSandboxState::SandboxReady } else { v1::PodSandboxState::SandboxNotready }
}

/// Converts a pod for a list.
pub(super) fn pod(pod: &Sandbox) -> v1::PodSandbox {
    v1::PodSandbox {
        id: pod.config.id.0.to_string(),
        metadata: Some(metadata(&pod.config)),
        state: state(pod).into(),
        created_at: pod.created_at,
        labels: labels(pod),
        annotations: annotations(pod),
        runtime_handler: runtime_handler(pod),
    }
}

/// Converts a pod to its full status.
pub(super) fn pod_status(pod: &Sandbox) -> v1::PodSandboxStatus {
    // On the node's network a pod has no address of its own.
    let own_network = pod.config.netns.is_some();
    let mut addresses = pod.config.addresses.iter().filter(|_| own_network).map(ToString::to_string);
    let network = v1::PodSandboxNetworkStatus {
        ip: addresses.next().unwrap_or_default(),
        additional_ips: addresses.map(|ip| v1::PodIp { ip }).collect(),
    };
    let v1::PodSandbox { id, metadata, state, created_at, labels, annotations, runtime_handler } = self::pod(pod);
    v1::PodSandboxStatus {
        id,
        metadata,
        state,
        created_at,
        network: Some(network),
        linux: Some(v1::LinuxPodSandboxStatus { namespaces: Some(v1::Namespace { options: Some(namespaces(pod)) }) }),
        labels,
        annotations,
        runtime_handler,
    }
}

/// Returns the namespace modes of a pod.
pub(super) fn namespaces(pod: &Sandbox) -> v1::NamespaceOption {
    let mode = |shared_with_node: bool, default| if shared_with_node { NamespaceMode::Node } else { default };
    let pid = if pod.config.share_processes { NamespaceMode::Pod } else { NamespaceMode::Container };
    v1::NamespaceOption {
        network: mode(pod.config.netns.is_none(), NamespaceMode::Pod).into(),
        pid: mode(pod.config.host_pid, pid).into(),
        ipc: mode(pod.config.host_ipc, NamespaceMode::Pod).into(),
        userns_options: pod.config.id_mappings().map(id_mappings::to_cri),
        ..v1::NamespaceOption::default()
    }
}

/// Returns CRI's id of an image: the digest of its manifest.
pub(super) fn image_id(id: &str) -> &str {
    id.rsplit_once('@').map_or(id, |(_, digest)| digest)
}

impl PodContainer<'_> {
    /// Returns the container's labels.
    pub(super) fn labels(self) -> StringMap {
        match &self.details.config.client {
            Some(client) => string_map(&client.labels),
            None => {
                let container_name = (CONTAINER_NAME.to_owned(), self.details.config.name.clone());
                labels(self.pod).into_iter().chain([container_name]).collect()
            }
        }
    }

    fn annotations(self) -> StringMap {
        self.details.config.client.as_ref().map(|client| string_map(&client.annotations)).unwrap_or_default()
    }

    fn metadata(self) -> v1::ContainerMetadata {
        v1::ContainerMetadata { name: self.details.config.name.clone(), attempt: self.details.config.attempt }
    }

    fn image(self) -> v1::ImageSpec {
        let config = &self.details.config;
        let image = config.client.as_ref().map_or(&config.image, |client| &client.image).clone();
        v1::ImageSpec { user_specified_image: image.clone(), image, ..v1::ImageSpec::default() }
    }

    pub(super) fn state(self) -> v1::ContainerState {
        match self.details.container.state {
            ContainerState::Created => v1::ContainerState::ContainerCreated,
            ContainerState::Running { .. } => v1::ContainerState::ContainerRunning,
            ContainerState::Exited(_) => v1::ContainerState::ContainerExited,
        }
    }

    /// Returns the attributes that identify the container in statistics.
    pub(super) fn attributes(self) -> v1::ContainerAttributes {
        v1::ContainerAttributes {
            id: self.details.container.id.0.to_string(),
            metadata: Some(self.metadata()),
            labels: self.labels(),
            annotations: self.annotations(),
        }
    }

    /// Converts the container for a list.
    pub(super) fn to_cri(self) -> v1::Container {
        v1::Container {
            id: self.details.container.id.0.to_string(),
            pod_sandbox_id: self.pod.config.id.0.to_string(),
            metadata: Some(self.metadata()),
            image: Some(self.image()),
            image_ref: self.details.container.image_ref().to_owned(),
            state: self.state().into(),
            created_at: self.details.created_at,
            labels: self.labels(),
            annotations: self.annotations(),
            image_id: image_id(&self.details.config.image).to_owned(),
        }
    }

    /// Converts the container to its full status.
    pub(super) fn status(self) -> v1::ContainerStatus {
        let container = &self.details.container;
        let config = &self.details.config;
        let v1::Container { id, metadata, image, image_ref, state, created_at, labels, annotations, image_id, .. } =
            self.to_cri();
        let mut status = v1::ContainerStatus {
            id,
            metadata,
            state,
            created_at,
            image,
            image_ref,
            labels,
            annotations,
            mounts: config.mounts.iter().map(mounts::to_cri).collect(),
            log_path: container.log_path.display().to_string(),
            resources: Some(v1::ContainerResources {
                linux: Some(limits::to_cri(&config.limits, config.oom_score_adj)),
                windows: None,
            }),
            image_id,
            user: container.user.as_ref().map(user),
            ..v1::ContainerStatus::default()
        };
        match &container.state {
            ContainerState::Created => {}
            ContainerState::Running { started_at, .. } => status.started_at = *started_at,
            ContainerState::Exited(exit) => {
                (status.started_at, status.finished_at, status.exit_code) =
                    (exit.started_at, exit.finished_at, exit.code);
                (status.reason, status.message) = (exit.reason.clone(), exit.message.clone());
            }
        }
        status
    }
}

fn user(user: &LinuxUser) -> v1::ContainerUser {
    let LinuxUser { uid, gid, groups } = user;
    let supplemental_groups = groups.iter().copied().map(i64::from).collect();
    let linux = v1::LinuxContainerUser { uid: (*uid).into(), gid: (*gid).into(), supplemental_groups };
    v1::ContainerUser { linux: Some(linux) }
}
