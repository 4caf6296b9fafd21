//! Metrics of Wasm guests, counted by their workers, beside those of the containers' cgroups.
//!
//! Workers are asked only when somebody reads the metrics, so that idle ones are not woken.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt;
use runtime_contract::{
    ContainerState, HttpRequestMetrics, LATENCY_BOUNDS, Runtime, Sandbox, SandboxKind, WasmMetrics,
};
use seam::Seam;
use std_ext::CollectBTree;

use super::exposition::{Exposition, Labels, Metric, MetricType, to_f64};

/// Workers that are asked concurrently.
const CONCURRENCY: usize = 32;

/// Timeout per worker. A metric that is missing once is better than a failed scrape.
const TIMEOUT: Duration = Duration::from_secs(2);

/// A container with its worker's counts.
struct Row {
    container: String,
    sandbox: Sandbox,
    figures: WasmMetrics,
}

impl Row {
    fn labels(&self) -> Labels<'_> {
        vec![
            ("container", &self.container),
            ("namespace", &self.sandbox.config.namespace),
            ("pod", &self.sandbox.config.name),
        ]
    }
}

/// Metrics with one value per container.
const CONTAINER_METRICS: [Metric<WasmMetrics>; 5] = [
    Metric {
        name: "wasm_guest_cpu_seconds_total",
        sort: MetricType::Counter,
        help: "Time that guests have spent executing.",
        of: |figures| figures.computed.as_secs_f64(),
    },
    Metric {
        name: "wasm_guest_memory_bytes",
        sort: MetricType::Gauge,
        help: "Linear memory and tables of all instances.",
        of: |figures| to_f64(figures.memory),
    },
    Metric {
        name: "wasm_instances",
        sort: MetricType::Gauge,
        help: "Current number of instances.",
        of: |figures| to_f64(figures.instances),
    },
    Metric {
        name: "wasm_instances_created_total",
        sort: MetricType::Counter,
        help: "Number of instances created.",
        of: |figures| to_f64(figures.instances_made),
    },
    Metric {
        name: "wasm_traps_total",
        sort: MetricType::Counter,
        help: "Guests that trapped while handling a request or a call.",
        of: |figures| to_f64(figures.traps),
    },
];

/// Number of requests with one outcome.
type Ended = fn(&HttpRequestMetrics) -> u64;

/// Outcomes of requests.
const OUTCOMES: [(&str, Ended); 5] = [
    ("abandoned", |requests| requests.abandoned),
    ("answered", |requests| requests.answered),
    ("failed", |requests| requests.failed),
    ("late", |requests| requests.late),
    ("refused", |requests| requests.refused),
];

/// Metrics of every running Wasm container whose worker answers.
pub(crate) async fn text(runtime: &dyn Runtime, seam: &Seam) -> String {
    render(&collect(runtime, seam).await)
}

async fn collect(runtime: &dyn Runtime, seam: &Seam) -> Vec<Row> {
    let (Ok(containers), Ok(sandboxes)) = (runtime.list_containers().await, runtime.list_pod_sandboxes().await) else {
        return Vec::new();
    };
    let sandboxes: BTreeMap<_, _> =
        sandboxes.into_iter().map(|sandbox| (sandbox.config.id.clone(), sandbox)).collect_btree();
    let running = containers
        .into_iter()
        .filter(|one| one.kind == SandboxKind::Wasm && matches!(one.state, ContainerState::Running { .. }));
    let requests = running.filter_map(|one| {
        let sandbox = sandboxes.get(&one.sandbox)?.clone();
        Some(async move {
            match seam.timeout(TIMEOUT, runtime.wasm_metrics(&one.id)).await {
                Ok(Ok(figures)) => Some(Row { container: one.name, sandbox, figures }),
                // The container has just ended, or its shim belongs to a release without these counts.
                Ok(Err(error)) => {
                    tracing::debug!(pod = sandbox.config.name, container = one.name, %error, "no metrics from a Wasm worker");
                    None
                }
                Err(elapsed) => {
                    tracing::debug!(pod = sandbox.config.name, container = one.name, %elapsed, "no metrics from a Wasm worker");
                    None
                }
            }
        })
    });
    let mut rows: Vec<Row> =
        futures::stream::iter(requests).buffer_unordered(CONCURRENCY).filter_map(std::future::ready).collect().await;
    rows.sort_by(|one, other| one.labels().cmp(&other.labels()));
    rows
}

fn render(rows: &[Row]) -> String {
    let mut out = Exposition::default();
    for single in &CONTAINER_METRICS {
        out.family(single.name, single.sort, single.help);
        for row in rows {
            out.value(single.name, &row.labels(), (single.of)(&row.figures), None);
        }
    }
    out.family("wasm_requests_total", MetricType::Counter, "HTTP requests by outcome.");
    for row in rows {
        for (outcome, count_of) in OUTCOMES {
            out.value(
                "wasm_requests_total",
                &labels_with(row, "outcome", outcome),
                to_f64(count_of(&row.figures.requests)),
                None,
            );
        }
    }
    let name = "wasm_request_duration_seconds";
    out.family(name, MetricType::Histogram, "Time until the response to an HTTP request began.");
    for row in rows {
        write_histogram(&mut out, name, row);
    }
    out.text()
}

/// A histogram, with cumulative buckets.
fn write_histogram(out: &mut Exposition, name: &str, row: &Row) {
    let requests = &row.figures.requests;
    let ends = LATENCY_BOUNDS.iter().map(|micros| (to_f64(*micros) / 1e6).to_string()).chain(["+Inf".to_owned()]);
    let mut total = 0;
    for (end, number) in ends.zip(&requests.latencies) {
        total += number;
        out.value(&format!("{name}_bucket"), &labels_with(row, "le", &end), to_f64(total), None);
    }
    out.value(&format!("{name}_sum"), &row.labels(), requests.latency.as_secs_f64(), None);
    out.value(&format!("{name}_count"), &row.labels(), to_f64(total), None);
}

/// The labels of a container and one more, sorted by name.
fn labels_with<'a>(row: &'a Row, label: &'static str, text: &'a str) -> Labels<'a> {
    let mut labels = row.labels();
    labels.push((label, text));
    labels.sort_by_key(|(name, _)| *name);
    labels
}
