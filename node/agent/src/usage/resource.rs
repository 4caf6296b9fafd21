//! `/metrics/resource`: the few metrics that metrics-server and autoscalers use.

use super::exposition::{Exposition, Labels, Metric, MetricType, seconds, to_f64, unix_seconds};
use super::snapshot::{ContainerStats, Measurement, UsageSnapshot};

const CONTAINERS: [Metric; 2] = [
    Metric {
        name: "container_cpu_usage_seconds_total",
        sort: MetricType::Counter,
        help: "[STABLE] Cumulative cpu time consumed by the container in core-seconds",
        of: |usage| seconds(usage.cpu_nanos),
    },
    Metric {
        name: "container_memory_working_set_bytes",
        sort: MetricType::Gauge,
        help: "[STABLE] Current working set of the container in bytes",
        of: |usage| to_f64(usage.memory_working_set),
    },
];

const NODE: [Metric; 2] = [
    Metric {
        name: "node_cpu_usage_seconds_total",
        sort: MetricType::Counter,
        help: "[STABLE] Cumulative cpu time consumed by the node in core-seconds",
        of: |usage| seconds(usage.cpu_nanos),
    },
    Metric {
        name: "node_memory_working_set_bytes",
        sort: MetricType::Gauge,
        help: "[STABLE] Current working set of the node in bytes",
        of: |usage| to_f64(usage.memory_working_set),
    },
];

const PODS: [Metric; 2] = [
    Metric {
        name: "pod_cpu_usage_seconds_total",
        sort: MetricType::Counter,
        help: "[STABLE] Cumulative cpu time consumed by the pod in core-seconds",
        of: |usage| seconds(usage.cpu_nanos),
    },
    Metric {
        name: "pod_memory_working_set_bytes",
        sort: MetricType::Gauge,
        help: "[STABLE] Current working set of the pod in bytes",
        of: |usage| to_f64(usage.memory_working_set),
    },
];

/// The whole response, with metrics in order of name.
pub(super) fn text(snapshot: &UsageSnapshot) -> String {
    let mut out = Exposition::default();
    for metric in &CONTAINERS {
        out.metric(metric, containers(snapshot).map(|(labels, container)| (labels, &container.measured)));
    }
    let name = "container_start_time_seconds";
    out.family(name, MetricType::Gauge, "[STABLE] Start time of the container since unix epoch in seconds");
    for (labels, container) in containers(snapshot) {
        if let Some(started) = container.started {
            out.value(name, &labels, unix_seconds(started), None);
        }
    }
    for metric in &NODE {
        out.metric(metric, snapshot.node.iter().map(|node| (Labels::new(), &node.measured)));
    }
    for metric in &PODS {
        out.metric(metric, pods(snapshot));
    }
    let name = "resource_scrape_error";
    out.family(
        name,
        MetricType::Gauge,
        "[STABLE] 1 if there was an error while getting container metrics, 0 otherwise",
    );
    let failed = snapshot.failures > 0 || snapshot.node.is_none();
    out.value(name, &[], f64::from(u8::from(failed)), None);
    out.text()
}

fn containers(snapshot: &UsageSnapshot) -> impl Iterator<Item = (Labels<'_>, &ContainerStats)> {
    snapshot.pods.values().flat_map(|pod| {
        pod.containers.values().map(Box::as_ref).map(|container| {
            (vec![("container", container.name.as_str()), ("namespace", &pod.namespace), ("pod", &pod.name)], container)
        })
    })
}

fn pods(snapshot: &UsageSnapshot) -> impl Iterator<Item = (Labels<'_>, &Measurement)> {
    snapshot.pods.values().map(|pod| (vec![("namespace", pod.namespace.as_str()), ("pod", &pod.name)], &pod.measured))
}
