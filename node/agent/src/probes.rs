//! Probes of containers, and the results that follow from consecutive outcomes.

pub(crate) mod attempt;
mod handler;
mod grpc;
mod http;
mod consecutive_results;
mod metrics;
mod request_target;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Container as Spec, Pod, Probe};
use node_client::events::EventType;
use node_client::pod;
use node_client::time::from_nanoseconds;
use runtime_contract::{Container, SandboxKind};

use self::consecutive_results::ConsecutiveResults;
pub(crate) use self::handler::Handler;
pub(crate) use self::metrics::ProbeMetrics;
use crate::observed::started_at;
use crate::pod_handle::{PodHandle, PodSignal, ProbeChange};
use crate::steps::StepRunner;

/// User agent of the kubelet of this Kubernetes version for probes.
const PROBE_USER_AGENT: &str = "kube-probe/1.37";
/// Longest interval of readiness probes until a container is ready, so that it receives traffic soon after it can.
const UNREADY_INTERVAL: Duration = Duration::from_secs(1);

/// Kind of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProbeKind {
    /// Whether the container has started.
    Startup,
    /// Whether the container may receive traffic.
    Readiness,
    /// Whether the container works, or needs a restart.
    Liveness,
}

impl ProbeKind {
    fn name(self) -> &'static str {
        match self {
            Self::Startup => "startup",
            Self::Readiness => "readiness",
            Self::Liveness => "liveness",
        }
    }

    fn title(self) -> &'static str {
        match self {
            Self::Startup => "Startup",
            Self::Readiness => "Readiness",
            Self::Liveness => "Liveness",
        }
    }
}

/// Result of one probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ProbeResult {
    /// The container is healthy.
    Success,
    /// Healthy, with a warning.
    Warning(String),
    /// Unhealthy: the outcome.
    Failure(String),
    /// The probe itself failed, and tells nothing about the container.
    Unknown(String),
}

impl ProbeResult {
    /// Whether the container is healthy; `None` if that is unknown.
    fn is_healthy(&self) -> Option<bool> {
        match self {
            Self::Success | Self::Warning(_) => Some(true),
            Self::Failure(_) => Some(false),
            Self::Unknown(_) => None,
        }
    }

    /// Reason and message of the event about the result, as in the kubelet.
    fn event(&self, purpose: ProbeKind) -> Option<(&'static str, String)> {
        let title = purpose.title();
        match self {
            Self::Success => None,
            Self::Warning(output) => Some(("ProbeWarning", format!("{title} probe warning: {output}"))),
            Self::Failure(output) => Some(("Unhealthy", format!("{title} probe failed: {output}"))),
            Self::Unknown(error) => {
                Some(("Unhealthy", format!("{title} probe errored and resulted in unknown state: {error}")))
            }
        }
    }
}

/// Returns the value by which a Wasm worker recognizes the probes of its pod. Clients outside the cluster do not know it.
pub(crate) fn token(pod: &Pod) -> &str {
    pod::uid(pod)
}

/// Probes a container at intervals, and signals changes to the pod's worker. Returns when a startup probe succeeded, or
/// a startup or liveness probe failed as often as it may.
pub(crate) async fn watch(
    runner: StepRunner,
    handle: Arc<PodHandle>,
    spec: Spec,
    container: Container,
    purpose: ProbeKind,
    probe: Probe,
) {
    let seam = runner.context.seam.clone();
    let at_least_one =
        |seconds: Option<i32>, default: i64| pod::seconds_to_duration(seconds.map_or(default, i64::from).max(1));
    let period = at_least_one(probe.period_seconds, 10);
    let limit = at_least_one(probe.timeout_seconds, 1);
    // The delay counts from the container's start, which may be long ago for an adopted container.
    let delay = pod::seconds_to_duration(i64::from(probe.initial_delay_seconds.unwrap_or(0)));
    let runs = Duration::try_from(seam.now().duration_since(from_nanoseconds(started_at(&container.state))))
        .unwrap_or_default();
    seam.sleep(delay.saturating_sub(runs)).await;
    let mut consecutive = ConsecutiveResults::default();
    let mut reported_ready = None;
    let token = (container.kind == SandboxKind::Wasm).then(|| token(&handle.pod()).to_owned());
    loop {
        let started = seam.moment();
        let result = match Handler::of_probe(&spec, &probe) {
            Ok(call) => attempt::probe(&runner, &container.id, &call.with_token(token.as_deref()), limit).await,
            Err(why) => ProbeResult::Unknown(why),
        };
        if result.is_healthy() != Some(true)
            && runner.context.storage.transfers.freezer.was_frozen_since(&container.id, started)
        {
            seam.sleep(period).await;
            continue;
        }
        let duration = seam.moment().since(started);
        runner.context.probes.count(&handle.pod(), &spec.name, purpose, &result, duration);
        if let Some((reason, message)) = result.event(purpose) {
            runner.record_event(Some(&spec.name), EventType::Warning, reason, message);
        }
        let tell = |change| handle.send(PodSignal::ProbeChanged(container.id.clone(), change));
        let decided = result.is_healthy().filter(|&healthy| consecutive.count(healthy, &probe));
        match (purpose, decided) {
            (ProbeKind::Startup, Some(true)) => return tell(ProbeChange::Started),
            (ProbeKind::Startup | ProbeKind::Liveness, Some(false)) => {
                return tell(ProbeChange::Failed(purpose.name()));
            }
            (ProbeKind::Readiness, Some(healthy)) if reported_ready != Some(healthy) => {
                reported_ready = Some(healthy);
                tell(ProbeChange::Ready(healthy));
            }
            _ => {}
        }
        let soon = purpose == ProbeKind::Readiness && reported_ready != Some(true);
        seam.sleep(if soon { period.min(UNREADY_INTERVAL) } else { period }).await;
    }
}
