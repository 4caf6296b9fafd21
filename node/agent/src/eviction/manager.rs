//! Reads the eviction signals at intervals, and evicts pods.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use node_client::events::{EventType, NewEvent};
use node_client::pod;
use runtime_contract::{ContainerState, RuntimeError, SandboxId};
use std_ext::CollectBTree;

use super::conditions::{self, ThresholdHistory};
use super::rank::{self, EvictionCandidate, EvictionResource};
use super::signals::{self, SignalObservation, SignalObservations};
use crate::context::Context;
use crate::ephemeral_storage;
use crate::image_gc::images_in_use;
use crate::node_state::Pressure;
use crate::pod_handle::{PodHandle, PodSignal};
use crate::pods::Pods;
use crate::protection::{Protection, Threshold};
use crate::termination::Termination;

/// Interval of reading the signals, as in the kubelet.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Longest wait for an evicted pod, so that the resources it frees count before another is evicted. As in the kubelet.
const CLEANUP_MAX: Duration = Duration::from_secs(30);
/// Interval of checks whether it has ended.
const CLEANUP_INTERVAL: Duration = Duration::from_millis(500);

/// Reports pressures, and evicts pods when thresholds are exceeded.
#[derive(Debug)]
pub(crate) struct EvictionManager {
    context: Arc<Context>,
    pods: Arc<Pods>,
    protection: Protection,
    /// Directory of the images.
    images: PathBuf,
    history: ThresholdHistory,
}

impl EvictionManager {
    /// A manager for a node's pods.
    pub(crate) fn new(context: Arc<Context>, pods: Arc<Pods>, protection: Protection, images: PathBuf) -> Self {
        Self { context, pods, protection, images, history: ThresholdHistory::default() }
    }

    /// Checks at intervals, until it is dropped.
    pub(crate) async fn watch(mut self) {
        loop {
            if !self.check().await {
                self.context.seam.sleep(CHECK_INTERVAL).await;
            }
        }
    }

    /// Checks once. Returns whether a pod was evicted, so that the next check is due at once.
    async fn check(&mut self) -> bool {
        let Some(observations) = self.observe().await else { return false };
        let now = self.context.seam.now();
        let assessment = conditions::assess(&self.protection, &observations, &mut self.history, now);
        self.context.node_state.send_if_modified(|state| {
            let is_changed = state.pressures != assessment.pressures;
            state.pressures = assessment.pressures;
            is_changed
        });
        let Some((threshold, observation)) = assessment.exceeded else { return false };
        let name = EvictionResource::of(threshold.signal).name();
        let message = format!("Attempting to reclaim {name}");
        self.context.events.record(NewEvent::for_node(
            &self.context.facts.name,
            EventType::Warning,
            "EvictionThresholdMet",
            message,
        ));
        if Pressure::of(threshold.signal) == Pressure::Disk
            && self.reclaim_disk().await
            && self.is_resolved(&threshold).await
        {
            return false;
        }
        match self.evict(&threshold, &observation).await {
            Some(handle) => self.wait_for_cleanup(&handle).await,
            None => {
                tracing::warn!(resource = name, "eviction threshold exceeded, but no pod can be evicted");
                false
            }
        }
    }

    async fn observe(&self) -> Option<SignalObservations> {
        let pods = self.context.dir.clone();
        let images = self.images.clone();
        let observations = tokio::task::spawn_blocking(move || signals::read(&pods, &images)).await;
        observations.inspect_err(|error| tracing::warn!(%error, "cannot read the eviction signals")).ok()
    }

    /// Removes containers of ended pods and unused images. Returns whether that freed anything.
    async fn reclaim_disk(&self) -> bool {
        let handles = self.pods.all();
        let ended_pods: Vec<_> = handles.iter().filter(|handle| handle.has_ended()).collect();
        let removed = match self.remove_containers(&ended_pods).await {
            Ok(removed) => removed,
            Err(error) => {
                tracing::warn!(%error, "cannot remove all containers of ended pods");
                true
            }
        };
        match self.remove_images().await {
            Ok(freed) => removed || freed > 0,
            Err(error) => {
                tracing::warn!(%error, "cannot remove unused images");
                removed
            }
        }
    }

    async fn remove_containers(&self, ended_pods: &[&Arc<PodHandle>]) -> Result<bool, RuntimeError> {
        let uids: BTreeSet<String> = ended_pods.iter().map(|handle| pod::uid(&handle.pod()).to_owned()).collect_btree();
        let mut removed = false;
        for container in self.context.runtime.list_containers().await? {
            if uids.contains(&*container.sandbox.0) && matches!(container.state, ContainerState::Exited(_)) {
                self.context.runtime.remove_container(&container.id).await?;
                removed = true;
            }
        }
        Ok(removed)
    }

    async fn remove_images(&self) -> Result<u64, RuntimeError> {
        let used: Vec<String> = images_in_use(&self.context, &self.pods).await?.into_iter().collect();
        self.context.runtime.remove_unused_images(&used).await
    }

    /// Whether the threshold is no longer exceeded.
    async fn is_resolved(&self, threshold: &Threshold) -> bool {
        let observation = self.observe().await.and_then(|observations| observations.get(threshold.signal));
        observation.is_some_and(|observation| !conditions::is_met(threshold, &observation, true))
    }

    /// Evicts the first pod in the ranking.
    async fn evict(&self, threshold: &Threshold, observation: &SignalObservation) -> Option<Arc<PodHandle>> {
        let resource = EvictionResource::of(threshold.signal);
        let mut candidates = Vec::new();
        for handle in self.pods.all().into_iter().filter(|handle| !handle.has_ended()) {
            candidates.extend(self.candidate(&handle, resource).await);
        }
        let first = rank::rank_pods(candidates, resource).into_iter().next()?;
        let handle = self.pods.all().into_iter().find(|handle| pod::uid(&handle.pod()) == pod::uid(&first.pod))?;
        self.context.metrics.pod_evicted(threshold.signal.name());
        let grace = if threshold.is_hard() { Duration::ZERO } else { self.protection.soft_grace_max };
        handle.send(PodSignal::Terminate(Termination::pressure(
            rank::eviction_message(&first, threshold, observation),
            grace,
        )));
        Some(handle)
    }

    /// The usage of a pod; `None` if nothing of it runs.
    async fn candidate(&self, handle: &PodHandle, resource: EvictionResource) -> Option<EvictionCandidate> {
        let pod = handle.pod();
        let measured = match resource {
            EvictionResource::Memory | EvictionResource::Pids => self.runtime_usage(&pod, resource).await,
            EvictionResource::Storage | EvictionResource::Inodes => {
                ephemeral_storage::measure(&self.context, &pod).await.map(|usage| {
                    usage.by_container(|disk_usage| {
                        if resource == EvictionResource::Inodes { disk_usage.inodes } else { disk_usage.bytes }
                    })
                })
            }
        };
        match measured {
            Ok((used, containers)) => Some(EvictionCandidate { pod, used, containers }),
            Err(error) => {
                tracing::debug!(error, pod = pod::full_name(&pod), "cannot measure the pod's usage");
                None
            }
        }
    }

    async fn runtime_usage(
        &self,
        pod: &k8s_openapi::api::core::v1::Pod,
        resource: EvictionResource,
    ) -> Result<(u64, Vec<(String, u64)>), String> {
        let usage = self.context.runtime.usage(&SandboxId(pod::uid(pod).into())).await;
        let usage = usage.map_err(|error| error.to_string())?;
        Ok(match resource {
            EvictionResource::Pids => (usage.total.pids, Vec::new()),
            EvictionResource::Memory | EvictionResource::Storage | EvictionResource::Inodes => {
                let containers = usage.containers.into_iter();
                let containers = containers.map(|container| (container.name, container.usage.memory_working_set));
                (usage.total.memory_working_set, containers.collect())
            }
        })
    }

    /// Waits until an evicted pod has freed its resources. Returns whether it did so in time.
    async fn wait_for_cleanup(&self, handle: &PodHandle) -> bool {
        let started = self.context.seam.moment();
        // The phase is not enough: it becomes Failed before the pod's volumes are removed.
        while !(handle.has_ended() && handle.is_cleaned_up()) {
            if self.context.seam.moment().since(started) > CLEANUP_MAX {
                tracing::warn!(pod = pod::full_name(&handle.pod()), "an evicted pod was not cleaned up in time");
                return false;
            }
            self.context.seam.sleep(CLEANUP_INTERVAL).await;
        }
        true
    }
}
