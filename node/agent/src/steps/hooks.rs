//! Lifecycle hooks, and the step that stops a container.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Container as Spec, LifecycleHandler};
use runtime_contract::ContainerId;

use super::{StepResult, StepRunner};
use crate::events::EventType;
use crate::pod;
use crate::probes::{Handler, attempt};

/// Shortest time between stop signal and `SIGKILL`, even if a `preStop` hook used up the grace period, as in the
/// kubelet.
const SIGNAL_MIN: Duration = Duration::from_secs(2);
/// Longest time for a `postStart` hook. The kubelet has no limit; a hook that takes this long is broken.
const POST_START_MAX: Duration = Duration::from_mins(10);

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
