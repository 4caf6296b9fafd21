//! Pods placed a second on 5,000 nodes, without writing the bindings.
//!
//! `cargo xtask bench scheduler` prints the rate for plain pods, and for pods that are spread over zones and keep apart
//! from their own group. The goal for the latter is 10,000.

#![allow(clippy::unwrap_used, reason = "a failure ends the benchmark")]

use std::sync::Arc;
use std::time::Instant;

use api::meta::Key;
use api::record::{Body, Record};
use api::view::View;
use scheduler::{Placement, Scheduler};
use serde_json::{Value, json};

const NODES: usize = 5_000;
const ZONES: usize = 10;
const PODS: usize = 10_000;
/// Groups of pods, such as Deployments.
const GROUPS: usize = 20;
/// Pods in a batch, as in the cluster.
const BATCH: usize = 1_000;

fn put(view: &mut View, object: &Value) {
    let kind = api_kinds::find_by_kind("", "v1", object["kind"].as_str().unwrap()).unwrap();
    let meta = &object["metadata"];
    let namespace = meta["namespace"].as_str().unwrap_or_default();
    let key = Key::new(&kind.resource(), namespace, meta["name"].as_str().unwrap()).unwrap();
    let header = api::header::extract(kind, object);
    let record = Record { key, revision: view.revision().next(), header, body: Body::encode(object).unwrap() };
    view.put(Arc::new(record));
}

fn node(number: usize) -> Value {
    let name = format!("node-{number}");
    let zone = format!("zone-{}", number % ZONES);
    let labels = json!({"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": zone});
    json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "uid": name, "labels": labels}, "spec": {},
        "status": {"allocatable": {"cpu": "32", "memory": "128Gi", "pods": "110"}}})
}

fn pod(number: usize, is_constrained: bool) -> Value {
    let (name, app) = (format!("pod-{number}"), format!("app-{}", number % GROUPS));
    let selector = json!({"matchLabels": {"app": app}});
    let requests = json!({"requests": {"cpu": "100m", "memory": "200Mi"}});
    let mut spec = json!({"containers": [{"name": "c", "image": "i", "resources": requests}]});
    if is_constrained {
        let apart = json!([{"topologyKey": "kubernetes.io/hostname", "labelSelector": selector}]);
        spec["affinity"] = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": apart}});
        spec["topologySpreadConstraints"] = json!([{"topologyKey": "topology.kubernetes.io/zone", "maxSkew": 1,
            "whenUnsatisfiable": "DoNotSchedule", "labelSelector": selector}]);
    }
    json!({"apiVersion": "v1", "kind": "Pod", "spec": spec,
        "metadata": {"name": name, "namespace": "default", "uid": name, "labels": {"app": app}}})
}

/// Runs the benchmark.
pub(crate) fn run() {
    for (description, is_constrained) in [("plain pods", false), ("pods with spread and anti-affinity", true)] {
        let mut view = View::new();
        (0..NODES).for_each(|number| put(&mut view, &node(number)));
        (0..PODS).for_each(|number| put(&mut view, &pod(number, is_constrained)));
        let started_at = Instant::now();
        let mut scheduler = Scheduler::new(&view);
        let read = started_at.elapsed();
        let started_at = Instant::now();
        let mut placed = 0;
        while scheduler.due_pods() > 0 {
            let placements = scheduler.place(&view, BATCH, 1);
            placed += placements.iter().filter(|placement| matches!(placement, Placement::Bind { .. })).count();
        }
        let rate = placed as f64 / started_at.elapsed().as_secs_f64();
        println!("{rate:>9.0} a second: {placed} {description} on {NODES} nodes (read in {} ms)", read.as_millis());
    }
}
