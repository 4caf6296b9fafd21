//! Durations and failures of the syncs that bring rules of Services and network policies into the kernel.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use seam::{Metrics, Moment, Seam};

/// Metrics of one kind of sync.
#[derive(Clone, Debug)]
pub(crate) struct SyncMetrics {
    durations: Histogram,
    last_success: Gauge,
    failures: Counter,
}

impl SyncMetrics {
    /// Registers those of Services, with the names of kube-proxy.
    pub(crate) fn of_services(metrics: &Metrics) -> Self {
        Self::register(metrics, "kubeproxy_sync_proxy_rules", "nftables_sync_failures", "Services")
    }

    /// Registers those of network policies.
    pub(crate) fn of_policies(metrics: &Metrics) -> Self {
        Self::register(metrics, "bireme_network_policy_sync", "failures", "network policies")
    }

    fn register(metrics: &Metrics, prefix: &str, failures: &str, subject: &str) -> Self {
        // The buckets of kube-proxy: from a millisecond to 16 seconds.
        let durations = Histogram::new(exponential_buckets(0.001, 2.0, 15));
        let this = Self { durations, last_success: Gauge::default(), failures: Counter::default() };
        let help = format!("Duration of syncs of the rules of {subject}");
        metrics.register(&format!("{prefix}_duration_seconds"), &help, this.durations.clone());
        let help = format!("Time of the last successful sync of the rules of {subject}");
        metrics.register(&format!("{prefix}_last_timestamp_seconds"), &help, this.last_success.clone());
        let help = format!("Failed syncs of the rules of {subject}");
        metrics.register(&format!("{prefix}_{failures}"), &help, this.failures.clone());
        this
    }

    /// Counts a sync that ends now.
    pub(crate) fn count(&self, seam: &Seam, started: Moment, succeeded: bool) {
        self.durations.observe(seam.moment().since(started).as_secs_f64());
        if succeeded {
            self.last_success.set(seam.now().as_second());
        } else {
            self.failures.inc();
        }
    }
}
