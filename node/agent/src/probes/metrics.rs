//! Numbers and durations of probes, with the names of a kubelet.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use node_client::pod;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use seam::Metrics;

use super::{ProbeKind, ProbeResult};

/// Label names and values.
type Labels = Vec<(&'static str, String)>;

/// Buckets of durations, in seconds.
const BUCKETS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

/// Metrics of the node's probes.
#[derive(Debug)]
pub(crate) struct ProbeMetrics {
    registry: Metrics,
    results: Family<Labels, Counter>,
    durations: Family<Labels, Histogram, fn() -> Histogram>,
    /// Labels of the metrics of each pod, by its uid: of results and of durations.
    pods: Mutex<BTreeMap<String, Vec<(Labels, Labels)>>>,
}

impl Default for ProbeMetrics {
    fn default() -> Self {
        let registry = Metrics::new();
        let results = Family::default();
        let durations = Family::new_with_constructor((|| Histogram::new(BUCKETS)) as fn() -> Histogram);
        let help = "[ALPHA] Duration in seconds for a probe response";
        registry.register("prober_probe_duration_seconds", help, Family::clone(&durations));
        let help = "[BETA] Cumulative number of a liveness, readiness or startup probe for a container by result";
        registry.register("prober_probe", help, Family::clone(&results));
        Self { registry, results, durations, pods: Mutex::default() }
    }
}

impl ProbeMetrics {
    /// Counts a probe.
    pub(super) fn count(&self, pod: &Pod, container: &str, kind: ProbeKind, result: &ProbeResult, took: Duration) {
        let result = match result {
            ProbeResult::Success | ProbeResult::Warning(_) => "successful",
            ProbeResult::Failure(_) => "failed",
            ProbeResult::Unknown(_) => "unknown",
        };
        let uid = pod::uid(pod).to_owned();
        let common = [
            ("container", container.to_owned()),
            ("namespace", pod::namespace(pod).to_owned()),
            ("pod", pod::name(pod).to_owned()),
        ];
        let kind = ("probe_type", kind.title().to_owned());
        let of_duration: Labels = common.iter().cloned().chain([kind.clone()]).collect();
        let of_result: Labels =
            common.into_iter().chain([("pod_uid", uid.clone()), kind, ("result", result.to_owned())]).collect();
        self.durations.get_or_create(&of_duration).observe(took.as_secs_f64());
        self.results.get_or_create(&of_result).inc();
        let mut pods = self.pods.lock();
        let known = pods.entry(uid).or_default();
        if known.iter().all(|(result, _)| *result != of_result) {
            known.push((of_result, of_duration));
        }
    }

    /// Removes the metrics of a pod that is gone.
    pub(crate) fn forget(&self, uid: &str) {
        let labels = self.pods.lock().remove(uid);
        for (of_result, of_duration) in labels.into_iter().flatten() {
            self.results.remove(&of_result);
            self.durations.remove(&of_duration);
        }
    }

    /// The text of `/metrics/probes`.
    ///
    /// # Errors
    /// As [`Metrics::text`].
    pub(crate) fn text(&self) -> Result<String, std::fmt::Error> {
        self.registry.text()
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

    use super::*;

    #[test]
    fn probes_are_counted_until_their_pod_is_gone() {
        let text = |value: &str| Some(value.to_owned());
        let metadata = ObjectMeta { name: text("p"), namespace: text("n"), uid: text("u"), ..ObjectMeta::default() };
        let pod = Pod { metadata, ..Pod::default() };
        let metrics = ProbeMetrics::default();
        for result in [ProbeResult::Success, ProbeResult::Failure("no".to_owned()), ProbeResult::Success] {
            metrics.count(&pod, "c", ProbeKind::Liveness, &result, Duration::from_millis(20));
        }
        let text = metrics.text().unwrap();
        let labels = r#"container="c",namespace="n",pod="p""#;
        for line in [
            format!(r#"prober_probe_total{{{labels},pod_uid="u",probe_type="Liveness",result="successful"}} 2"#),
            format!(r#"prober_probe_total{{{labels},pod_uid="u",probe_type="Liveness",result="failed"}} 1"#),
            format!(r#"prober_probe_duration_seconds_count{{{labels},probe_type="Liveness"}} 3"#),
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
        }
        metrics.forget("u");
        assert!(!metrics.text().unwrap().contains("container="));
    }
}
