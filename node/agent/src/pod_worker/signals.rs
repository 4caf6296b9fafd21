//! Handles signals to the pod: exits of containers, changes of probes, a termination by the node.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Container as Spec, Pod};
use node_client::events::EventType;
use runtime_contract::{Container, ContainerState};
use tracing::Instrument;

use super::{PodWorker, find_container};
use crate::observed::ObservedContainer;
use crate::pod_handle::{PodSignal, ProbeChange};
use crate::probes::{self, ProbeKind};
use crate::{logs, wasm_trap};

/// Largest part of a container's log that becomes its termination message, in bytes (`FallbackToLogsOnError` in the API
/// reference).
const MESSAGE_MAX: usize = 2048;

impl PodWorker {
    /// Records a signal in the observed state.
    pub(super) fn handle_signal(&mut self, pod: &Arc<Pod>, signal: PodSignal) {
        match signal {
            PodSignal::ContainerExited(container) => {
                if matches!(container.state, ContainerState::Exited(_)) {
                    self.stop_probes(&container.name, &[]);
                }
                if let Some(message) =
                    wasm_trap::event_message(&container, self.observed.containers.get(&container.name).map(Box::as_ref))
                {
                    self.step_runner(pod).record_event(
                        Some(&container.name),
                        EventType::Warning,
                        wasm_trap::REASON,
                        message,
                    );
                }
                self.observed.update_container(with_termination_message(pod, container));
            }
            PodSignal::Terminate(termination) => {
                if self.observed.termination.is_none() {
                    let event_type =
                        if termination.reason == "Terminated" { EventType::Normal } else { EventType::Warning };
                    self.step_runner(pod).record_event(
                        None,
                        event_type,
                        termination.reason,
                        termination.message.clone(),
                    );
                    self.failure_reason = Some(termination.reason.into());
                    self.observed.termination = Some(termination);
                }
            }
            // Report the status to the new mirror pod.
            PodSignal::MirrorChanged => self.reported = None,
            PodSignal::VolumeSourceChanged => self.observed.volumes_stale = true,
            PodSignal::SandboxLost => {
                self.observed.mark_sandbox_lost(self.context.seam.now());
                let names: Vec<String> = self.probes.keys().cloned().collect();
                names.iter().for_each(|name| self.stop_probes(name, &[]));
            }
            PodSignal::ProbeChanged(id, signal) => {
                let is_current =
                    |state: &ObservedContainer| state.running() && state.current.as_ref().is_some_and(|c| c.id == id);
                let Some((name, state)) = self.observed.containers.iter_mut().find(|(_, state)| is_current(state))
                else {
                    return;
                };
                match signal {
                    ProbeChange::Started => state.probes.started = true,
                    ProbeChange::Ready(ready) => state.probes.ready = ready,
                    ProbeChange::Failed(probe) => state.probes.failed = Some(probe),
                }
                let name = name.clone();
                if signal == ProbeChange::Started {
                    self.begin_probes(pod, &name);
                }
            }
        }
    }

    /// Starts the probes of a running container: the startup probe, and after it the others.
    pub(super) fn begin_probes(&mut self, pod: &Arc<Pod>, name: &str) {
        let state = self.observed.container(name);
        let (Some(container), Some(current)) = (find_container(pod, name), state.current) else { return };
        let probes = match &container.startup_probe {
            Some(startup) if !state.probes.started => vec![(ProbeKind::Startup, startup)],
            _ => [(ProbeKind::Readiness, &container.readiness_probe), (ProbeKind::Liveness, &container.liveness_probe)]
                .into_iter()
                .filter_map(|(purpose, probe)| Some((purpose, probe.as_ref()?)))
                .collect(),
        };
        for (purpose, probe) in probes {
            let runner = self.step_runner(pod);
            let handle = Arc::clone(&self.handle);
            let watch = probes::watch(runner, handle, container.clone(), current.clone(), purpose, probe.clone());
            let task = self.context.seam.spawn("probe", watch.in_current_span());
            self.probes.entry(name.to_owned()).or_default().push((purpose, task));
        }
    }

    /// Stops the probes of a container, except those of the given kinds.
    pub(super) fn stop_probes(&mut self, name: &str, excluded: &[ProbeKind]) {
        if let Some(probes) = self.probes.get_mut(name) {
            probes.extract_if(.., |(purpose, _)| !excluded.contains(purpose)).for_each(|(_, task)| task.abort());
        }
    }
}

/// Adds the termination message to an exited container: the end of its log if it failed without a message and its
/// policy is `FallbackToLogsOnError`.
pub(super) fn with_termination_message(pod: &Pod, mut container: Container) -> Container {
    let log = container.log_path.clone();
    let ContainerState::Exited(exit) = &mut container.state else { return container };
    let falls_back = |spec: Spec| spec.termination_message_policy.as_deref() == Some("FallbackToLogsOnError");
    if exit.code == 0 || !exit.message.is_empty() || !find_container(pod, &container.name).is_some_and(falls_back) {
        return container;
    }
    match logs::tail(&log, MESSAGE_MAX) {
        Ok(tail) => exit.message = tail,
        Err(error) => tracing::debug!(%error, log = %log.display(), "cannot read the log for the termination message"),
    }
    container
}
