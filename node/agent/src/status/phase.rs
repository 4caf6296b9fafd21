//! `status.phase`, by the rules of the kubelet's `getPhase`.

use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, PodSpec, PodStatus};
use node_client::pod::{self, ContainerRole, RestartPolicy};

/// `status.phase`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Pending,
    Running,
    Succeeded,
    Failed,
}

impl Phase {
    /// Parses the API's name of a phase.
    pub(super) fn parse(text: &str) -> Option<Self> {
        [Self::Pending, Self::Running, Self::Succeeded, Self::Failed].into_iter().find(|phase| phase.as_str() == text)
    }

    /// The API's name of the phase.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "Pending",
            Self::Running => "Running",
            Self::Succeeded => "Succeeded",
            Self::Failed => "Failed",
        }
    }

    /// Whether the pod has ended.
    pub(super) fn is_terminal(self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed)
    }

    /// The phase that follows from the containers' statuses. `runs` means that the plan still runs the pod, which may
    /// restart containers against their policies, and `over` that nothing of the pod is restarted.
    pub(super) fn of(spec: &PodSpec, status: &PodStatus, runs: bool, over: bool) -> Self {
        let init = Init::count(spec, status);
        if init.failed && !runs && pod::restart_policy(spec) == RestartPolicy::Never {
            return Self::Failed;
        }
        let main = Main::count(spec, status);
        if init.pending || main.waiting || (init.sidecar_pending && !main.started) {
            Self::Pending
        } else if main.running || init.sidecar_running {
            Self::Running
        } else if !main.stopped {
            Self::Pending
        } else if runs || (main.restarts && !over) {
            Self::Running
        } else if main.unclean {
            Self::Failed
        } else {
            Self::Succeeded
        }
    }
}

/// Summary of the init containers.
#[derive(Clone, Copy, Debug, Default)]
struct Init {
    /// An init container has not completed.
    pending: bool,
    /// An init container has failed.
    failed: bool,
    /// A sidecar has not started.
    sidecar_pending: bool,
    /// A sidecar runs.
    sidecar_running: bool,
}

impl Init {
    fn count(spec: &PodSpec, status: &PodStatus) -> Self {
        let mut summary = Self::default();
        for init in pod::init_containers(spec) {
            let status = of(status.init_container_statuses.as_deref(), &init.name);
            let sidecar = ContainerRole::of_init(init) == ContainerRole::Sidecar;
            let running = status.and_then(|status| status.state.as_ref()).is_some_and(|state| state.running.is_some());
            match (sidecar, running, status.and_then(last_exit)) {
                (true, true, _) => {
                    summary.sidecar_running = true;
                    summary.sidecar_pending |= status.is_none_or(|status| status.started != Some(true));
                }
                (true, false, Some(_)) => {}
                (true, false, None) => summary.sidecar_pending = true,
                (false, true, _) | (false, false, None) => summary.pending = true,
                (false, false, Some(end)) => {
                    let restarts = pod::should_restart(spec, ContainerRole::Init, init, end.exit_code);
                    summary.failed |= end.exit_code != 0 && !restarts;
                }
            }
        }
        summary
    }
}

/// Summary of the main containers.
#[derive(Clone, Copy, Debug, Default)]
struct Main {
    /// A container has never run.
    waiting: bool,
    running: bool,
    /// A container has exited.
    stopped: bool,
    /// A container has run in this sandbox.
    started: bool,
    /// A container that exited is restarted.
    restarts: bool,
    /// A container exited with another code than 0, or waits for its restart.
    unclean: bool,
}

impl Main {
    fn count(spec: &PodSpec, status: &PodStatus) -> Self {
        let mut summary = Self::default();
        for main in &spec.containers {
            let status = of(status.container_statuses.as_deref(), &main.name);
            let state = status.and_then(|status| status.state.as_ref());
            summary.started |= state.is_some_and(|state| state.running.is_some() || state.terminated.is_some());
            if state.is_some_and(|state| state.running.is_some()) {
                summary.running = true;
                continue;
            }
            match status.and_then(last_exit) {
                None => summary.waiting = true,
                Some(end) => {
                    summary.stopped = true;
                    summary.restarts |= pod::should_restart(spec, ContainerRole::Main, main, end.exit_code);
                    let clean = end.exit_code == 0 && state.is_some_and(|state| state.terminated.is_some());
                    summary.unclean |= !clean;
                }
            }
        }
        summary
    }
}

fn of<'a>(statuses: Option<&'a [ContainerStatus]>, name: &str) -> Option<&'a ContainerStatus> {
    statuses.unwrap_or_default().iter().find(|status| status.name == name)
}

/// Last exit of a container that does not run.
fn last_exit(status: &ContainerStatus) -> Option<&ContainerStateTerminated> {
    let current = status.state.as_ref().and_then(|state| state.terminated.as_ref());
    current.or_else(|| status.last_state.as_ref().and_then(|state| state.terminated.as_ref()))
}
