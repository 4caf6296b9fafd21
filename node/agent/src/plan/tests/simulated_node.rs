//! Runs the plans of one pod as its worker does, against a model of the runtime. The test decides when a step ends.

use std::sync::Arc;

use k8s_openapi::api::core::v1::PodStatus;
use runtime_contract::Limits;

use super::cgroups::{Cgroups, Version};
use super::*;
use crate::allocation::{AllocationManager, POD_LEVEL, ResourcesByContainer, with_allocated_resources};
use crate::history;
use crate::node_properties::Capacity;
use crate::spec::limits;
use crate::status::{StatusInputs, pod_status};

const UID: &str = "u";
/// Exit code of a container that the agent stops.
const STOPPED: i32 = 143;

/// A step that has begun.
struct RunningStep {
    step: Step,
    pod: Arc<Pod>,
    /// The container that a start removes.
    obsolete: Option<ContainerId>,
}

/// Everything that a restart of the agent loses.
struct Agent {
    allocations: AllocationManager,
    allocated: Arc<ResourcesByContainer>,
    observed: ObservedPod,
    steps: Vec<RunningStep>,
}

impl Agent {
    fn new(dir: &tempfile::TempDir) -> Self {
        let capacity = Capacity {
            cpu_milli: 9000,
            memory: 1 << 40,
            ephemeral_storage: 0,
            pods: 1,
            huge_2mi: None,
            huge_1gi: None,
        };
        let allocations = AllocationManager::new(dir.path().to_owned(), &capacity);
        Self { allocations, allocated: Arc::default(), observed: ObservedPod::default(), steps: Vec::new() }
    }
}

/// The result of one round of the worker.
pub(super) struct Round {
    pub status: PodStatus,
    /// It records the event `ResizeCompleted`.
    pub completes_resize: bool,
    pub restarts_all: bool,
}

pub(super) struct SimulatedNode {
    /// The pod as the API has it.
    pub pod: Pod,
    pub now: Timestamp,
    pub cgroups: Cgroups,
    /// The containers that the runtime has, the oldest first.
    pub containers: Vec<Container>,
    records: BTreeMap<ContainerId, Container>,
    dir: tempfile::TempDir,
    agent: Agent,
}

impl SimulatedNode {
    pub(super) fn new(pod: Pod, version: Version) -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join(UID)).unwrap();
        let cgroups = Cgroups { version, pod: None, containers: BTreeMap::new() };
        let agent = Agent::new(&dir);
        Self { pod, now: now(), cgroups, containers: Vec::new(), records: BTreeMap::new(), dir, agent }
    }

    pub(super) fn observed(&self) -> &ObservedPod {
        &self.agent.observed
    }

    pub(super) fn running_steps(&self) -> usize {
        self.agent.steps.len()
    }

    /// Allocates, plans, reports, and begins the planned steps.
    pub(super) fn round(&mut self) -> Round {
        let (agent, now) = (&mut self.agent, self.now);
        let old = std::mem::replace(&mut agent.allocated, agent.allocations.allocate(&self.pod, now).resources);
        if !old.is_empty() && old != agent.allocated {
            agent.observed.begin_resize(1);
        }
        let pod = with_allocated_resources(&Arc::new(self.pod.clone()), &agent.allocated);
        let plan = plan(&pod, &agent.observed, now);

        let is_resizing = agent.observed.resize.started_generation.is_some();
        let completes_resize = is_resizing && resize::is_complete(pod.spec.as_ref().unwrap(), &agent.observed);
        if completes_resize {
            agent.observed.resize.started_generation = None;
            agent.allocations.mark_resized(UID, &agent.allocated);
        }
        let (previous, observed) = (self.pod.status.take().unwrap_or_default(), &agent.observed);
        let status = pod_status(&StatusInputs {
            pod: &pod,
            previous: &previous,
            observed,
            plan: &plan,
            node_addresses: &[],
            now,
        });
        self.pod.status = Some(status.clone());

        let latest = observed.containers.values().filter_map(|state| state.current.as_ref().or(state.last.as_ref()));
        self.records.extend(latest.map(|container| (container.id.clone(), container.clone())));
        let restarts_all = plan.steps.iter().any(|step| matches!(step, Step::RestartAllContainers { .. }));
        plan.steps.into_iter().for_each(|step| self.begin(&pod, step));
        Round { status, completes_resize, restarts_all }
    }

    fn begin(&mut self, pod: &Arc<Pod>, step: Step) {
        let observed = &mut self.agent.observed;
        let mut obsolete = None;
        match &step {
            Step::PrepareVolumes => observed.volumes.begin(),
            Step::CreateSandbox => {
                observed.begin_sandbox(pod.spec.as_ref().unwrap(), None);
                self.agent.allocations.mark_applied(UID, POD_LEVEL, &observed.resources);
            }
            Step::EnsureImage { container } => observed.container_mut(container).image.begin(),
            Step::Start { container, .. } => {
                obsolete = observed.container_mut(container).begin_start(desired(pod, container).0, self.now);
            }
            Step::Stop { container, grace, replaced, .. } => {
                let state = observed.container_mut(container);
                state.stopping = Some(later(self.now, *grace));
                state.replaced |= replaced;
            }
            Step::Resize { container, .. } => observed.container_mut(container).resizing.begin(),
            Step::ResizePod { .. } => observed.resizing.begin(),
            Step::RestartAllContainers { trigger } => return observed.restart_all_containers(pod, trigger, self.now),
            Step::StopSandbox => return,
            other => panic!("unexpected step {other:?}"),
        }
        self.agent.steps.push(RunningStep { step, pod: Arc::clone(pod), obsolete });
    }

    /// Ends one of the running steps. With `fails`, a change of a cgroup fails.
    pub(super) fn finish_step(&mut self, index: usize, fails: bool) {
        let running = self.agent.steps.remove(index);
        let fails = fails && matches!(running.step, Step::Resize { .. } | Step::ResizePod { .. });
        let changed = if fails { None } else { self.execute(&running) };
        let outcome = if fails { Err(("ResizeError".to_owned(), "refused".to_owned())) } else { Ok(()) };

        let Agent { observed, allocations, .. } = &mut self.agent;
        changed.into_iter().for_each(|container| observed.update_container(container));
        match running.step {
            Step::PrepareVolumes => observed.volumes = Attempt::succeeded(self.now),
            Step::CreateSandbox => {
                (observed.sandbox, observed.creating) = (SandboxState::Ready, Attempt::succeeded(()));
            }
            Step::EnsureImage { container } => {
                observed.container_mut(&container).image = Attempt::succeeded(crate::fake::image("i"));
            }
            Step::Start { container, .. } => {
                let state = observed.container_mut(&container);
                (state.creating, state.image) = (Attempt::default(), Attempt::default());
                allocations.mark_applied(UID, &container, &state.resources);
            }
            Step::Stop { container, .. } => observed.container_mut(&container).stopping = None,
            Step::Resize { container, .. } => {
                let state = observed.container_mut(&container);
                state.end_resize(desired(&running.pod, &container).0, outcome, self.now);
                allocations.mark_applied(UID, &container, &state.resources);
            }
            Step::ResizePod { limits, resources } => {
                observed.end_pod_resize(limits, resources, outcome, self.now);
                allocations.mark_applied(UID, POD_LEVEL, &observed.resources);
            }
            other => panic!("unexpected step {other:?}"),
        }
    }

    /// Does to the runtime what a step does. Returns the container whose state has changed.
    fn execute(&mut self, running: &RunningStep) -> Option<Container> {
        match &running.step {
            Step::CreateSandbox => {
                self.agent.allocations.write(UID).unwrap();
                self.cgroups.write_pod(limits::of_pod(running.pod.spec.as_ref().unwrap()));
            }
            Step::Start { container: name, attempt } => {
                assert!(!self.cgroups.containers.contains_key(name), "{name} runs twice");
                self.cgroups.write_container(name, &desired(&running.pod, name).1);
                self.containers.retain(|container| running.obsolete.as_ref() != Some(&container.id));
                self.containers.push(container(name, *attempt, ContainerState::Running { started_at: 1, pid: 1 }));
                return self.containers.last().cloned();
            }
            Step::Stop { container, id, .. } if self.is_running(id) => return Some(self.end(container, STOPPED)),
            Step::Resize { container, id } if self.is_running(id) => {
                self.cgroups.write_container(container, &desired(&running.pod, container).1);
            }
            Step::ResizePod { limits, .. } => self.cgroups.write_pod(*limits),
            _ => {}
        }
        None
    }

    fn is_running(&self, id: &ContainerId) -> bool {
        self.containers.iter().any(|it| it.id == *id && matches!(it.state, ContainerState::Running { .. }))
    }

    fn end(&mut self, name: &str, code: i32) -> Container {
        self.cgroups.containers.remove(name).unwrap();
        let latest = self.containers.iter_mut().rfind(|container| container.name == name).unwrap();
        *latest = exited_at(name, latest.attempt, code, self.now);
        latest.clone()
    }

    /// Lets a running container exit by itself.
    pub(super) fn exit(&mut self, name: &str, code: i32) {
        let container = self.end(name, code);
        self.agent.observed.update_container(container);
    }

    /// Restarts the agent. The step with the index `unnoticed` takes effect, but the agent does not learn of it.
    pub(super) fn restart_agent(&mut self, unnoticed: Option<usize>) {
        if let Some(index) = unnoticed {
            let running = self.agent.steps.remove(index);
            self.execute(&running);
        }
        self.agent = Agent::new(&self.dir);

        let Agent { observed, allocations, allocated, .. } = &mut self.agent;
        if let Some(limits) = self.cgroups.pod {
            (observed.sandbox, observed.creating, observed.limits) =
                (SandboxState::Ready, Attempt::succeeded(()), limits);
        }
        self.containers.iter().for_each(|container| observed.update_container(container.clone()));
        let remembered = history::from_status(&self.pod).into_iter().chain(self.records.values().cloned());
        history::restore(observed, &self.pod, remembered.collect(), self.now);
        if let Some((resources, lagging)) = allocations.restore(&self.pod) {
            let pod = with_allocated_resources(&Arc::new(self.pod.clone()), &resources);
            observed.restore_resources(pod.spec.as_ref().unwrap(), &lagging, 1);
            *allocated = Arc::new(resources);
        }
    }
}

fn desired(pod: &Pod, name: &str) -> (Resources, Limits) {
    let spec = pod.spec.as_ref().unwrap();
    let (_, container) = node_client::pod::find_container(spec, name).unwrap();
    (Resources::effective(spec, &container), limits::of_container(spec, &container))
}
