//! The time from a change of a pod or Service until this node has the rules for it, as kube-proxy measures it.

use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::ResourceExt;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, linear_buckets};
use seam::{Seam, Timestamp};

use super::served::HEADLESS;

/// Annotation of a slice with the time of the change that led to its last write.
const TRIGGER_TIME: &str = "endpoints.kubernetes.io/last-change-trigger-time";
/// Maximum number of changes that wait for a sync. Further ones are not measured.
pub(crate) const TRIGGERS_MAX: usize = 10_000;

type Label = [(&'static str, &'static str); 1];

/// A change that has led to the write of a slice.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChangeTrigger {
    family: &'static str,
    time: Timestamp,
}

impl ChangeTrigger {
    pub(crate) fn of(slice: &EndpointSlice) -> Option<Self> {
        let family = ["IPv4", "IPv6"].into_iter().find(|family| slice.address_type == *family)?;
        let time = api::time::parse(slice.annotations().get(TRIGGER_TIME)?)?;
        (!slice.labels().contains_key(HEADLESS)).then_some(Self { family, time })
    }
}

/// The histogram of these times.
#[derive(Debug)]
pub(crate) struct ProgrammingLatency {
    durations: Family<Label, Histogram, fn() -> Histogram>,
    /// Start of the agent. Earlier changes would only measure how long it was not running.
    started: Timestamp,
    /// Changes that the next successful sync applies.
    pending: Vec<ChangeTrigger>,
}

/// A histogram with the buckets of kube-proxy.
fn histogram() -> Histogram {
    let ranges = [(0.25, 0.25, 2), (1.0, 1.0, 59), (60.0, 5.0, 12), (120.0, 30.0, 7)];
    Histogram::new(ranges.into_iter().flat_map(|(start, width, count)| linear_buckets(start, width, count)))
}

impl ProgrammingLatency {
    pub(crate) fn new(seam: &Seam) -> Self {
        let this =
            Self { durations: Family::new_with_constructor(histogram), started: seam.now(), pending: Vec::new() };
        let help = "Time in seconds from a change of a pod or Service until the node has the rules for it";
        seam.metrics().register("kubeproxy_network_programming_duration_seconds", help, this.durations.clone());
        this
    }

    /// Adds changes that are part of the next sync.
    pub(crate) fn add(&mut self, triggers: Vec<ChangeTrigger>) {
        self.pending.extend(triggers.into_iter().filter(|trigger| trigger.time > self.started));
        self.pending.truncate(TRIGGERS_MAX);
    }

    /// Records that a sync has succeeded.
    pub(crate) fn synced(&mut self, now: Timestamp) {
        for ChangeTrigger { family, time } in std::mem::take(&mut self.pending) {
            // The clock of the control plane may be ahead.
            let seconds = now.duration_since(time).as_secs_f64().max(0.0);
            self.durations.get_or_create(&[("ip_family", family)]).observe(seconds);
        }
    }
}
