//! The allocations of all pods: a value that changes by pure steps.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use seam::Timestamp;

use crate::allocation::AllocationStatus;
use crate::allocation::availability::{Ending, PodClaims};
use crate::allocation::resizable::{AllocationRecord, POD_LEVEL, ResourcesByContainer, desired_resources};
use crate::resources::Resources;

/// Amounts of all resources that pods hold, or that a node has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ResourceAmounts {
    /// Thousandths of a core.
    pub cpu_milli: u64,
    /// Bytes.
    pub memory: u64,
    /// Bytes of ephemeral storage.
    pub storage: u64,
    /// Number of pods.
    pub pods: u64,
    /// Bytes of huge pages of 2 MiB.
    pub huge_2mi: u64,
    /// Bytes of huge pages of 1 GiB.
    pub huge_1gi: u64,
}

impl ResourceAmounts {
    /// Names of the resources, in the order in which a node checks them.
    pub(crate) const NAMES: [&str; 6] =
        ["pods", "cpu", "memory", "ephemeral-storage", "hugepages-1Gi", "hugepages-2Mi"];

    /// The amounts in the order of [`Self::NAMES`].
    pub(crate) fn amounts(self) -> [u64; 6] {
        [self.pods, self.cpu_milli, self.memory, self.storage, self.huge_1gi, self.huge_2mi]
    }

    pub(super) fn plus(self, other: Self) -> Self {
        Self {
            cpu_milli: self.cpu_milli.saturating_add(other.cpu_milli),
            memory: self.memory.saturating_add(other.memory),
            storage: self.storage.saturating_add(other.storage),
            pods: self.pods.saturating_add(other.pods),
            huge_2mi: self.huge_2mi.saturating_add(other.huge_2mi),
            huge_1gi: self.huge_1gi.saturating_add(other.huge_1gi),
        }
    }
}

/// Reason why a resize is pending: reason and message of the pod's condition `PodResizePending`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PendingReason {
    /// Other pods hold the resources now.
    Deferred(String),
    /// The node's capacity is too small.
    Infeasible(String),
}

impl PendingReason {
    /// The condition's reason and message.
    pub(crate) fn reason_and_message(&self) -> (&'static str, &str) {
        match self {
            Self::Deferred(message) => ("Deferred", message),
            Self::Infeasible(message) => ("Infeasible", message),
        }
    }
}

/// A resize that the node could not allocate yet.
#[derive(Clone, Debug, PartialEq, Eq)]
struct PendingResize {
    resources: ResourcesByContainer,
    requests: ResourceAmounts,
    priority: ResizePriority,
    reason: PendingReason,
}

/// Order in which pending resizes are retried, as in the kubelet: first those that need no more than before, then by
/// pod priority, QoS class, and time of the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ResizePriority {
    grows: bool,
    priority: Reverse<i32>,
    class: u8,
    since: Timestamp,
}

/// The resources allocated to one pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PodAllocation {
    /// Shared with the pod's worker.
    allocated: Arc<ResourcesByContainer>,
    /// The last applied resources of the containers while a resize is in progress; otherwise empty.
    lagging: ResourcesByContainer,
    /// Its containers do not take the pod-level limits.
    is_dense: bool,
    pub(super) claims: PodClaims,
    pending: Option<PendingResize>,
    pub(super) ending: Option<Ending>,
    /// Number of the pod in the order of arrival.
    pub(super) arrival: u64,
}

impl PodAllocation {
    fn of(pod: &Pod, claims: PodClaims, arrival: u64) -> Self {
        let ending = pod.metadata.deletion_timestamp.is_some().then_some(Ending::Deleted);
        let is_dense = pod.spec.as_ref().is_some_and(crate::dense::is_dense);
        Self { is_dense, claims, ending, arrival, ..Self::default() }
    }

    pub(super) fn record(&self) -> AllocationRecord {
        AllocationRecord { allocated: self.allocated.as_ref().clone(), lagging: self.lagging.clone() }
    }

    /// Allocates other resources. A container keeps its old ones until they are applied.
    fn allocate(&mut self, resources: ResourcesByContainer, requests: ResourceAmounts) {
        let pod_level = self.allocated.get(POD_LEVEL).cloned().unwrap_or_default();
        for (name, own) in self.allocated.iter() {
            let applied = if self.is_dense { own.clone() } else { own.clone().within(&pod_level) };
            self.lagging.entry(name.clone()).or_insert(applied);
        }
        self.lagging.entry(POD_LEVEL.to_owned()).or_insert(pod_level);
        (self.allocated, self.claims.amounts, self.pending) = (Arc::new(resources), requests, None);
    }
}

/// The node's capacity and the allocations of its pods.
#[derive(Clone, Debug)]
pub(super) struct AllocationState {
    capacity: ResourceAmounts,
    /// Extended resources of the node, by name.
    pub(super) extended_capacity: BTreeMap<String, u64>,
    pods: BTreeMap<String, PodAllocation>,
    /// Number of pods that have arrived.
    arrivals: u64,
    /// Not all pods that hold resources are known yet.
    is_restoring: bool,
}

impl AllocationState {
    pub(super) fn new(capacity: ResourceAmounts) -> Self {
        Self { capacity, extended_capacity: BTreeMap::new(), pods: BTreeMap::new(), arrivals: 0, is_restoring: false }
    }

    pub(super) fn get(&self, uid: &str) -> Option<&PodAllocation> {
        self.pods.get(uid)
    }

    pub(super) fn pods(&self) -> impl Iterator<Item = (&str, &PodAllocation)> {
        self.pods.iter().map(|(uid, allocation)| (uid.as_str(), allocation))
    }

    pub(super) fn capacity(&self) -> ResourceAmounts {
        self.capacity
    }

    /// Restores a stored allocation. The pod runs already, so it counts as the first to have arrived.
    pub(super) fn restore(&mut self, uid: &str, pod: &Pod, record: &AllocationRecord) {
        let allocated_pod = crate::allocation::with_allocated_resources(&Arc::new(pod.clone()), &record.allocated);
        let AllocationRecord { allocated, lagging } = record.clone();
        let allocation = PodAllocation::of(pod, PodClaims::of(&allocated_pod), 0);
        self.pods.insert(uid.to_owned(), PodAllocation { allocated: Arc::new(allocated), lagging, ..allocation });
    }

    pub(super) fn begin_restoring(&mut self) {
        self.is_restoring = true;
    }

    /// Decides the resizes that have waited for all pods to be known. Returns the pods whose status changed by that.
    pub(super) fn end_restoring(&mut self) -> Vec<String> {
        self.is_restoring = false;
        self.retry_pending()
    }

    /// Notes that a pod will soon hold nothing any more.
    pub(super) fn mark_ending(&mut self, uid: &str, ending: Ending) {
        if let Some(allocation) = self.pods.get_mut(uid) {
            allocation.ending = Some(ending);
        }
    }

    /// Amounts that a pod holds.
    pub(super) fn allocated(&self, uid: &str) -> ResourceAmounts {
        self.pods.get(uid).map(|allocation| allocation.claims.amounts).unwrap_or_default()
    }

    /// Amounts that all other pods hold.
    fn used_by_others(&self, uid: &str) -> ResourceAmounts {
        let others = self
            .pods
            .iter()
            .filter(|(other_uid, _)| *other_uid != uid)
            .map(|(_, allocation)| allocation.claims.amounts);
        others.fold(ResourceAmounts::default(), ResourceAmounts::plus)
    }

    /// Frees the resources of a pod of which nothing will run any more. Returns the pods whose status changed by that.
    pub(super) fn mark_ended(&mut self, uid: &str) -> Vec<String> {
        let Some(allocation) = self.pods.get_mut(uid) else { return Vec::new() };
        if allocation.claims == PodClaims::default() && allocation.pending.is_none() {
            return Vec::new();
        }
        (allocation.claims, allocation.pending) = (PodClaims::default(), None);
        self.retry_pending()
    }

    /// A pod's allocated resources, and the reason if a resize is pending.
    pub(super) fn status(&self, uid: &str) -> AllocationStatus {
        let Some(allocation) = self.pods.get(uid) else { return AllocationStatus::default() };
        let pending = allocation.pending.as_ref().map(|resize| resize.reason.clone());
        AllocationStatus { resources: Arc::clone(&allocation.allocated), pending }
    }

    /// Requests the resources of a pod's specification. Returns the pods whose allocation changed by that.
    pub(super) fn request(&mut self, uid: &str, pod: &Pod, now: Timestamp) -> Vec<String> {
        let resources = desired_resources(pod);
        let Some(allocation) = self.pods.get_mut(uid) else {
            // The pod was bound by the scheduler or ran under an earlier agent: both counted its resources.
            self.arrivals += 1;
            let allocation = PodAllocation::of(pod, PodClaims::of(pod), self.arrivals);
            self.pods.insert(uid.to_owned(), PodAllocation { allocated: Arc::new(resources), ..allocation });
            return Vec::new();
        };
        if *allocation.allocated == resources {
            allocation.pending = None;
            return Vec::new();
        }
        if allocation.pending.as_ref().is_some_and(|resize| resize.resources == resources) {
            return Vec::new();
        }
        let requests = PodClaims::of(pod).amounts;
        let old_requests = allocation.claims.amounts;
        let grows = requests.cpu_milli > old_requests.cpu_milli || requests.memory > old_requests.memory;
        let priority_of_resize =
            ResizePriority { grows, priority: Reverse(priority(pod)), class: qos_rank(pod), since: now };
        allocation.pending = Some(PendingResize {
            resources,
            requests,
            priority: priority_of_resize,
            reason: PendingReason::Deferred(String::new()),
        });
        let mut changed = self.try_allocate(uid);
        if !changed.is_empty() {
            // The pod may hold less than before.
            changed.extend(self.retry_pending());
        }
        changed
    }

    /// Notes the resources that a container now has. Returns whether that changes the record.
    pub(super) fn mark_applied(&mut self, uid: &str, container: &str, applied: &Resources) -> bool {
        let Some(allocation) = self.pods.get_mut(uid).filter(|allocation| !allocation.lagging.is_empty()) else {
            return false;
        };
        allocation.lagging.insert(container.to_owned(), applied.clone()).as_ref() != Some(applied)
    }

    /// Ends a resize, unless other resources were allocated meanwhile. Returns whether that changes the record.
    pub(super) fn mark_resized(&mut self, uid: &str, resources: &ResourcesByContainer) -> bool {
        let Some(allocation) = self.pods.get_mut(uid) else { return false };
        *allocation.allocated == *resources && !std::mem::take(&mut allocation.lagging).is_empty()
    }

    /// Forgets a removed pod. Returns the pods whose status changed by that.
    pub(super) fn release(&mut self, uid: &str) -> Vec<String> {
        if self.pods.remove(uid).is_some() { self.retry_pending() } else { Vec::new() }
    }

    /// Retries all pending resizes by priority. Returns the pods whose status changed.
    fn retry_pending(&mut self) -> Vec<String> {
        let priority_and_uid = |(uid, allocation): (&String, &PodAllocation)| {
            allocation.pending.as_ref().map(|resize| (resize.priority, uid.clone()))
        };
        let mut waiting: Vec<(ResizePriority, String)> = self.pods.iter().filter_map(priority_and_uid).collect();
        waiting.sort();
        let mut changed = Vec::new();
        for (_, uid) in waiting {
            let old_status = self.status(&uid);
            self.try_allocate(&uid);
            if self.status(&uid) != old_status {
                changed.push(uid);
            }
        }
        changed
    }

    /// Retries one pending resize. Returns the pod's uid if it succeeds.
    fn try_allocate(&mut self, uid: &str) -> Vec<String> {
        let used = self.used_by_others(uid);
        let capacity = self.capacity;
        let Some(allocation) = self.pods.get_mut(uid) else { return Vec::new() };
        let Some(resize) = &mut allocation.pending else { return Vec::new() };
        let restoring = || PendingReason::Deferred("Node is restoring the allocations of its pods".to_owned());
        match pending_reason(resize.requests, used, capacity).or_else(|| self.is_restoring.then(restoring)) {
            Some(reason) => {
                resize.reason = reason;
                Vec::new()
            }
            None => {
                let resources = resize.resources.clone();
                let requests = resize.requests;
                allocation.allocate(resources, requests);
                vec![uid.to_owned()]
            }
        }
    }
}

/// Reason why the node cannot allocate the requests now, in the kubelet's words.
fn pending_reason(
    requests: ResourceAmounts,
    used: ResourceAmounts,
    capacity_of_node: ResourceAmounts,
) -> Option<PendingReason> {
    let infeasible = |name: &str, requested: u64, capacity: u64| {
        let message =
            || format!("Node didn't have enough capacity: {name}, requested: {requested}, capacity: {capacity}");
        (requested > capacity).then(|| PendingReason::Infeasible(message()))
    };
    let deferred = |name: &str, requested: u64, used: u64, capacity: u64| {
        let insufficient = requested > 0 && requested.saturating_add(used) > capacity;
        let message = || {
            format!(
                "Node didn't have enough resource: {name}, requested: {requested}, used: {used}, capacity: {capacity}"
            )
        };
        insufficient.then(|| PendingReason::Deferred(message()))
    };
    infeasible("memory", requests.memory, capacity_of_node.memory)
        .or_else(|| infeasible("cpu", requests.cpu_milli, capacity_of_node.cpu_milli))
        .or_else(|| deferred("cpu", requests.cpu_milli, used.cpu_milli, capacity_of_node.cpu_milli))
        .or_else(|| deferred("memory", requests.memory, used.memory, capacity_of_node.memory))
}

fn priority(pod: &Pod) -> i32 {
    pod.spec.as_ref().and_then(|spec| spec.priority).unwrap_or_default()
}

/// Rank of a pod's QoS class among pending resizes.
fn qos_rank(pod: &Pod) -> u8 {
    match pod.status.as_ref().and_then(|status| status.qos_class.as_deref()) {
        Some("Guaranteed") => 0,
        Some("Burstable") => 1,
        _ => 2,
    }
}

#[cfg(test)]
mod tests;
