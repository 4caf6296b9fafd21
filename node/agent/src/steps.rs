//! The steps of a plan: each method of [`StepRunner`] runs one step to its [`StepResult`].

mod certificates;
mod claims;
mod container;
mod credentials;
mod default_store;
mod external_volumes;
mod filter_callers;
mod hooks;
mod image;
mod imports;
mod persistent_volumes;
mod populate;
mod resize;
pub(crate) mod runtime_class;
mod sandbox;
mod volumes;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use k8s_openapi::api::core::v1::{Pod, PodSpec};
use node_client::events::{EventType, NewEvent};
use node_client::pod;
use runtime_contract::{Container, ContainerId, Image, Limits, SandboxId};

use crate::context::Context;
use crate::resources::Resources;
pub(crate) use external_volumes::release_external;

/// Reason and message of a failed step, as in `waiting`.
pub(crate) type StepFailure = (String, String);

/// Result of a step.
#[derive(Debug)]
pub(crate) enum StepResult {
    /// The volumes are up to date. A failure that is due to the image of a volume comes with its reference.
    Volumes(Result<(), StepFailure>, Option<String>),
    /// The sandbox runs, with these addresses.
    Sandbox(Result<Vec<IpAddr>, StepFailure>),
    /// The image of the named container is on the node.
    Image(String, Result<Image, StepFailure>),
    /// The named container was created; it may have failed to start.
    Started(String, Result<Container, StepFailure>),
    /// These resources were applied to the named container.
    Resized(String, Resources, Result<(), StepFailure>),
    /// These limits and pod-level resources were applied to the pod's cgroup.
    ResizedPod(Limits, Resources, Result<(), StepFailure>),
    /// The named container was stopped.
    Stopped(String, Result<Option<Container>, StepFailure>),
    /// The lost sandbox is removed.
    LostSandboxRemoved(Result<(), StepFailure>),
    /// The sandbox of an ended pod is stopped.
    SandboxStopped(Result<(), StepFailure>),
    /// Everything of the pod is removed.
    Removed(Result<(), StepFailure>),
    /// The `preStop` hook of a sidecar that is not stopped yet has finished.
    PreStopFinished(String),
    /// The `postStart` hook of a container has finished.
    PostStartFinished(String, ContainerId),
}

/// Runs steps for one pod, in its state at one moment.
#[derive(Clone, Debug)]
pub(crate) struct StepRunner {
    pub context: Arc<Context>,
    pub pod: Arc<Pod>,
    pub addresses: Vec<IpAddr>,
    /// Running containers that ephemeral containers target, by name.
    pub debug_targets: BTreeMap<String, ContainerId>,
}

fn step_failure(reason: &str, error: impl std::fmt::Display) -> StepFailure {
    (reason.to_owned(), error.to_string())
}

impl StepRunner {
    fn spec(&self) -> &PodSpec {
        static EMPTY: LazyLock<PodSpec> = LazyLock::new(PodSpec::default);
        self.pod.spec.as_ref().unwrap_or(&EMPTY)
    }

    fn id(&self) -> SandboxId {
        SandboxId(pod::uid(&self.pod).into())
    }

    pub(crate) fn record_event(
        &self,
        container: Option<&str>,
        event_type: EventType,
        reason: impl Into<Cow<'static, str>>,
        message: impl Into<String>,
    ) {
        self.context.events.record(NewEvent::for_pod(&self.pod, container, event_type, reason, message.into()));
    }
}
