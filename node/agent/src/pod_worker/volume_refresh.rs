//! Refreshing volumes whose contents have changed.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, PodSpec};
use volumes::token_files;

use crate::allocation::desired_resources;
use crate::backoff::BackoffPolicy;
use crate::pod_worker::PodWorker;
use crate::spec::references;
use crate::steps::StepFailure;

/// Whether a volume shows the pod's own fields. The owner of a token is one.
fn shows_own_fields(spec: &PodSpec) -> bool {
    spec.volumes.iter().flatten().any(|volume| {
        let mut projected = volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten());
        volume.downward_api.is_some()
            || projected.any(|source| source.downward_api.is_some() || source.service_account_token.is_some())
    })
}

/// Whether a volume shows a field of the pod's status, such as its addresses.
pub(super) fn shows_status(spec: &PodSpec) -> bool {
    spec.volumes.iter().flatten().any(|volume| {
        let projected = volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten());
        let lists = projected.filter_map(|source| source.downward_api.as_ref()?.items.as_ref());
        let files = lists.chain(volume.downward_api.as_ref().and_then(|source| source.items.as_ref())).flatten();
        files.filter_map(|file| file.field_ref.as_ref()).any(|field| field.field_path.starts_with("status."))
    })
}

/// Whether a volume that shows one of the pods would be wrong for the other.
fn shown_fields_differ(old_pod: &Pod, new_pod: &Pod) -> bool {
    let user = |pod: &Pod| pod.spec.as_ref().and_then(token_files::common_user);
    let old_metadata = &old_pod.metadata;
    let new_metadata = &new_pod.metadata;
    (&old_metadata.labels, &old_metadata.annotations) != (&new_metadata.labels, &new_metadata.annotations)
        || desired_resources(old_pod) != desired_resources(new_pod)
        || user(old_pod) != user(new_pod)
}

impl PodWorker {
    /// Takes over the volumes that an earlier run of the agent has set up.
    pub(super) fn restore_volumes(&mut self, pod: &Pod) {
        self.observed.has_volumes = self.context.volumes(pod).exist();
    }

    /// Whether the first setup of the volumes has failed, for a reason that the end of another pod may remove.
    pub(super) fn waits_for_volumes(&self) -> bool {
        let volumes = &self.observed.volumes;
        volumes.done.is_none()
            && !volumes.busy
            && volumes.failure.is_some()
            && self.observed.missing_volume_image.is_none()
    }

    /// Prepares the volumes, and watches the objects that they show from then on.
    pub(super) fn start_volumes(&mut self, pod: &Arc<Pod>) {
        self.observed.volumes.begin();
        self.observed.has_volumes = true;
        self.observed.volumes_stale = false;
        let runner = self.step_runner(pod);
        let context = Arc::clone(&self.context);
        let handle = Arc::clone(&self.handle);
        let references = pod.spec.as_ref().map(references::of_volumes).unwrap_or_default();
        self.spawn_step(async move {
            context.object_watches.subscribe(&context.seam, &handle, &references).await;
            runner.prepare_volumes().await
        });
    }

    /// Records the result. A missing image is retried less often than errors of the node.
    pub(super) fn finish_volumes(&mut self, outcome: Result<(), StepFailure>, missing_image: Option<String>) {
        let now = self.context.seam.now();
        let pace = if missing_image.is_some() { BackoffPolicy::CRASH_LOOP } else { BackoffPolicy::SHORT };
        self.observed.missing_volume_image = missing_image;
        self.observed.volumes.end(outcome.map(|()| now), pace, now);
    }

    /// Marks volumes as stale if they show fields of the pod that have changed.
    pub(super) fn mark_stale_volumes(&mut self, pod: &Arc<Pod>) {
        let same = self.pod_in_volumes.as_ref().is_some_and(|old_pod| Arc::ptr_eq(old_pod, pod));
        if same || !pod.spec.as_ref().is_some_and(shows_own_fields) {
            return;
        }
        self.observed.volumes_stale |=
            self.pod_in_volumes.as_ref().is_some_and(|old_pod| shown_fields_differ(old_pod, pod));
        self.pod_in_volumes = Some(Arc::clone(pod));
    }
}
