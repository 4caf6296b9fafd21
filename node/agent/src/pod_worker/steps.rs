//! Begins the steps of a plan, and records their results.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use node_client::pod;
use node_client::time::later;
use runtime_contract::Container;

use super::volume_refresh::shows_status;
use super::{PodWorker, find_container};
use crate::allocation::POD_LEVEL;
use crate::backoff::BackoffPolicy;
use crate::observed::{Attempt, PreStop, SandboxState};
use crate::plan::Step;
use crate::pod_handle::PodSignal;
use crate::probes::ProbeKind;
use crate::resources::Resources;
use crate::steps::StepResult;

fn effective_resources(pod: &Pod, name: &str) -> Resources {
    let of_spec = |spec| Some(Resources::effective(spec, &pod::find_container(spec, name)?.1));
    pod.spec.as_ref().and_then(of_spec).unwrap_or_default()
}

impl PodWorker {
    /// Begins a step and marks it as busy.
    pub(super) fn begin_step(&mut self, pod: &Arc<Pod>, step: Step) {
        let runner = self.step_runner(pod);
        let now = self.context.seam.now();
        match step {
            Step::PrepareVolumes => self.start_volumes(pod),
            Step::CreateSandbox => {
                let Some(spec) = &pod.spec else { return };
                self.observed.begin_sandbox(spec, self.context.facts.pod_pids);
                self.context.allocations.mark_applied(pod::uid(pod), POD_LEVEL, &self.observed.resources);
                self.spawn_step(runner.create_sandbox());
            }
            Step::EnsureImage { container } => {
                self.observed.container_mut(&container).image.begin();
                self.spawn_step(runner.ensure_container_image(container));
            }
            Step::Start { container, attempt } => self.begin_container(pod, container, attempt),
            Step::Resume { container, .. } => {
                let state = self.observed.container_mut(&container);
                let Some(current) = state.current.clone() else { return };
                state.creating.begin();
                self.spawn_step(async move { StepResult::Started(container, Ok(runner.run(current).await)) });
            }
            Step::RunPreStop { container, id, grace } => {
                self.observed.container_mut(&container).pre_stop = PreStop::Running;
                self.spawn_step(runner.run_sidecar_pre_stop(container, id, grace));
            }
            Step::Resize { container, id } => {
                let desired = effective_resources(pod, &container);
                let state = self.observed.container_mut(&container);
                state.resizing.begin();
                let current_resources = state.resources.clone();
                self.spawn_step(runner.resize(container, id, current_resources, desired));
            }
            Step::ResizePod { limits, resources } => {
                self.observed.resizing.begin();
                self.spawn_step(runner.resize_pod(self.observed.limits, limits, resources));
            }
            Step::Stop { container, id, grace, why, replaced, pre_stop_done: hooked } => {
                self.observed.container_mut(&container).stopping = Some(later(now, grace));
                if replaced {
                    self.mark_replaced(pod, &container);
                }
                // Readiness probes run until the container has stopped.
                self.stop_probes(&container, &[ProbeKind::Readiness]);
                self.spawn_step(runner.stop(container, id, grace, why, hooked));
            }
            Step::RestartAllContainers { trigger: because } => self.observed.restart_all_containers(pod, &because, now),
            // As a signal, it makes the worker plan again.
            Step::Terminate(termination) => self.handle.send(PodSignal::Terminate(termination)),
            Step::RemoveLostSandbox => {
                self.observed.removing.begin();
                self.spawn_step(runner.remove_lost_sandbox());
            }
            Step::StopSandbox => {
                self.observed.removing.begin();
                self.spawn_step(runner.stop_sandbox());
            }
            Step::Remove => {
                self.observed.removing.begin();
                self.spawn_step(runner.remove());
            }
            Step::ConfirmDeletion => self.reporter.confirm_deletion(pod),
            Step::Forget => {}
        }
    }

    fn begin_container(&mut self, pod: &Arc<Pod>, container: String, attempt: u32) {
        let runner = self.step_runner(pod);
        let now = self.context.seam.now();
        let state = self.observed.container_mut(&container);
        let Some(image) = state.image.done.clone() else { return };
        state.requested_image = find_container(pod, &container).and_then(|spec| spec.image);
        let previous = state.begin_start(effective_resources(pod, &container), now);
        self.spawn_step(runner.start(container, attempt, image, previous));
    }

    /// Records the result of a step.
    pub(super) fn finish_step(&mut self, pod: &Arc<Pod>, result: StepResult) {
        let now = self.context.seam.now();
        match result {
            StepResult::Volumes(outcome, missing_image) => self.finish_volumes(outcome, missing_image),
            StepResult::Sandbox(outcome) => {
                if let Ok(addresses) = &outcome {
                    self.observed.sandbox = SandboxState::Ready;
                    self.observed.addresses.clone_from(addresses);
                    self.observed.volumes_stale |= pod.spec.as_ref().is_some_and(shows_status);
                }
                self.observed.creating.end(outcome.map(drop), BackoffPolicy::SHORT, now);
            }
            StepResult::Image(name, outcome) => {
                self.observed.container_mut(&name).image.end(outcome, BackoffPolicy::CRASH_LOOP, now);
            }
            StepResult::Resized(name, resources, outcome) => {
                self.finish_container_resize(pod, &name, resources, outcome);
            }
            StepResult::ResizedPod(limits, resources, outcome) => {
                self.finish_pod_resize(pod, limits, resources, outcome);
            }
            StepResult::Started(name, outcome) => self.finish_start(pod, &name, outcome),
            StepResult::PreStopFinished(name) => self.observed.container_mut(&name).pre_stop = PreStop::Finished,
            StepResult::Stopped(name, Ok(stopped)) => {
                let state = self.observed.container_mut(&name);
                state.stopping = None;
                state.post_start_running = false;
                if let Some(container) = stopped {
                    self.handle_signal(pod, PodSignal::ContainerExited(container));
                }
            }
            StepResult::Stopped(name, Err((_, message))) => {
                tracing::warn!(container = name, message, "cannot stop the container; retrying");
                self.observed.container_mut(&name).stopping = None;
            }
            StepResult::LostSandboxRemoved(outcome) => {
                let renewed = outcome.is_ok();
                self.observed.removing.end(outcome, BackoffPolicy::SHORT, now);
                if renewed {
                    self.observed.removing = Attempt::default();
                    self.observed.reset_sandbox(pod);
                }
            }
            StepResult::SandboxStopped(outcome) => self.finish_removal(pod, outcome, SandboxState::Stopped),
            StepResult::Removed(outcome) => self.finish_removal(pod, outcome, SandboxState::Removed),
            StepResult::PostStartFinished(name, id) => {
                let state = self.observed.container_mut(&name);
                if state.current.as_ref().is_some_and(|current| current.id == id) {
                    state.post_start_running = false;
                    self.begin_probes(pod, &name);
                }
            }
        }
    }

    fn finish_removal(&mut self, pod: &Pod, outcome: Result<(), (String, String)>, sandbox: SandboxState) {
        if outcome.is_ok() {
            self.context.allocations.release(pod::uid(pod));
            self.handle.set_cleaned_up();
            self.observed.sandbox = sandbox;
            self.observed.removing = Attempt::default();
        } else {
            self.observed.removing.end(outcome, BackoffPolicy::SHORT, self.context.seam.now());
        }
    }

    fn finish_start(&mut self, pod: &Arc<Pod>, name: &str, outcome: Result<Container, (String, String)>) {
        let now = self.context.seam.now();
        let state = self.observed.container_mut(name);
        match outcome {
            Err(failure) => state.creating.end(Err(failure), BackoffPolicy::SHORT, now),
            Ok(container) => {
                state.creating = Attempt::default();
                // The next container checks its pull policy again.
                state.image = Attempt::default();
                let id = container.id.clone();
                self.observed.update_container(container);
                self.context.allocations.mark_applied(pod::uid(pod), name, &self.observed.container(name).resources);
                if !self.observed.container(name).running() {
                    return;
                }
                let spec = find_container(pod, name);
                match spec.filter(|spec| spec.lifecycle.as_ref().is_some_and(|l| l.post_start.is_some())) {
                    Some(spec) => {
                        self.observed.container_mut(name).post_start_running = true;
                        self.spawn_step(self.step_runner(pod).run_post_start(spec, id));
                    }
                    None => self.begin_probes(pod, name),
                }
            }
        }
    }
}
