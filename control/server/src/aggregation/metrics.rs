//! Availability of aggregated APIs, with the metric names of kube-apiserver.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use seam::Metrics;

use super::availability::Availability;

/// Results of the checks of APIServices.
#[derive(Debug, Default)]
pub(super) struct AvailabilityMetrics {
    unavailable: Family<[(&'static str, String); 1], Gauge>,
    outages: Family<[(&'static str, String); 2], Counter>,
    /// APIServices that have a gauge.
    names: Mutex<BTreeSet<String>>,
}

impl AvailabilityMetrics {
    pub(super) fn new(registry: &Metrics) -> Self {
        let metrics = Self::default();
        let name = "aggregator_unavailable_apiservice";
        registry.register(name, "Whether an APIService is unavailable, 1 or 0", metrics.unavailable.clone());
        registry.register(name, "Times that an APIService became unavailable", metrics.outages.clone());
        metrics
    }

    /// Records the result of a check.
    pub(super) fn record(&self, name: &str, availability: &Availability) {
        self.names.lock().insert(name.to_owned());
        let is_unavailable = !availability.is_passed();
        let before = self.unavailable.get_or_create(&[("name", name.to_owned())]).set(i64::from(is_unavailable));
        if is_unavailable && before == 0 {
            self.outages.get_or_create(&[("name", name.to_owned()), ("reason", availability.reason.to_owned())]).inc();
        }
    }

    /// Removes the gauges of APIServices that no longer exist, which would keep an alert firing.
    pub(super) fn retain(&self, exists: impl Fn(&str) -> bool) {
        self.names.lock().retain(|name| {
            let is_kept = exists(name);
            if !is_kept {
                self.unavailable.remove(&[("name", name.clone())]);
            }
            is_kept
        });
    }
}
