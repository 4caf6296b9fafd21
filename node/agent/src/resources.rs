//! Requests and limits of a container or of a pod as a whole, as the API writes them.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, PodSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use node_client::quantity;
use serde::{Deserialize, Serialize};
use std_ext::CollectBTree;

use crate::dense;

/// Names of the resources that a resize can change.
const RESIZABLE: [&str; 2] = ["cpu", "memory"];

/// Requests and limits by resource name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Resources {
    requests: BTreeMap<String, String>,
    limits: BTreeMap<String, String>,
}

impl Resources {
    /// Resources in a container's specification.
    pub(crate) fn of_container(container: &Container) -> Self {
        container.resources.as_ref().map(Self::from).unwrap_or_default()
    }

    /// Pod-level resources in a specification (KEP-2837); empty for most pods.
    pub(crate) fn of_pod(spec: &PodSpec) -> Self {
        spec.resources.as_ref().map(Self::from).unwrap_or_default()
    }

    /// Resources of a container's cgroup: its own, within the pod-level limits. Containers of a dense pod have no cgroup,
    /// and an ephemeral container is limited only through the cgroup of its pod.
    pub(crate) fn effective(spec: &PodSpec, container: &Container) -> Self {
        let own = Self::of_container(container);
        let is_ephemeral = spec.ephemeral_containers.iter().flatten().any(|other| other.name == container.name);
        if is_ephemeral || dense::is_dense(spec) { own } else { own.within(&Self::of_pod(spec)) }
    }

    /// Takes each pod-level limit of CPU and memory in place of a missing or a higher one (KEP-2837).
    pub(crate) fn within(mut self, pod_level: &Self) -> Self {
        for resource in RESIZABLE {
            let Some(pod_limit) = pod_level.limit_milli(resource) else { continue };
            if self.limit_milli(resource).is_none_or(|own| own > pod_limit) {
                self.copy_limit(resource, pod_level);
            }
        }
        self
    }

    /// Keeps only the limits that the container's specification names.
    pub(crate) fn without_inherited(mut self, container: &Container) -> Self {
        let own = container.resources.as_ref().and_then(|resources| resources.limits.as_ref());
        self.limits.retain(|resource, _| own.is_some_and(|own| own.contains_key(resource)));
        self
    }

    /// Takes the limit of a resource from other resources, or removes it if they have none.
    pub(crate) fn copy_limit(&mut self, resource: &str, from: &Self) {
        self.limits.remove(resource);
        self.limits.extend(from.limit(resource).map(|limit| (resource.to_owned(), limit.to_owned())));
    }

    /// The API's form, as in `status.containerStatuses[].resources`; `None` if there are no requests and limits.
    pub(crate) fn to_requirements(&self) -> Option<ResourceRequirements> {
        if self.requests.is_empty() && self.limits.is_empty() {
            return None;
        }
        Some(ResourceRequirements {
            requests: self.requests(),
            limits: (!self.limits.is_empty()).then(|| quantities(&self.limits)),
            ..ResourceRequirements::default()
        })
    }

    /// Writes them into a specification.
    pub(crate) fn write_to(&self, resources: &mut ResourceRequirements) {
        resources.requests = self.requests();
        resources.limits = (!self.limits.is_empty()).then(|| quantities(&self.limits));
    }

    /// The limit of a resource.
    pub(crate) fn limit(&self, resource: &str) -> Option<&str> {
        self.limits.get(resource).map(String::as_str)
    }

    /// The limit of a resource, in thousandths. A limit of 0 is none.
    pub(crate) fn limit_milli(&self, resource: &str) -> Option<i128> {
        quantity::milli(&Quantity(self.limit(resource)?.to_owned())).filter(|milli| *milli > 0)
    }

    /// The requests, as in `status.containerStatuses[].allocatedResources`.
    pub(crate) fn requests(&self) -> Option<BTreeMap<String, Quantity>> {
        (!self.requests.is_empty()).then(|| quantities(&self.requests))
    }

    /// Names of the resources that differ from earlier ones.
    pub(crate) fn changed_since<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = &'a str> {
        let names =
            [&self.requests, &self.limits, &earlier.requests, &earlier.limits].into_iter().flat_map(BTreeMap::keys);
        let differs = |name: &&String| {
            self.requests.get(*name) != earlier.requests.get(*name)
                || self.limits.get(*name) != earlier.limits.get(*name)
        };
        names.filter(differs).map(String::as_str)
    }
}

impl From<&ResourceRequirements> for Resources {
    fn from(resources: &ResourceRequirements) -> Self {
        let texts = |amounts: &Option<BTreeMap<String, Quantity>>| {
            amounts.iter().flatten().map(|(name, amount)| (name.clone(), amount.0.clone())).collect_btree()
        };
        Self { requests: texts(&resources.requests), limits: texts(&resources.limits) }
    }
}

fn quantities(amounts: &BTreeMap<String, String>) -> BTreeMap<String, Quantity> {
    amounts.iter().map(|(name, amount)| (name.clone(), Quantity(amount.clone()))).collect_btree()
}
