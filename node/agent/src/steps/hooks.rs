//! Lifecycle hooks, and the step that stops a container.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Container as Spec, LifecycleHandler};
use node_client::events::EventType;
use node_client::pod;
use runtime_contract::{ContainerId, SandboxKind};

use super::{StepResult, StepRunner};
use crate::probes::{Handler, attempt};

/// Shortest time between stop signal and `SIGKILL`, even if a `preStop` hook used up the grace period, as in the
/// kubelet.
const SIGNAL_MIN: Duration = Duration::from_secs(2);
/// Longest time for a `postStart` hook. The kubelet has no limit; a hook that takes this long is broken.
const POST_START_MAX: Duration = Duration::from_mins(10);
/// Longest wait for the EndpointSlices to show that a pod is terminating.
const ENDPOINTS_WAIT_MAX: Duration = Duration::from_secs(5);
/// Interval of checks during that wait. Checking at each change would be quadratic when many pods stop.
const ENDPOINTS_POLL: Duration = Duration::from_millis(50);
/// Time for nodes and proxies to apply a changed EndpointSlice.
const ENDPOINTS_SETTLE: Duration = Duration::from_millis(250);

impl StepRunner {
    /// Stops a container: `preStop` hook unless that has already run, stop signal, `SIGKILL`.
    pub(crate) async fn stop(
        self,
        name: String,
        id: ContainerId,
        grace: Duration,
        message: String,
        pre_stop_done: bool,
    ) -> StepResult {
        self.record_event(Some(&name), EventType::Normal, "Killing", message);
        let started = self.context.seam.moment();
        if !pre_stop_done && !grace.is_zero() {
            self.run_pre_stop(&name, &id, grace).await;
        }
        if self.pod.metadata.deletion_timestamp.is_some() {
            // The worker keeps at least half of the grace period.
            let limit = (grace / 2).min(ENDPOINTS_WAIT_MAX).saturating_sub(self.context.seam.moment().since(started));
            if self.context.seam.timeout(limit, Box::pin(self.leave_services(&id))).await.is_err() {
                tracing::debug!(container = name, "stopping a container that Services may still send traffic to");
            }
        }

        let remaining = grace.saturating_sub(self.context.seam.moment().since(started)).max(SIGNAL_MIN);
        let grace_ms = u64::try_from(remaining.as_millis()).unwrap_or(u64::MAX);
        let stopped =
            self.context.metrics.operation("stop_container", self.context.runtime.stop_container(&id, grace_ms)).await;
        let outcome = match stopped {
            Ok(()) => self.current_container(&id).await,
            Err(error) => Err(("FailedKillPod".to_owned(), error.to_string())),
        };
        StepResult::Stopped(name, outcome)
    }

    /// Waits until Services send no new connections to a Wasm container. A Linux program can delay its own exit, but a
    /// guest never sees the stop signal.
    async fn leave_services(&self, id: &ContainerId) {
        if self.is_terminating_endpoint().is_none()
            || !matches!(self.current_container(id).await, Ok(Some(container)) if container.kind == SandboxKind::Wasm)
        {
            return;
        }

        while self.is_terminating_endpoint() == Some(false) {
            self.context.seam.sleep(ENDPOINTS_POLL).await;
        }
        self.context.seam.sleep(ENDPOINTS_SETTLE).await;
    }

    /// Whether all EndpointSlices that list the pod show it as terminating; `None` if none lists it. Slices without that
    /// condition are written by hand, and are not waited for.
    fn is_terminating_endpoint(&self) -> Option<bool> {
        let pod = &self.pod.metadata;
        self.context.services.with_slices(|slices| {
            slices
                .filter(|slice| slice.metadata.namespace == pod.namespace)
                .flat_map(|slice| slice.endpoints.iter().flatten())
                .filter(|endpoint| endpoint.target_ref.as_ref().is_some_and(|target| target.uid == pod.uid))
                .map(|endpoint| endpoint.conditions.as_ref().is_none_or(|state| state.terminating != Some(false)))
                .reduce(|all, one| all && one)
        })
    }

    /// Runs the `preStop` hook of a sidecar that is not stopped yet.
    pub(crate) async fn run_sidecar_pre_stop(self, name: String, id: ContainerId, grace: Duration) -> StepResult {
        self.run_pre_stop(&name, &id, grace).await;
        StepResult::PreStopFinished(name)
    }

    async fn run_pre_stop(&self, name: &str, id: &ContainerId, grace: Duration) {
        let spec = self.spec();
        let container = pod::find_container(spec, name).map(|(_, container)| container);
        let hook = container
            .as_ref()
            .and_then(|container| Some((container, container.lifecycle.as_ref()?.pre_stop.as_ref()?)));
        let Some((container, hook)) = hook else { return };
        // A hook that exceeds the grace period has not failed. Boxed: most containers have no hook, and the future is
        // large.
        let ran = self.context.seam.timeout(grace, Box::pin(self.run_hook(container, id, hook))).await;
        if let Ok(Err(message)) = ran {
            tracing::warn!(container = name, message, "preStop hook failed");
            // The hook's output may be secret, and more people can read events than logs.
            self.record_event(Some(name), EventType::Warning, "FailedPreStopHook", "PreStopHook failed");
        }
    }

    /// The container's present state. The event about its exit may not have arrived yet.
    async fn current_container(
        &self,
        id: &ContainerId,
    ) -> Result<Option<runtime_contract::Container>, (String, String)> {
        let all = self.context.runtime.list_sandbox_containers(&self.id()).await;
        let all = all.map_err(|error| ("FailedKillPod".to_owned(), error.to_string()))?;
        Ok(all.into_iter().find(|container| container.id == *id))
    }

    /// Runs a `postStart` hook. A container whose hook fails is stopped, and restarts by its policy.
    pub(crate) async fn run_post_start(self, container: Spec, id: ContainerId) -> StepResult {
        let name = container.name.clone();
        let hook = container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.post_start.as_ref());
        let Some(hook) = hook else { return StepResult::PostStartFinished(name, id) };
        let ran = self.context.seam.timeout(POST_START_MAX, self.run_hook(&container, &id, hook)).await;
        let failure = match ran {
            Ok(Ok(())) => return StepResult::PostStartFinished(name, id),
            Ok(Err(message)) => message,
            Err(elapsed) => elapsed.to_string(),
        };
        tracing::warn!(container = name, failure, "postStart hook failed");
        self.record_event(Some(&name), EventType::Warning, "FailedPostStartHook", "PostStartHook failed");
        let grace = self.pod.spec.as_ref().map(pod::grace).unwrap_or_default();
        // Boxed: few hooks fail, and the future of a stop is large.
        Box::pin(self.stop(name, id, grace, "FailedPostStartHook".to_owned(), false)).await
    }

    async fn run_hook(&self, container: &Spec, id: &ContainerId, hook: &LifecycleHandler) -> Result<(), String> {
        if let Some(sleep) = &hook.sleep {
            self.context.seam.sleep(pod::seconds_to_duration(sleep.seconds)).await;
            return Ok(());
        }
        let call = Handler::of_hook(container, hook)?;
        attempt::hook(self, id, &call).await
    }
}
