//! The resizable part of a pod's specification.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};
use node_client::pod;
use serde::{Deserialize, Serialize};
use std_ext::CollectBTree;

use crate::resources::Resources;

/// Resources by container name. Pod-level resources have the key [`POD_LEVEL`].
pub(crate) type ResourcesByContainer = BTreeMap<String, Resources>;

/// Key of pod-level resources (KEP-2837): no container has this name.
pub(crate) const POD_LEVEL: &str = "";

/// The stored allocation of a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AllocationRecord {
    /// Allocated resources.
    pub(super) allocated: ResourcesByContainer,
    /// The last applied resources of the containers while a resize is in progress; otherwise empty.
    pub(super) lagging: ResourcesByContainer,
}

impl AllocationRecord {
    /// Reads the allocation of a pod with a pending resize from its status. Other pods have that of their specification.
    pub(super) fn of_status(pod: &Pod) -> Option<Self> {
        let status = pod.status.as_ref()?;
        status.conditions.iter().flatten().find(|condition| condition.type_ == "PodResizePending")?;

        let mut allocated = desired_resources(pod);
        for container in status.init_container_statuses.iter().chain(&status.container_statuses).flatten() {
            allocated.extend(container.resources.as_ref().map(|resources| (container.name.clone(), resources.into())));
        }
        allocated.remove(POD_LEVEL);
        allocated.extend(status.resources.as_ref().map(|resources| (POD_LEVEL.to_owned(), resources.into())));
        Some(Self { allocated, lagging: ResourcesByContainer::new() })
    }
}

/// Containers that can be resized.
pub(crate) fn resizable_containers(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    pod::init_containers(spec).iter().chain(&spec.containers)
}

/// Resources of a pod's specification.
pub(crate) fn desired_resources(pod: &Pod) -> ResourcesByContainer {
    let pod_level = pod.spec.as_ref().map(Resources::of_pod).filter(|pod_level| *pod_level != Resources::default());
    let containers = pod.spec.iter().flat_map(resizable_containers);
    let containers = containers.map(|container| (container.name.clone(), Resources::of_container(container)));
    containers.chain(pod_level.map(|pod_level| (POD_LEVEL.to_owned(), pod_level))).collect_btree()
}

/// The pod with its allocated resources in place of the requested ones.
pub(crate) fn with_allocated_resources(pod: &Arc<Pod>, resources: &ResourcesByContainer) -> Arc<Pod> {
    let differs = |container: &Container| {
        resources
            .get(&container.name)
            .is_some_and(|allocated_resources| *allocated_resources != Resources::of_container(container))
    };
    // A resize that is not allocated yet may have added the pod-level resources.
    let none = Resources::default();
    let pod_level = resources
        .get(POD_LEVEL)
        .or((!resources.is_empty()).then_some(&none))
        .filter(|pod_level| pod.spec.as_ref().is_some_and(|spec| **pod_level != Resources::of_pod(spec)));
    if pod_level.is_none() && !pod.spec.iter().flat_map(resizable_containers).any(differs) {
        return Arc::clone(pod);
    }
    let mut allocated = Pod::clone(pod);
    if let Some(spec) = &mut allocated.spec {
        if let Some(pod_level) = pod_level {
            pod_level.write_to(spec.resources.get_or_insert_default());
        }
        let all = spec.init_containers.iter_mut().flatten().chain(&mut spec.containers);
        for container in all.filter(|container| differs(container)) {
            if let Some(allocated_resources) = resources.get(&container.name) {
                allocated_resources.write_to(container.resources.get_or_insert_default());
            }
        }
    }
    Arc::new(allocated)
}
