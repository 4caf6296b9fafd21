//! Admission of a new pod: most pods are decided at once, the others before anything of them starts.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, Pod};
use node_client::events::{EventType, NewEvent};
use node_client::pod;
use runtime_contract::privileges::Privileges;

use crate::admission::{self, NodeAbilities, Rejection};
use crate::allocation::{Availability, InsufficientResource, ResourceAmounts, Shortage};
use crate::context::Context;
use crate::extended_resources::extended_capacity;
use crate::pod_handle::{PodHandle, PodSignal};
use crate::pod_worker::PodWorker;
use crate::preemption::{self, PreemptionCandidate};
use crate::spec::limits;
use crate::termination::Termination;

/// Attempts to read the Node from the API for a static pod, and the wait after a failure.
const NODE_ATTEMPTS: u32 = 10;
const NODE_RETRY: Duration = Duration::from_millis(500);
/// Longest wait of a new pod for what ending pods hold: twice the default grace period.
const ENDING_PODS_MAX: Duration = Duration::from_mins(1);
/// Time that preempted pods may take beyond their grace period.
const PREEMPTION_SLACK: Duration = Duration::from_secs(10);
/// Interval of checks whether other pods have ended.
const END_INTERVAL: Duration = Duration::from_millis(50);

/// Decision about a pod of which nothing runs yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum AdmissionResult {
    /// The node runs the pod.
    Admitted,
    /// The node rejects the pod.
    Rejected(Rejection),
    /// The decision needs the Node object, or the end of other pods.
    Undecided,
}

impl AdmissionResult {
    /// Decides as far as the node's state allows. A pod that has ended needs nothing.
    pub(super) fn check(context: &Context, pod: &Pod) -> Self {
        if pod::has_ended(pod) {
            return Self::Admitted;
        }
        let abilities = NodeAbilities {
            app_armor: context.facts.app_armor,
            // Without root there are only Wasm containers, which have no groups.
            strict_groups: context.privileges == Privileges::None || context.runtime.features().strict_groups,
            sysctls: &context.facts.unsafe_sysctls,
        };
        if let Err(rejection) = admission::admit(pod, abilities, &context.node_state.borrow()) {
            return Self::Rejected(record_rejection(context, pod, rejection));
        }
        let depends_on_node = admission::depends_on_node(pod, &context.node_state.borrow());
        match context.allocations.availability(pod) {
            Availability::Available if !depends_on_node => Self::Admitted,
            Availability::Insufficient(shortages) if !pod::is_critical(pod) => {
                let rejection = shortages.first().map(Rejection::from);
                rejection.map_or(Self::Undecided, |rejection| Self::Rejected(record_rejection(context, pod, rejection)))
            }
            _ => Self::Undecided,
        }
    }
}

fn record_rejection(context: &Context, pod: &Pod, rejection: Rejection) -> Rejection {
    let Rejection { reason, message } = rejection.clone();
    context.events.record(NewEvent::for_pod(pod, None, EventType::Warning, reason, message));
    rejection
}

impl PodWorker {
    /// Finishes an admission that could not be decided at once.
    pub(crate) async fn finish_admission(&mut self, all_pods: impl FnOnce() -> Vec<Arc<PodHandle>>) {
        if !std::mem::take(&mut self.admission_pending) {
            return;
        }
        let context = Arc::clone(&self.context);
        let handle = Arc::clone(&self.handle);
        if let Err(rejection) = admit(&context, &handle, all_pods).await {
            context.allocations.mark_ended(pod::uid(&handle.pod()));
            self.observed.rejected = Some(record_rejection(&context, &handle.pod(), rejection));
        }
    }
}

async fn admit(
    context: &Context,
    handle: &PodHandle,
    all_pods: impl FnOnce() -> Vec<Arc<PodHandle>>,
) -> Result<(), Rejection> {
    let pod = handle.pod();
    let depends_on_node = admission::depends_on_node(&pod, &context.node_state.borrow());
    if depends_on_node && let Some(node) = current_node(context, handle).await {
        // Right after the agent's start, pods can arrive before the node has reported its status.
        context.allocations.add_extended_capacity(extended_capacity(node.status.as_ref()));
        admission::check_node(&pod, &context.facts.name, &node)?;
    }
    let shortages = wait_for_ending_pods(context, handle).await?;
    let Some(first) = shortages.first() else { return Ok(()) };
    if !pod::is_critical(&pod) {
        return Err(first.into());
    }
    // Only the resources that every node has are freed for critical pods.
    let preemptible = |shortage: &Shortage| match shortage {
        Shortage::Resource(missing) if ResourceAmounts::NAMES.contains(&&*missing.resource) => Ok(missing.clone()),
        Shortage::Resource(_) | Shortage::HostPort => Err(Rejection::from(shortage)),
    };
    let insufficient = shortages.iter().map(preemptible).collect::<Result<Vec<_>, _>>()?;
    preempt(context, handle, &all_pods(), &insufficient).await
}

/// The Node as the API has it now, including a label that was set just before the pod was bound. A pod waits for it until
/// it is terminated. Only a static pod must be able to start without the API, and so without this check.
async fn current_node(context: &Context, handle: &PodHandle) -> Option<Node> {
    let attempts = if pod::is_static(&handle.pod()) { NODE_ATTEMPTS } else { u32::MAX };
    for attempt in 0..attempts {
        match context.cluster.node(&context.facts.name).await {
            Ok(node) => return Some(node),
            Err(error) if attempt == 0 => tracing::warn!(%error, "cannot read the Node object; the pod waits for it"),
            Err(_) => {}
        }
        if handle.is_terminating() || context.node_state.borrow().shutting_down {
            break;
        }
        context.seam.sleep(NODE_RETRY).await;
    }
    None
}

/// Waits until the node has what the pod needs, as long as other pods that hold it are ending: a pod that was deleted by
/// force is gone from the API at once, and its successor comes while its processes still run. Returns what is missing
/// beside the pods that stay.
async fn wait_for_ending_pods(context: &Context, handle: &PodHandle) -> Result<Vec<Shortage>, Rejection> {
    let pod = context.allocations.with_earlier_resources(&handle.pod());
    let started = context.seam.moment();
    while !handle.is_terminating() {
        match context.allocations.availability(&pod) {
            Availability::Available => break,
            Availability::Insufficient(shortages) => return Ok(shortages),
            Availability::AfterEndingPods if context.seam.moment().since(started) > ENDING_PODS_MAX => {
                if let Some(shortage) = context.allocations.shortages_beside_known_pods(&pod).first() {
                    return Err(shortage.into());
                }
                tracing::warn!("deleted pods have not ended in time; starting their successor anyway");
                break;
            }
            Availability::AfterEndingPods => context.seam.sleep(END_INTERVAL).await,
        }
    }
    Ok(Vec::new())
}

/// Terminates other pods to make room for a critical one, and waits until they have ended.
async fn preempt(
    context: &Context,
    handle: &PodHandle,
    others: &[Arc<PodHandle>],
    insufficient: &[InsufficientResource],
) -> Result<(), Rejection> {
    let pod = handle.pod();
    let preemptible = others.iter().filter(|other| !other.has_ended() && pod::is_preemptible_by(&other.pod(), &pod));
    let candidates = preemptible.map(|candidate| {
        let pod = candidate.pod();
        PreemptionCandidate { pod: candidate, class: limits::qos(&pod), requests: context.allocations.allocated(&pod) }
    });
    let candidates: Vec<_> = candidates.collect();
    let preempted = preemption::select_pods(&candidates, insufficient).map_err(|why| Rejection {
        reason: "UnexpectedAdmissionError".into(),
        message: format!(
            "Unexpected error while attempting to recover from admission failure: \
             preemption: error finding a set of pods to preempt: {why}"
        ),
    })?;
    preempted.iter().for_each(|other| other.send(PodSignal::Terminate(Termination::preempted())));
    let grace = preempted.iter().filter_map(|other| other.pod().spec.as_ref().map(pod::grace)).max();
    let started = context.seam.moment();
    let limit = grace.unwrap_or_default() + PREEMPTION_SLACK;
    while context.allocations.availability(&pod) != Availability::Available && !handle.is_terminating() {
        if context.seam.moment().since(started) > limit {
            tracing::warn!("preempted pods have not ended in time; starting the critical pod anyway");
            break;
        }
        context.seam.sleep(END_INTERVAL).await;
    }
    Ok(())
}
