//! Metrics: counted where things happen, and exposed as one text.
//!
//! A component creates its metrics once, registers them under a name, and keeps a clone to update. Names are those of
//! Kubernetes where it has the same metric, so that its dashboards work.

mod process;

use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::text;
use prometheus_client::registry::{Metric, Registry};

/// Media type of [`Metrics::text`].
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";
/// Histogram buckets for short operations, in seconds: from a memory access to the loss of a leader.
pub const LATENCY_BUCKETS: [f64; 12] = [0.0001, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.5, 1.0, 10.0];

/// The metrics of one world. Cheap to clone; all clones share the registry.
#[derive(Clone, Debug)]
pub struct Metrics(Arc<Mutex<Registry>>);

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

impl Metrics {
    /// An empty registry.
    #[must_use]
    pub fn new() -> Self {
        Self(Arc::default())
    }

    /// A registry with the metrics of this process.
    pub(crate) fn real() -> Self {
        let metrics = Self::new();
        metrics.register_collector(process::ProcessCollector);
        metrics
    }

    /// Registers a metric. The name has no suffix `_total`, which counters get automatically. The caller keeps a clone
    /// to update.
    pub fn register(&self, name: &str, help: &str, metric: impl Metric) {
        self.0.lock().register(name, help, metric);
    }

    /// Registers metrics that are computed when they are read.
    pub fn register_collector(&self, collector: impl Collector) {
        self.0.lock().register_collector(Box::new(collector));
    }

    /// All metrics in Prometheus' text format, version 0.0.4.
    ///
    /// # Errors
    /// When a collector fails.
    pub fn text(&self) -> Result<String, std::fmt::Error> {
        let mut open_metrics = String::new();
        text::encode_registry(&mut open_metrics, &self.0.lock())?;
        Ok(to_prometheus_text(&open_metrics))
    }
}

/// Converts OpenMetrics to the older Prometheus format, where the suffix `_total` is part of a counter's name in the
/// comments too.
fn to_prometheus_text(open_metrics: &str) -> String {
    let counters: Vec<&str> =
        open_metrics.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.strip_suffix(" counter")).collect();
    let mut out = String::with_capacity(open_metrics.len() + counters.len() * 2 * "_total".len());
    for line in open_metrics.lines() {
        let described = ["# HELP ", "# TYPE "].iter().find_map(|start| Some((*start, line.strip_prefix(*start)?)));
        match described.and_then(|(start, rest)| Some((start, rest.split_once(' ')?))) {
            Some((start, (name, rest))) if counters.contains(&name) => {
                out.extend([start, name, "_total ", rest]);
            }
            _ => out.push_str(line),
        }
        out.push('\n');
    }
    out
}

#[cfg(test)]
mod tests {
    use prometheus_client::metrics::counter::Counter;
    use prometheus_client::metrics::family::Family;
    use prometheus_client::metrics::gauge::Gauge;
    use prometheus_client::metrics::histogram::Histogram;

    use super::*;

    #[test]
    fn metrics_have_the_text_format_of_prometheus() {
        let metrics = Metrics::new();
        let requests = Family::<[(&str, &str); 1], Counter>::default();
        metrics.register("apiserver_request", "Requests answered", requests.clone());
        requests.get_or_create(&[("verb", "GET")]).inc_by(2);
        let depth = Gauge::<i64>::default();
        metrics.register("workqueue_depth", "Keys that wait", depth.clone());
        depth.set(3);
        let duration = Histogram::new([0.5]);
        metrics.register("took_seconds", "Time taken", duration.clone());
        duration.observe(0.25);
        let expected = "# HELP apiserver_request_total Requests answered.\n# TYPE apiserver_request_total counter\n\
                    apiserver_request_total{verb=\"GET\"} 2\n\
                    # HELP workqueue_depth Keys that wait.\n# TYPE workqueue_depth gauge\nworkqueue_depth 3\n\
                    # HELP took_seconds Time taken.\n# TYPE took_seconds histogram\ntook_seconds_sum 0.25\n\
                    took_seconds_count 1\ntook_seconds_bucket{le=\"0.5\"} 1\ntook_seconds_bucket{le=\"+Inf\"} 1\n";
        assert_eq!(metrics.text().unwrap(), expected);
    }

    #[test]
    fn process_metrics_have_plausible_values() {
        let text = Metrics::real().text().unwrap();
        let value = |name: &str| {
            let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            line.unwrap_or_else(|| panic!("{name} is not in {text}")).parse::<f64>().unwrap()
        };
        assert!(value("process_resident_memory_bytes") > 65_536.0);
        assert!(value("process_virtual_memory_bytes") >= value("process_resident_memory_bytes"));
        assert!(value("process_open_fds") >= 3.0 && value("process_open_fds") <= value("process_max_fds"));
        assert!(value("process_cpu_seconds_total") >= 0.0);
        let now = crate::Seam::real().now().as_second() as f64;
        let started = value("process_start_time_seconds");
        assert!(started <= now + 1.0 && started > now - 86_400.0, "{started} {now}");
    }
}
