//! The pod's allocated resources, and its resizes (KEP-1287).

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, PodStatus};
use node_client::events::{EventType, NewEvent};
use node_client::pod;
use runtime_contract::Limits;
use tokio::sync::watch;

use crate::allocation::{POD_LEVEL, ResourcesByContainer, with_allocated_resources};
use crate::observed::{Attempt, SandboxState};
use crate::plan;
use crate::pod_worker::PodWorker;
use crate::resize;
use crate::resources::Resources;
use crate::steps::StepFailure;

/// The pod with its allocated resources.
#[derive(Debug)]
pub(super) struct AllocatedPod {
    /// The pod as stored in the API, from which this one was derived.
    stored: Option<Arc<Pod>>,
    /// The same pod with its allocated resources.
    allocated: Arc<Pod>,
    resources: Arc<ResourcesByContainer>,
    changes: watch::Receiver<()>,
}

impl AllocatedPod {
    pub(super) fn new(changes: watch::Receiver<()>) -> Self {
        Self { stored: None, allocated: Arc::default(), resources: Arc::default(), changes }
    }

    /// Waits until allocations of other pods have changed.
    pub(super) async fn changed(&mut self) {
        if self.changes.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

fn generation(pod: &Pod) -> i64 {
    pod.metadata.generation.unwrap_or_default()
}

impl PodWorker {
    /// Restores the allocation of a pod that already runs.
    pub(super) fn restore_allocation(&mut self, pod: &Arc<Pod>) {
        let Some((resources, lagging)) = self.context.allocations.restore(pod) else { return };
        let allocated = with_allocated_resources(pod, &resources);
        if let Some(spec) = &allocated.spec {
            self.observed.restore_resources(spec, &lagging, generation(pod));
        }
        (self.allocated_pod.resources, self.allocated_pod.allocated) = (Arc::new(resources), allocated);
    }

    /// The pod with its allocated resources. All other code of the agent sees this form only.
    pub(super) fn allocate(&mut self, pod: &Arc<Pod>) -> Arc<Pod> {
        let is_pending = self.observed.resize.pending.is_some();
        if self.observed.is_torn_down() || self.observed.rejected.is_some() {
            return with_allocated_resources(pod, &self.allocated_pod.resources);
        }
        let is_unchanged = self.allocated_pod.stored.as_ref().is_some_and(|stored| Arc::ptr_eq(stored, pod));
        if is_unchanged && !is_pending {
            return Arc::clone(&self.allocated_pod.allocated);
        }
        let status = self.context.allocations.allocate(pod, self.context.seam.now());
        let old_resources = std::mem::replace(&mut self.allocated_pod.resources, status.resources);
        self.allocated_pod.allocated = with_allocated_resources(pod, &self.allocated_pod.resources);
        self.allocated_pod.stored = Some(Arc::clone(pod));
        if !old_resources.is_empty() && old_resources != self.allocated_pod.resources {
            self.observed.begin_resize(generation(pod));
            self.record_resize_event(
                &self.allocated_pod.allocated,
                EventType::Normal,
                "ResizeStarted",
                "started",
                None,
            );
        }
        if let Some(pending) =
            status.pending.as_ref().filter(|pending| self.observed.resize.pending.as_ref() != Some(pending))
        {
            let (reason_word, message) = pending.reason_and_message();
            let reason = if reason_word == "Deferred" { "ResizeDeferred" } else { "ResizeInfeasible" };
            self.record_resize_event(pod, EventType::Warning, reason, reason_word, Some(message));
        }
        self.observed.resize.pending = status.pending;
        Arc::clone(&self.allocated_pod.allocated)
    }

    /// Ends a resize once the cgroups of the pod and its containers have the allocated resources.
    pub(super) fn finish_resize(&mut self, pod: &Arc<Pod>) {
        let Some(spec) = pod.spec.as_ref().filter(|_| self.observed.resize.started_generation.is_some()) else {
            return;
        };
        if plan::resize::is_complete(spec, &self.observed) {
            self.observed.resize.started_generation = None;
            self.context.allocations.mark_resized(pod::uid(pod), &self.allocated_pod.resources);
            self.record_resize_event(pod, EventType::Normal, "ResizeCompleted", "completed", None);
        }
    }

    /// Records the result of applying limits to the pod's cgroup.
    pub(super) fn finish_pod_resize(
        &mut self,
        pod: &Arc<Pod>,
        limits: Limits,
        resources: Resources,
        outcome: Result<(), StepFailure>,
    ) {
        self.record_first_failure(pod, &self.observed.resizing, &outcome);
        self.observed.end_pod_resize(limits, resources, outcome, self.context.seam.now());
        self.context.allocations.mark_applied(pod::uid(pod), POD_LEVEL, &self.observed.resources);
    }

    /// Records the result of applying a container's resources.
    pub(super) fn finish_container_resize(
        &mut self,
        pod: &Arc<Pod>,
        name: &str,
        resources: Resources,
        outcome: Result<(), StepFailure>,
    ) {
        self.record_first_failure(pod, &self.observed.container(name).resizing, &outcome);
        let state = self.observed.container_mut(name);
        state.end_resize(resources, outcome, self.context.seam.now());
        self.context.allocations.mark_applied(pod::uid(pod), name, &state.resources);
    }

    /// Only the first failure records an event; the next ones are the same.
    fn record_first_failure(&self, pod: &Pod, attempt: &Attempt<()>, outcome: &Result<(), StepFailure>) {
        if let (None, Err((_, message))) = (&attempt.failure, outcome) {
            self.record_resize_event(pod, EventType::Warning, "ResizeError", "error", Some(message));
        }
    }

    fn record_resize_event(
        &self,
        pod: &Pod,
        event_type: EventType,
        reason: &'static str,
        outcome: &str,
        error: Option<&str>,
    ) {
        let message = resize::event_message(outcome, pod, generation(pod), error);
        self.context.events.record(NewEvent::for_pod(pod, None, event_type, reason, message));
    }

    /// Reserves the pod's resources before the next pod is admitted.
    pub(super) fn reserve_resources(&mut self, pod: &Arc<Pod>) {
        if !pod::has_ended(pod) {
            let _sized = self.allocate(pod);
        }
    }

    /// Releases the pod's resources once nothing of it runs any more. That happens before the status is reported, so
    /// that a pod that the scheduler then binds finds them free.
    pub(super) fn release_resources(&self, pod: &Pod, status: &PodStatus) {
        let has_sandbox =
            matches!(self.observed.sandbox, SandboxState::Ready | SandboxState::Lost | SandboxState::Unmanaged);
        let is_deleted = pod.metadata.deletion_timestamp.is_some() && !has_sandbox;
        if is_deleted || matches!(status.phase.as_deref(), Some("Succeeded" | "Failed")) {
            self.context.allocations.mark_ended(pod::uid(pod));
        }
    }
}
