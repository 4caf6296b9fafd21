//! Stops the pods of volumes that are about to be replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::Context;
use api::eviction::{BudgetUpdate, check_budgets};
use api::storage::claims_of_pod;
use cli::CommandError;
use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use std_ext::CollectBTree;

use super::transaction::Member;
use super::transfer::ClaimVolume;
use crate::cluster::Cluster;
use crate::users::Metadata;

/// Maximum time for the pods of a volume to stop, and the interval of the checks.
const STOP_TIMEOUT: Duration = Duration::from_mins(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum time for which evictions are refused after the budgets seemed to allow them.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodSpec {
    node_name: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PodStatus {
    phase: String,
}

#[derive(Deserialize)]
struct Pod {
    metadata: Metadata,
    spec: PodSpec,
    #[serde(default)]
    status: PodStatus,
    /// The whole object, which budgets are matched against.
    #[serde(skip)]
    object: Value,
}

impl Pod {
    fn uses(&self, claim: &str) -> bool {
        claims_of_pod(&self.object).any(|(name, _)| name == claim)
    }

    fn is_deleting(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }
}

/// Lists the pods of a namespace that have a node, and have not finished.
fn active_pods(cluster: &Cluster, namespace: &str) -> anyhow::Result<Vec<Pod>> {
    let mut pods = Vec::new();
    for object in cluster.list(&format!("/api/v1/namespaces/{namespace}/pods"))? {
        let pod = Pod::deserialize(&object).context("unexpected pod")?;
        if !pod.spec.node_name.is_empty() && !matches!(pod.status.phase.as_str(), "Succeeded" | "Failed") {
            pods.push(Pod { object, ..pod });
        }
    }
    Ok(pods)
}

fn is_node_deleted(cluster: &Cluster, node: &str) -> anyhow::Result<bool> {
    Ok(cluster.find(&format!("/api/v1/nodes/{node}"))?.is_none())
}

/// Evicts the pods that were scheduled just before a transfer began, and are waiting on the volume's former node.
pub(super) fn evict_misplaced(volume: &ClaimVolume<'_>) -> anyhow::Result<()> {
    let (node, stopper) = (volume.node()?, PodStopper::new(volume.cluster, &volume.namespace, false));
    let is_misplaced = |pod: &&Pod| pod.uses(&volume.claim) && pod.spec.node_name != node;
    let pods = active_pods(volume.cluster, &volume.namespace)?;
    let mut misplaced = pods.iter().filter(is_misplaced).filter(|pod| pod.metadata.controller().is_some());
    misplaced.try_for_each(|pod| stopper.evict(pod).map(drop))
}

/// The way in which pods of a namespace are stopped.
#[derive(Clone)]
pub(super) struct PodStopper<'a> {
    cluster: &'a Cluster,
    namespace: String,
    ignores_budgets: bool,
    /// Maximum time to wait until the budgets allow the evictions.
    pub(super) budget_timeout: Duration,
}

impl<'a> PodStopper<'a> {
    pub(super) fn new(cluster: &'a Cluster, namespace: &str, ignores_budgets: bool) -> Self {
        Self { cluster, namespace: namespace.to_owned(), ignores_budgets, budget_timeout: Duration::ZERO }
    }

    /// Lists the pods that must stop. It is an error if nothing would create one of them again.
    fn pods_to_stop(&self, members: &[Member<'_>]) -> anyhow::Result<Vec<Pod>> {
        let mut stopping = Vec::new();
        for pod in active_pods(self.cluster, &self.namespace)? {
            let used: Vec<&Member<'_>> = members.iter().filter(|member| pod.uses(&member.volume.claim)).collect();
            if used.is_empty() {
                continue;
            }
            let node = &pod.spec.node_name;
            if pod.metadata.controller().is_some() || pod.is_deleting() || is_node_deleted(self.cluster, node)? {
                stopping.push(pod);
                continue;
            }

            // A pod that waits for its lost volume starts when that is back.
            for Member { volume, target, .. } in used {
                let (state, name) = (volume.state()?, &pod.metadata.name);
                let can_wait = *node == target.name && !state.exists && !state.is_in_use;
                anyhow::ensure!(can_wait, "pod {name} uses the volume, and has no controller: delete it first");
            }
        }
        Ok(stopping)
    }

    /// Checks that all pods of the volumes may be stopped at the same time, and returns their names.
    pub(super) fn check(&self, members: &[Member<'_>]) -> anyhow::Result<Vec<String>> {
        let started = Instant::now();
        loop {
            let pods = self.pods_to_stop(members)?;
            let Some(refusal) = self.refusal(&pods)? else {
                return Ok(pods.into_iter().map(|pod| pod.metadata.name).collect());
            };
            anyhow::ensure!(started.elapsed() < self.budget_timeout, refusal);
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Explains why the budgets would refuse to evict all of these pods.
    fn refusal(&self, pods: &[Pod]) -> anyhow::Result<Option<String>> {
        if self.ignores_budgets || pods.is_empty() {
            return Ok(None);
        }
        let mut budgets =
            self.cluster.list(&format!("/apis/policy/v1/namespaces/{}/poddisruptionbudgets", self.namespace))?;
        let mut deleted_nodes = BTreeMap::new();
        for node in pods.iter().map(|pod| &pod.spec.node_name).collect_btree::<BTreeSet<_>>() {
            deleted_nodes.insert(node, is_node_deleted(self.cluster, node)?);
        }

        let now = seam::Seam::real().now();
        for pod in pods.iter().filter(|pod| deleted_nodes.get(&pod.spec.node_name) == Some(&false)) {
            match check_budgets(&pod.object, &budgets, now) {
                Ok(BudgetUpdate::NotNeeded) => {}
                Ok(BudgetUpdate::Required(position, budget)) => budgets[position] = *budget,
                Err(_) => {
                    let selects = |it: &&Value| {
                        !matches!(
                            check_budgets(&pod.object, std::slice::from_ref(*it), now),
                            Ok(BudgetUpdate::NotNeeded)
                        )
                    };
                    let names: Vec<&str> =
                        budgets.iter().filter(selects).map(|it| api::json::text(it, "/metadata/name")).collect();
                    let pods: Vec<&str> = pods.iter().map(|pod| pod.metadata.name.as_str()).collect();
                    return Ok(Some(format!(
                        "the PodDisruptionBudget {} does not allow stopping {}: pass --disable-eviction to do so anyway",
                        names.join(" or "),
                        pods.join(" and "),
                    )));
                }
            }
        }
        Ok(None)
    }

    /// Stops the pods, and returns once nothing can write to the volumes.
    pub(super) fn stop(&self, members: &[Member<'_>]) -> anyhow::Result<()> {
        let (started, mut awaited) = (Instant::now(), None);
        loop {
            // A controller replaces a pod with `nodeName` at once. The node keeps the new one from the volumes.
            let mut pods = self.pods_to_stop(members)?;
            let uids: &BTreeSet<String> =
                awaited.get_or_insert_with(|| pods.iter().map(|pod| pod.metadata.uid.clone()).collect_btree());
            if pods.iter().any(|pod| uids.contains(&pod.metadata.uid)) {
                pods.retain(|pod| uids.contains(&pod.metadata.uid));
            } else if members
                .iter()
                .map(|it| it.volume.state())
                .collect::<anyhow::Result<Vec<_>>>()?
                .iter()
                .all(|it| !it.is_in_use)
            {
                return Ok(());
            }

            for pod in &pods {
                anyhow::ensure!(
                    self.evict(pod)? || started.elapsed() < REFUSAL_TIMEOUT,
                    "a PodDisruptionBudget does not allow stopping {}: pass --disable-eviction to do so anyway",
                    pod.metadata.name
                );
            }
            let user = pods.first().map_or("a container".to_owned(), |pod| format!("pod {}", pod.metadata.name));
            anyhow::ensure!(started.elapsed() < STOP_TIMEOUT, "{user} still uses the volume after {STOP_TIMEOUT:?}");
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Asks a pod to stop. Returns false if a budget refuses that.
    fn evict(&self, pod: &Pod) -> anyhow::Result<bool> {
        let name = &pod.metadata.name;
        let path = format!("/api/v1/namespaces/{}/pods/{name}", self.namespace);
        let mut options = json!({"preconditions": {"uid": pod.metadata.uid}});

        let sent = if is_node_deleted(self.cluster, &pod.spec.node_name)? {
            options["gracePeriodSeconds"] = json!(0);
            self.cluster.send(Method::DELETE, &path, &options)
        } else if pod.is_deleting() {
            return Ok(true);
        } else if self.ignores_budgets {
            self.cluster.send(Method::DELETE, &path, &options)
        } else {
            let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}, "deleteOptions": options});
            self.cluster.post_once(&format!("{path}/eviction"), &eviction)
        };
        match sent {
            Ok(_) | Err(CommandError::Server { code: 404 | 409, .. }) => Ok(true),
            Err(CommandError::Server { code: 429, .. }) => Ok(false),
            Err(error) => Err(error).with_context(|| format!("cannot evict pod {name}")),
        }
    }
}
