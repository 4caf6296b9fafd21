//! Simulated nodes: they renew their leases, run the pods that are bound to them at once, and end those that are deleted.
//!
//! One watch stands for the watches of all nodes, so that clients take little of the machine.

mod pod_watch;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context;
use api::meta::Timestamp;
use futures::TryStreamExt;
use futures::stream::FuturesUnordered;
use http::Method;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::pods::{JSON, MERGE_PATCH};
use crate::common::load::{drive, send};
use crate::common::target::{Target, request};
use pod_watch::PodWatch;

const NODES: &str = "/api/v1/nodes";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
/// Time between two renewals of a node's lease, as kubelets renew it.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);
/// Nodes that renew their leases over one connection.
const NODES_PER_CONNECTION: usize = 5;
/// Longest wait for pods. One that takes longer hangs.
const LIMIT: Duration = Duration::from_secs(900);
/// Time without a change after which pods count as stuck.
const STALL: Duration = Duration::from_secs(45);
/// Clients that register nodes.
const CLIENTS: usize = 16;

/// Whether nodes start the pods that are bound to them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Starting {
    AtOnce,
    Never,
}

/// Numbers of pods in some states.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PodCounts {
    pub(crate) existing: usize,
    pub(crate) bound: usize,
    pub(crate) ready: usize,
    /// Those of [`Self::ready`] whose template has version 2.
    pub(crate) updated: usize,
}

/// Simulated nodes, which stop on drop.
pub(crate) struct Nodes {
    pods: watch::Receiver<PodCounts>,
    starts_pods: Arc<AtomicBool>,
    renewals: Arc<AtomicUsize>,
    tasks: Vec<JoinHandle<()>>,
}

impl Nodes {
    /// Registers nodes, and begins to watch their pods.
    pub(crate) async fn join(target: &Target, count: usize) -> anyhow::Result<Self> {
        drive(target, CLIENTS, count, |at| request(Method::POST, NODES, JSON, node(at).to_string())).await?;
        drive(target, CLIENTS, count, |at| request(Method::POST, LEASES, JSON, lease(at).to_string())).await?;
        let (starts_pods, renewals) = (Arc::new(AtomicBool::new(true)), Arc::new(AtomicUsize::new(0)));
        let (watch, pods) = PodWatch::open(target, Arc::clone(&starts_pods)).await?;
        let (target, renewed) = (target.clone(), Arc::clone(&renewals));
        let renewing = tokio::spawn(async move {
            if let Err(error) = renew_leases(&target, count, &renewed).await {
                eprintln!("nodes are lost: {error:#}");
            }
        });
        let watching = tokio::spawn(async move {
            if let Err(error) = watch.follow().await {
                eprintln!("the watch of pods ended: {error:#}");
            }
        });
        Ok(Self { pods, starts_pods, renewals, tasks: vec![renewing, watching] })
    }

    /// Applies to pods that are bound from now on.
    pub(crate) fn set_starting(&self, starting: Starting) {
        self.starts_pods.store(starting == Starting::AtOnce, Ordering::Relaxed);
    }

    /// Writes to leases until now.
    pub(crate) fn renewals(&self) -> usize {
        self.renewals.load(Ordering::Relaxed)
    }

    /// Waits until the pods satisfy a condition.
    pub(crate) async fn wait_for(&self, what: &str, condition: impl Fn(&PodCounts) -> bool) -> anyhow::Result<()> {
        let mut pods = self.pods.clone();
        let reached = tokio::time::timeout(LIMIT, pods.wait_for(|counts| condition(counts))).await;
        let error = || format!("waiting for {what}; there are {:?}", *self.pods.borrow());
        reached.with_context(error)?.with_context(error)?;
        Ok(())
    }

    /// Waits until the pods satisfy a condition, or have not changed for [`STALL`]. Returns the time of their last change,
    /// and their numbers.
    pub(crate) async fn wait_while_changing(&self, condition: impl Fn(&PodCounts) -> bool) -> (Instant, PodCounts) {
        let mut pods = self.pods.clone();
        loop {
            let (changed, counts) = (Instant::now(), *pods.borrow_and_update());
            if condition(&counts) || !matches!(tokio::time::timeout(STALL, pods.changed()).await, Ok(Ok(()))) {
                return (changed, counts);
            }
        }
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

/// Renews each lease once in an interval. A busy server answers late, so only a few nodes wait for each other.
async fn renew_leases(target: &Target, count: usize, renewals: &AtomicUsize) -> anyhow::Result<()> {
    let (started, turn) = (tokio::time::Instant::now(), RENEWAL_INTERVAL / u32::try_from(count)?);
    let connections = count.div_ceil(NODES_PER_CONNECTION);
    let renew = |first: usize| async move {
        let mut connection = target.connect_http1().await?;
        for round in 0.. {
            for at in (first..count).step_by(connections) {
                tokio::time::sleep_until(started + RENEWAL_INTERVAL * round + turn * u32::try_from(at)?).await;
                let patch = json!({"spec": {"renewTime": api::time::format_micro(Timestamp::now())}}).to_string();
                send(&mut connection, request(Method::PATCH, &format!("{LEASES}/{}", name(at)), MERGE_PATCH, patch)?)
                    .await?;
                renewals.fetch_add(1, Ordering::Relaxed);
            }
        }
        anyhow::Ok(())
    };
    let renewing: FuturesUnordered<_> = (0..connections).map(renew).collect();
    renewing.try_collect().await
}

fn name(at: usize) -> String {
    format!("node-{at:05}")
}

fn node(at: usize) -> Value {
    /// Number of zones to which the nodes belong in turn.
    const ZONES: usize = 3;
    let now = api::time::format(Timestamp::now());
    let resources = json!({"cpu": "32", "memory": "64Gi", "pods": "110", "ephemeral-storage": "100Gi"});
    let condition = |kind: &str, status: &str| json!({"type": kind, "status": status, "reason": "Simulated", "lastHeartbeatTime": now, "lastTransitionTime": now});
    let conditions = json!([
        condition("Ready", "True"),
        condition("MemoryPressure", "False"),
        condition("DiskPressure", "False"),
        condition("PIDPressure", "False"),
    ]);
    let labels = json!({"kubernetes.io/hostname": name(at), "kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64",
        "beta.kubernetes.io/os": "linux", "beta.kubernetes.io/arch": "amd64",
        "topology.kubernetes.io/zone": format!("zone-{}", at % ZONES), "rating": (at % 100).to_string()});
    let status = json!({"capacity": resources, "allocatable": resources, "conditions": conditions});
    json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name(at), "labels": labels}, "status": status})
}

fn lease(at: usize) -> Value {
    let spec = json!({"holderIdentity": name(at), "leaseDurationSeconds": 40,
        "renewTime": api::time::format_micro(Timestamp::now())});
    json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": name(at)}, "spec": spec})
}
