//! CPU and memory allocated to the containers of each pod. Allocations are decided for one pod at a time and stored, so
//! that an accepted resize stays accepted after a restart of the agent (KEP-1287).

mod availability;
mod state;
mod resizable;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use node_client::pod;
use parking_lot::{Mutex, MutexGuard};
use runtime_contract::runfile::{self, RunFileError};
use seam::Timestamp;
use tokio::sync::watch;

pub(crate) use crate::allocation::availability::{Availability, Ending, InsufficientResource, Shortage};
use crate::allocation::resizable::AllocationRecord;
pub(crate) use crate::allocation::resizable::{
    POD_LEVEL, ResourcesByContainer, desired_resources, resizable_containers, with_allocated_resources,
};
use crate::allocation::state::{AllocationState, PodAllocation};
pub(crate) use crate::allocation::state::{PendingReason, ResourceAmounts};
use crate::node_properties::Capacity;
use crate::resources::Resources;

/// Name of the allocation file in a pod's directory.
const FILE: &str = "allocation.json";

/// A pod's allocated resources, and the reason if they differ from its specification.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AllocationStatus {
    /// Allocated resources of the pod's containers.
    pub resources: Arc<ResourcesByContainer>,
    /// Reason why the specification's resources are not allocated.
    pub pending: Option<PendingReason>,
}

/// Decides and stores the resources allocated to each pod.
#[derive(Debug)]
pub(crate) struct AllocationManager {
    pods: PathBuf,
    state: Mutex<AllocationState>,
    changes: watch::Sender<()>,
}

impl AllocationManager {
    /// Starts without allocations. `pods` has a directory for each pod.
    pub(crate) fn new(pods: PathBuf, capacity: &Capacity) -> Self {
        let capacity_of_node = ResourceAmounts {
            cpu_milli: capacity.cpu_milli,
            memory: capacity.memory,
            storage: capacity.ephemeral_storage,
            pods: capacity.pods.into(),
            huge_2mi: capacity.huge_2mi.unwrap_or_default(),
            huge_1gi: capacity.huge_1gi.unwrap_or_default(),
        };
        Self { pods, state: Mutex::new(AllocationState::new(capacity_of_node)), changes: watch::Sender::new(()) }
    }

    fn state(&self) -> MutexGuard<'_, AllocationState> {
        self.state.lock()
    }

    fn file(&self, uid: &str) -> PathBuf {
        self.pods.join(uid).join(FILE)
    }

    /// Restores the stored allocation of a pod that already runs. Returns the allocated resources, and the last
    /// applied ones if a resize is in progress.
    pub(crate) fn restore(&self, pod: &Pod) -> Option<(ResourcesByContainer, ResourcesByContainer)> {
        let record = self.earlier_record(pod)?;
        self.state().restore(pod::uid(pod), pod, &record);
        Some((record.allocated, record.lagging))
    }

    /// The pod with the resources that an earlier agent has allocated to it.
    pub(crate) fn with_earlier_resources(&self, pod: &Arc<Pod>) -> Arc<Pod> {
        self.earlier_record(pod).map_or_else(|| Arc::clone(pod), |it| with_allocated_resources(pod, &it.allocated))
    }

    /// Reads the allocation of an earlier agent. After `bireme down`, only the pod's status has it.
    fn earlier_record(&self, pod: &Pod) -> Option<AllocationRecord> {
        let stored = runfile::read(&self.file(pod::uid(pod))).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the allocation; using the pod's status and specification");
            None
        });
        stored.or_else(|| AllocationRecord::of_status(pod))
    }

    /// Defers all resizes while `restore` takes over the pods of an earlier agent, because their resources seem free until then.
    pub(crate) fn while_restoring(&self, restore: impl FnOnce()) {
        self.state().begin_restoring();
        restore();
        let changed = self.state().end_restoring();
        self.save_and_notify(&changed);
    }

    /// Allocates the resources of the pod's specification, if the node has them.
    pub(crate) fn allocate(&self, pod: &Pod, now: Timestamp) -> AllocationStatus {
        let uid = pod::uid(pod);
        let (status, changed) = {
            let mut state = self.state();
            let changed = state.request(uid, pod, now);
            (state.status(uid), changed)
        };
        self.save_and_notify(&changed);
        status
    }

    /// Notes the resources that a container now has.
    pub(crate) fn mark_applied(&self, uid: &str, container: &str, resources: &Resources) {
        let changed = self.state().mark_applied(uid, container, resources);
        if changed {
            self.save_and_notify(&[uid.to_owned()]);
        }
    }

    /// Notes that the resize of a pod to these resources is complete.
    pub(crate) fn mark_resized(&self, uid: &str, resources: &ResourcesByContainer) {
        let changed = self.state().mark_resized(uid, resources);
        if changed {
            self.save_and_notify(&[uid.to_owned()]);
        }
    }

    /// Stores a pod's first allocation in its directory, before anything of the pod runs.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub(crate) fn write(&self, uid: &str) -> Result<(), RunFileError> {
        let record = self.state().get(uid).map(PodAllocation::record);
        record.map_or(Ok(()), |record| runfile::write(&self.file(uid), &record))
    }

    /// Sets the node's extended resources, such as devices, by name.
    pub(crate) fn set_extended_capacity(&self, capacity: BTreeMap<String, u64>) {
        self.state().extended_capacity = capacity;
    }

    /// Adds those extended resources that are not known yet.
    pub(crate) fn add_extended_capacity(&self, capacity: BTreeMap<String, u64>) {
        let mut state = self.state();
        for (name, amount) in capacity {
            state.extended_capacity.entry(name).or_insert(amount);
        }
    }

    /// Whether the node has what a new pod needs.
    pub(crate) fn availability(&self, pod: &Pod) -> Availability {
        self.state().availability(pod::uid(pod), pod)
    }

    /// Shortages of the node for a new pod if the pods that the API no longer has do not count.
    pub(crate) fn shortages_beside_known_pods(&self, pod: &Pod) -> Vec<Shortage> {
        self.state().shortages_beside_known_pods(pod::uid(pod), pod)
    }

    /// Notes that a pod will soon hold nothing any more.
    pub(crate) fn mark_ending(&self, uid: &str, ending: Ending) {
        self.state().mark_ending(uid, ending);
    }

    /// Amounts that a pod holds now.
    pub(crate) fn allocated(&self, pod: &Pod) -> ResourceAmounts {
        self.state().allocated(pod::uid(pod))
    }

    /// Frees the resources of an ended pod that is still known; pending resizes may get them.
    pub(crate) fn mark_ended(&self, uid: &str) {
        let changed = self.state().mark_ended(uid);
        self.save_and_notify(&changed);
    }

    /// Forgets a removed pod; pending resizes may get its resources.
    pub(crate) fn release(&self, uid: &str) {
        let changed = self.state().release(uid);
        self.save_and_notify(&changed);
    }

    /// Notifies about changed allocations and pending reasons.
    pub(crate) fn subscribe(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Stores changed allocations and notifies subscribers.
    fn save_and_notify(&self, changed: &[String]) {
        if changed.is_empty() {
            return;
        }
        for uid in changed.iter().filter(|uid| self.file(uid).exists()) {
            if let Err(error) = self.write(uid) {
                tracing::error!(%error, "cannot store a pod's allocation; it is lost when the agent restarts");
            }
        }
        self.changes.send_replace(());
    }
}
