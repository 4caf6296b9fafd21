//! The check that a node is marked unreachable only after it was silent, by the test's own monotonic clock.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::api::{Api, revision};
use super::history::History;

pub(crate) const NODES: &str = "/api/v1/nodes";
pub(crate) const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
/// The silence after which a node is unreachable, less a margin for the controller's rounding.
const GRACE: Duration = Duration::from_secs(48);
/// Renewals that can be committed between the controller's decision and its write.
const LATE_RENEWALS: usize = 2;

/// The changes of all nodes during a run, each as a node's name and a revision.
#[derive(Debug)]
pub(crate) struct NodeHealth {
    renewals: Vec<(String, u64)>,
    /// Changes that have made a node unreachable.
    losses: Vec<(String, u64)>,
}

fn change(object: &Value) -> (String, u64) {
    (object["metadata"]["name"].as_str().unwrap().to_owned(), revision(object))
}

fn is_unreachable(node: &Value) -> bool {
    let items = |path| node.pointer(path).and_then(Value::as_array).into_iter().flatten();
    items("/spec/taints").any(|taint| taint["key"] == UNREACHABLE)
        || items("/status/conditions").any(|condition| condition["type"] == "Ready" && condition["status"] == "Unknown")
}

impl NodeHealth {
    /// Reads the changes after a revision from the cluster's watch history.
    pub(crate) async fn read(api: &Api, first_revision: u64) -> Self {
        let last = api.newest_revision(NODES).await;
        let states =
            api.replay(NODES, 0, first_revision, last, |node| Some((change(node), is_unreachable(node)))).await;
        let mut previous = BTreeMap::new();
        let losses = states.into_iter().filter(|((name, _), is_lost)| {
            let was_lost = previous.insert(name.clone(), *is_lost) == Some(true);
            *is_lost && !was_lost
        });
        let losses = losses.map(|(change, _)| change).collect();

        let last = api.newest_revision(LEASES).await;
        Self { renewals: api.replay(LEASES, 0, first_revision, last, |lease| Some(change(lease))).await, losses }
    }

    pub(crate) fn summary(&self) -> String {
        format!("{} Lease renewals, {} times marked unreachable", self.renewals.len(), self.losses.len())
    }

    /// Returns the losses of nodes that cannot have been silent for the grace period. On a slow machine, a fault can
    /// rightly cause a loss.
    pub(crate) fn violations(&self, history: &History) -> Vec<String> {
        let violation = |(node, lost): &(String, u64)| {
            let mut earlier = self.renewals.iter().rev().filter(|(name, renewed)| name == node && renewed < lost);
            let renewed = earlier.nth(LATE_RENEWALS).map_or(1, |(_, renewed)| *renewed);
            let time = history.time_between(renewed, *lost)?;
            (time < GRACE)
                .then(|| format!("{node} was marked unreachable at revision {lost}, at most {time:?} after a renewal"))
        };
        self.losses.iter().filter_map(violation).collect()
    }
}

#[test]
fn only_the_loss_of_a_node_that_renews_its_lease_is_reported() {
    // Each odd revision is a write at as many seconds.
    let (history, start) = (History::default(), Instant::now());
    for revision in (1..200).step_by(2).chain([0]) {
        let time = start + Duration::from_secs(revision);
        history.committed(revision, time..time);
    }
    let count = |renewals: &[u64], lost| {
        let renewals = renewals.iter().map(|revision| ("a".to_owned(), *revision)).collect();
        NodeHealth { renewals, losses: vec![("a".to_owned(), lost)] }.violations(&history).len()
    };
    assert_eq!(count(&[10, 20, 30, 40, 50, 60], 62), 1);
    assert_eq!(count(&[10], 12), 1);
    assert_eq!(count(&[10, 20, 30], 80), 0);
    assert_eq!(count(&[10, 20, 30, 80], 82), 0);
}
