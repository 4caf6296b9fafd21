//! The sandboxes and containers that the runtime knows.

use std::collections::{BTreeMap, BTreeSet};

use registry_client::Digest;
use runtime_contract::{
    Container, ContainerConfig, ContainerDetails, ContainerId, ContainerState, Exit, LinuxUser, Result, RuntimeError,
    SANDBOX_OUTDATED, Sandbox, SandboxId, SandboxKind, SandboxOwner,
};
use serde::{Deserialize, Serialize};
use std_ext::CollectBTree;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::id_allocation;
use crate::linux::IdRange;
use crate::protocol::{PlannedSandbox, StartPlan, WasmPlan};
use crate::shim::SandboxRecord;

/// The run file of a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ContainerRecord {
    pub(crate) id: ContainerId,
    pub(crate) config: ContainerConfig,
    pub(crate) kind: SandboxKind,
    pub(crate) plan: StartPlan,
    /// Digest of a Wasm container's artifact.
    pub(crate) artifact: Option<Digest>,
    /// Time of creation, nanoseconds since 1970; 0 in the records of release 0.1.0.
    #[serde(default)]
    pub(crate) created_at: i64,
}

/// A container and its state.
#[derive(Clone, Debug)]
pub(super) struct ContainerEntry {
    pub(super) record: ContainerRecord,
    pub(super) state: ContainerState,
    pub(super) user: Option<LinuxUser>,
}

impl ContainerRecord {
    /// Returns the sandbox whose shim runs the container: its own, or that of its shared worker.
    pub(super) fn shim_sandbox(&self) -> &SandboxId {
        match &self.plan.sandbox {
            PlannedSandbox::Wasm(WasmPlan { shared: Some(shared), .. }) => &shared.worker,
            PlannedSandbox::Wasm(_) | PlannedSandbox::Linux(_) => &self.config.sandbox,
        }
    }
}

impl ContainerEntry {
    pub(super) fn new(record: ContainerRecord) -> Self {
        Self { record, state: ContainerState::Created, user: None }
    }

    pub(super) fn to_container(&self) -> Container {
        let ContainerRecord { id, config, kind, plan, .. } = &self.record;
        Container {
            id: id.clone(),
            sandbox: config.sandbox.clone(),
            name: config.name.clone(),
            attempt: config.attempt,
            image: config.image.clone(),
            repo_digest: config.repo_digest.clone(),
            kind: *kind,
            state: self.state.clone(),
            user: self.user.clone(),
            log_path: plan.log.clone(),
        }
    }

    fn details(&self) -> ContainerDetails {
        let ContainerRecord { config, created_at, .. } = &self.record;
        ContainerDetails { container: self.to_container(), config: config.clone(), created_at: *created_at }
    }
}

/// A sandbox, its state and its containers.
#[derive(Debug)]
pub(super) struct SandboxEntry {
    pub(super) record: SandboxRecord,
    /// Whether its shim is alive.
    pub(super) ready: bool,
    /// Whether it is being stopped, so that the end of its shim is expected.
    pub(super) stopping: bool,
    /// Whether it is listed as not ready although its shim is alive, so that its CRI client replaces it.
    outdated: bool,
    pub(super) shim: u32,
    pub(super) watcher: Option<JoinHandle<()>>,
    /// Boxed, because a node of the map has room for eleven entries, and most pods have one container.
    pub(super) containers: BTreeMap<ContainerId, Box<ContainerEntry>>,
}

impl SandboxEntry {
    pub(super) fn new(record: SandboxRecord, shim: u32) -> SandboxEntry {
        let containers = BTreeMap::new();
        SandboxEntry { record, ready: true, stopping: false, outdated: false, shim, watcher: None, containers }
    }

    /// Checks that the sandbox can start a container. A shim keeps the Wasm engine of the release that started it.
    pub(super) fn check_can_start(&mut self, kind: SandboxKind, engine: &str) -> Result<()> {
        let has_engine = kind != SandboxKind::Wasm || self.record.engine == engine;
        // A dense pod has no shim of its own.
        if self.record.config.dense || (self.record.is_supported && has_engine) {
            return Ok(());
        }

        // The agent acts on the error. A kubelet only retries, until the sandbox is no longer ready.
        self.outdated = self.record.config.owner != SandboxOwner::Agent;
        let message = "the pod was started by another release of Bireme and needs a new sandbox: \
                       if it does not restart by itself, delete it";
        Err(RuntimeError::Start { reason: SANDBOX_OUTDATED, message: message.to_owned() })
    }

    fn containers(&self) -> impl Iterator<Item = &ContainerEntry> {
        self.containers.values().map(Box::as_ref)
    }

    fn to_sandbox(&self) -> Sandbox {
        let SandboxRecord { config, created_at, .. } = &self.record;
        Sandbox {
            config: config.clone(),
            ready: self.ready && !self.outdated,
            created_at: *created_at,
            shim: self.shim,
        }
    }
}

/// All sandboxes.
#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) sandboxes: BTreeMap<SandboxId, SandboxEntry>,
    /// Sandbox of each container.
    sandbox_of: BTreeMap<ContainerId, SandboxId>,
    /// Uids of sandboxes, including those that are being created.
    uids: BTreeMap<SandboxId, u32>,
    /// Id ranges of sandboxes with their own user namespaces, including those that are being created.
    ranges: BTreeMap<SandboxId, IdRange>,
    /// Sandboxes of incompatible releases, with the reason.
    pub(super) unmanaged: BTreeMap<SandboxId, String>,
    /// Shared workers, and the containers that are assigned to them and have not ended.
    worker_containers: BTreeMap<SandboxId, BTreeSet<ContainerId>>,
    /// Counter of changes to sandboxes and containers.
    pub(super) changes: watch::Sender<u64>,
}

impl State {
    /// Notifies the receivers of `changes`.
    pub(super) fn notify_change(&self) {
        self.changes.send_modify(|count| *count = count.wrapping_add(1));
    }

    /// Reserves a uid for a sandbox, or returns the one that it has.
    pub(super) fn reserve_uid(&mut self, id: &SandboxId) -> Result<u32> {
        if let Some(uid) = self.uids.get(id) {
            return Ok(*uid);
        }
        // The first candidate is almost always free, so a scan is much faster than building a set.
        let is_taken = |uid| self.uids.values().any(|used| *used == uid);
        let uid = id_allocation::choose_uid(id, is_taken).ok_or_else(|| RuntimeError::Start {
            reason: "FailedCreatePodSandBox",
            message: format!("all {} uids for Wasm workers are taken on this node", id_allocation::worker_uids().len()),
        })?;
        self.uids.insert(id.clone(), uid);
        Ok(uid)
    }

    /// Reserves an id range for a sandbox, or returns the one that it has.
    pub(super) fn reserve_range(&mut self, id: &SandboxId) -> Result<IdRange> {
        if let Some(range) = self.ranges.get(id) {
            return Ok(*range);
        }
        if registry_client::overlay::is_in_user_namespace() {
            return Err(RuntimeError::Unsupported("run pods with hostUsers: false in rootless mode".to_owned()));
        }
        let used: BTreeSet<IdRange> = self.ranges.values().copied().collect_btree();
        let range = id_allocation::choose_range(id, &used).ok_or_else(|| RuntimeError::Start {
            reason: "FailedCreatePodSandBox",
            message: format!(
                "all {} id ranges for pods with hostUsers: false are taken on this node",
                id_allocation::RANGE_COUNT
            ),
        })?;
        self.ranges.insert(id.clone(), range);
        Ok(range)
    }

    /// Adds a sandbox of an incompatible release. Its ids are not known, so those are reserved that this release would
    /// assign.
    pub(super) fn insert_unmanaged(&mut self, id: &SandboxId, reason: String) -> Result<()> {
        self.reserve_uid(id)?;
        self.reserve_range(id)?;
        self.unmanaged.insert(id.clone(), reason);
        Ok(())
    }

    pub(super) fn insert_sandbox(&mut self, entry: SandboxEntry) {
        let id = entry.record.config.id.clone();
        self.ranges.extend(entry.record.ids.map(|range| (id.clone(), range)));
        self.uids.insert(id.clone(), entry.record.worker_uid);
        self.sandbox_of.extend(entry.containers.keys().map(|container| (container.clone(), id.clone())));
        if entry.record.shared {
            self.worker_containers.entry(id.clone()).or_default();
        }
        self.sandboxes.insert(id, entry);
        self.notify_change();
    }

    pub(super) fn remove_sandbox(&mut self, id: &SandboxId) -> Option<SandboxEntry> {
        self.uids.remove(id);
        self.ranges.remove(id);
        self.unmanaged.remove(id);
        self.worker_containers.remove(id);
        let entry = self.sandboxes.remove(id)?;
        self.sandbox_of.retain(|_, sandbox| sandbox != id);
        self.notify_change();
        Some(entry)
    }

    /// Returns a sandbox, which must exist and be ready.
    pub(super) fn ready_sandbox(&mut self, id: &SandboxId) -> Result<&mut SandboxEntry> {
        let entry = self.sandboxes.get_mut(id).ok_or_else(|| RuntimeError::NotFound(format!("sandbox {}", id.0)))?;
        if entry.ready && !entry.stopping {
            return Ok(entry);
        }
        let message = format!("sandbox {} is stopped or lost: remove it and create a new one", id.0);
        Err(RuntimeError::Start { reason: "CreateContainerError", message })
    }

    pub(super) fn insert_container(&mut self, record: ContainerRecord) -> Result<()> {
        let sandbox = record.config.sandbox.clone();
        let entry = self.ready_sandbox(&sandbox)?;
        let id = record.id.clone();
        entry.containers.insert(id.clone(), Box::new(ContainerEntry::new(record)));
        self.sandbox_of.insert(id, sandbox);
        self.notify_change();
        Ok(())
    }

    pub(super) fn container(&self, id: &ContainerId) -> Option<&ContainerEntry> {
        self.sandboxes.get(self.sandbox_of.get(id)?)?.containers.get(id).map(Box::as_ref)
    }

    /// Assigns a container to a suitable shared worker that has fewer than `max` containers.
    pub(super) fn assign_worker(
        &mut self,
        is_suitable: impl Fn(&SandboxRecord) -> bool,
        container: &ContainerId,
        max: usize,
    ) -> Option<SandboxId> {
        let sandboxes = &self.sandboxes;
        let is_usable = |id: &SandboxId| {
            let entry = sandboxes.get(id).filter(|entry| entry.ready && !entry.stopping);
            entry.is_some_and(|entry| is_suitable(&entry.record))
        };
        let (worker, containers) =
            self.worker_containers.iter_mut().find(|(id, containers)| containers.len() < max && is_usable(id))?;
        containers.insert(container.clone());
        Some(worker.clone())
    }

    /// Ends the assignment of a container to a shared worker.
    pub(super) fn release_worker(&mut self, container: &ContainerId) {
        for containers in self.worker_containers.values_mut() {
            containers.remove(container);
        }
    }

    /// Returns the sum of the CPU limits of the pods in a shared worker, in thousandths of a core; `None` if one has none.
    pub(super) fn worker_cpu_limit(&self, worker: &SandboxId) -> Option<u64> {
        let mut seen = BTreeSet::new();
        let containers = self.worker_containers.get(worker).into_iter().flatten();
        let pods = containers.filter_map(|container| self.sandbox_of.get(container)).filter(|pod| seen.insert(*pod));
        let mut limits = pods.filter_map(|pod| self.sandboxes.get(pod)).map(|pod| pod.record.config.limits);
        limits.try_fold(0_u64, |sum, limits| Some(sum.saturating_add(limits.cpu_limit_milli?)))
    }

    /// Whether a shared worker has no containers, or does not exist.
    pub(super) fn is_idle(&self, worker: &SandboxId) -> bool {
        let is_alive = self.sandboxes.get(worker).is_some_and(|entry| entry.ready);
        !is_alive || self.worker_containers.get(worker).is_none_or(BTreeSet::is_empty)
    }

    /// Closes an idle shared worker for new containers; returns whether it was idle.
    pub(super) fn close_if_idle(&mut self, worker: &SandboxId) -> bool {
        let idle = self.is_idle(worker);
        if let Some(entry) = self.sandboxes.get_mut(worker) {
            entry.stopping |= idle;
        }
        idle
    }

    /// Restores the assignments to shared workers after a start. Returns the containers whose worker is gone, and all
    /// workers.
    pub(super) fn restore_assignments(&mut self) -> (Vec<ContainerEntry>, Vec<SandboxId>) {
        let dense = self.sandboxes.values().filter(|entry| entry.record.config.dense);
        let all = dense.flat_map(|entry| entry.containers.values());
        let mut lost = Vec::new();
        for entry in all.filter(|entry| !matches!(entry.state, ContainerState::Exited(_))) {
            match self.worker_containers.get_mut(entry.record.shim_sandbox()) {
                Some(containers) => {
                    containers.insert(entry.record.id.clone());
                }
                None => lost.push(ContainerEntry::clone(entry)),
            }
        }
        (lost, self.worker_containers.keys().cloned().collect())
    }

    /// Returns the containers that a sandbox's shim runs or ran. Those of a shared worker are in other sandboxes.
    pub(super) fn containers_of(&self, shim: &SandboxId) -> Vec<&ContainerEntry> {
        let Some(entry) = self.sandboxes.get(shim) else { return Vec::new() };
        if !entry.record.shared {
            return entry.containers().collect();
        }
        let dense = self.sandboxes.values().filter(|entry| entry.record.config.dense);
        dense.flat_map(SandboxEntry::containers).filter(|entry| entry.record.shim_sandbox() == shim).collect()
    }

    pub(super) fn remove_container(&mut self, id: &ContainerId) {
        self.release_worker(id);
        if let Some(sandbox) = self.sandbox_of.remove(id).and_then(|sandbox| self.sandboxes.get_mut(&sandbox)) {
            sandbox.containers.remove(id);
        }
        self.notify_change();
    }

    /// Replaces a container's record after a change of its limits.
    pub(super) fn set_limits(&mut self, id: &ContainerId, record: ContainerRecord) {
        if let Some(entry) = self.container_mut(id) {
            entry.record = record;
        }
    }

    /// Marks a container as running, unless it has ended already.
    pub(super) fn set_running(&mut self, id: &ContainerId, pid: u32, started_at: i64, user: Option<LinuxUser>) {
        let Some(entry) = self.container_mut(id) else { return };
        entry.user = user.or(entry.user.take());
        if entry.state == ContainerState::Created {
            entry.state = ContainerState::Running { started_at, pid };
            self.notify_change();
        }
    }

    /// Marks a container as ended; returns it unless that was known.
    pub(super) fn set_exited(&mut self, id: &ContainerId, exit: Exit, user: Option<LinuxUser>) -> Option<Container> {
        let entry = self.container_mut(id)?;
        if matches!(entry.state, ContainerState::Exited(_)) {
            return None;
        }
        entry.state = ContainerState::Exited(exit);
        entry.user = user.or(entry.user.take());
        let ended = entry.to_container();
        self.release_worker(id);
        self.notify_change();
        Some(ended)
    }

    pub(super) fn list_sandboxes(&self) -> Vec<Sandbox> {
        self.sandboxes.values().filter(|entry| !entry.record.shared).map(SandboxEntry::to_sandbox).collect()
    }

    pub(super) fn list_containers(&self) -> Vec<Container> {
        self.sandboxes.values().flat_map(SandboxEntry::containers).map(ContainerEntry::to_container).collect()
    }

    pub(super) fn list_sandbox_containers(&self, id: &SandboxId) -> Vec<Container> {
        self.sandboxes
            .get(id)
            .into_iter()
            .flat_map(SandboxEntry::containers)
            .map(ContainerEntry::to_container)
            .collect()
    }

    pub(super) fn inspect_containers(&self) -> Vec<ContainerDetails> {
        self.sandboxes.values().flat_map(SandboxEntry::containers).map(ContainerEntry::details).collect()
    }

    fn container_mut(&mut self, id: &ContainerId) -> Option<&mut ContainerEntry> {
        self.sandboxes.get_mut(self.sandbox_of.get(id)?)?.containers.get_mut(id).map(Box::as_mut)
    }
}
