//! Builds the objects of `metrics.k8s.io` from a node's summary.

use api::kind::Kind;
use api::meta::Timestamp;
use api::quantity::Quantity;
use api::record::Record;
use api::view::View;
use api::{duration, time};
use serde_json::{Map, Value, json};
use std_ext::CollectBTree;

use super::is_running;
use super::summary::{Measurement, PodStats, Summary};
use crate::core::decode_record;

/// Namespace, name and content of an object.
type NamedObject = (String, String, Value);

/// Builds metrics objects of a kind.
#[derive(Clone, Copy)]
pub(super) struct MetricsBuilder<'a> {
    pub(super) kind: &'a Kind,
    pub(super) now: Timestamp,
    pub(super) state: &'a View,
}

impl MetricsBuilder<'_> {
    /// The metrics of a node; `None` before its second measurement.
    pub(super) fn node(self, name: &str, summary: &Summary) -> Option<NamedObject> {
        let node = self.state.find("", "nodes", "", name)?;
        let measurement = summary.node.measurement()?;
        let mut object = self.object(node, &measurement);
        object["usage"] = resource_list(&measurement);
        Some((String::new(), name.to_owned(), object))
    }

    /// The metrics of all running pods on a node whose running containers have been measured twice.
    pub(super) fn pods(self, node: &str, summary: &Summary) -> Vec<NamedObject> {
        summary.pods.iter().filter_map(|pod| self.pod(node, pod)).collect()
    }

    fn pod(self, node: &str, pod: &PodStats) -> Option<NamedObject> {
        let record = self.state.find("", "pods", &pod.pod_ref.namespace, &pod.pod_ref.name)?;
        let is_on_node = record.header.facts.pod()?.node.as_deref() == Some(node);
        if !is_on_node || !is_running(record) || record.header.uid.as_str() != pod.pod_ref.uid {
            return None;
        }
        let measurements =
            pod.containers.iter().map(|container| Some((&*container.name, container.measured.measurement()?)));
        let measurements: Vec<(&str, Measurement)> = measurements.collect::<Option<_>>()?;
        if !all_measured(record, &measurements) {
            return None;
        }
        let (_, oldest) = measurements.iter().min_by(|(_, a), (_, b)| a.time.cmp(&b.time))?;
        let mut object = self.object(record, oldest);
        let container =
            |(name, measurement): &(&str, Measurement)| json!({"name": name, "usage": resource_list(measurement)});
        object["containers"] = measurements.iter().map(container).collect();
        Some((pod.pod_ref.namespace.clone(), pod.pod_ref.name.clone(), object))
    }

    /// The object without its usage. It has the labels of its node or pod, so that label selectors work.
    fn object(self, subject: &Record, measurement: &Measurement) -> Value {
        let mut metadata = json!({"name": subject.key.name(), "creationTimestamp": time::format(self.now)});
        if !subject.key.namespace().is_empty() {
            metadata["namespace"] = subject.key.namespace().into();
        }
        let labels = subject.header.labels.iter().map(|(name, value)| (name.to_string(), Value::from(&**value)));
        let labels: Map<String, Value> = labels.collect_btree();
        if !labels.is_empty() {
            metadata["labels"] = labels.into();
        }
        json!({
            "apiVersion": self.kind.api_version(), "kind": &*self.kind.kind, "metadata": metadata,
            "timestamp": measurement.time, "window": duration::format(measurement.window),
        })
    }
}

/// Whether all running containers have been measured; a new one is missing until the next measurement.
fn all_measured(pod: &Record, measurements: &[(&str, Measurement)]) -> bool {
    let Ok(pod) = decode_record(pod) else { return false };
    let mut running = pod["status"]["containerStatuses"].as_array().into_iter().flatten();
    running.all(|container| {
        container["state"]["running"].is_null() || measurements.iter().any(|(name, _)| container["name"] == *name)
    })
}

/// A `ResourceList`.
fn resource_list(measurement: &Measurement) -> Value {
    let to_i64 = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    let cpu = Quantity::from_nano(to_i64(measurement.nano_cores));
    let memory = Quantity::from_bytes(to_i64(measurement.memory));
    json!({"cpu": cpu.to_string(), "memory": memory.to_string()})
}
