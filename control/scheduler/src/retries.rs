//! Decides which waiting pods are tried again after changes of the cluster, and when.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use api::meta::{Key, Timestamp};
use api::view::View;
use std_ext::CollectBTree;

use crate::needs::PodNeeds;
use crate::pod::{Pod, Stage};
use crate::scheduler::Scheduler;
use crate::volumes::PodClaims;

/// Chance of a waiting pod after changes of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Chance {
    None,
    /// It may find room by preemption, or its volumes may be a step further.
    Possible,
    /// A node accepts it.
    Certain,
}

impl Scheduler {
    /// Notes the time, and makes pods due whose next attempt has come.
    pub fn advance(&mut self, now: Timestamp) {
        self.now = now;
        for key in self.queue.retries(now) {
            match self.cluster.pods.get(&key).filter(|pod| pod.needs_node()) {
                Some(pod) => self.queue.retry(&key, pod),
                None => self.queue.remove(&key),
            }
        }
    }

    /// Time of the next attempt that needs no event.
    #[must_use]
    pub fn next_retry(&self) -> Option<Timestamp> {
        self.queue.next_retry()
    }

    /// Makes waiting pods due that the events since the last call may have made schedulable.
    pub fn retry_waiting(&mut self, view: &View) {
        let since = std::mem::replace(&mut self.checked, self.cluster.moment());
        let have_volumes_changed = std::mem::take(&mut self.have_volumes_changed);
        if self.queue.waiting_count() == 0 || (since == self.checked && !have_volumes_changed) {
            return;
        }
        let eased = self.eased_nodes();
        let mut kinds: HashMap<usize, Vec<Key>> = HashMap::new();
        for key in self.queue.waiting() {
            if let Some(pod) = self.cluster.pods.get(key) {
                kinds.entry(Arc::as_ptr(&pod.needs).addr()).or_default().push(key.clone());
            }
        }
        for keys in kinds.into_values() {
            let Some(needs) = keys.first().and_then(|key| self.cluster.pods.get(key)).map(|pod| Arc::clone(&pod.needs))
            else {
                continue;
            };
            let fits = self.fits_somewhere(&needs, view);
            let has_new_volumes = have_volumes_changed && !needs.claims.is_empty();
            let are_claims_bound =
                has_new_volumes && PodClaims::of(view, &self.cluster, &needs).is_ok_and(|claims| claims.are_bound());
            for key in keys {
                let Some(pod) = self.cluster.pods.get(&key) else { continue };
                // A pod whose place is reserved until its volumes are ready does not wait for nodes.
                let waits_for_volumes =
                    !needs.claims.is_empty() && pod.stage == Stage::Nominated && !have_volumes_changed;
                let chance = match has_new_volumes {
                    _ if fits && !waits_for_volumes || are_claims_bound => Chance::Certain,
                    true => self.chance(pod, &eased).max(Chance::Possible),
                    false => self.chance(pod, &eased),
                };
                match chance {
                    Chance::Certain => self.queue.retry(&key, pod),
                    Chance::Possible => self.queue.retry_later(&key, pod, self.now),
                    Chance::None => {}
                }
            }
        }
    }

    /// Nodes that changed themselves (`None`) or that a pod of some priority has left; all if too much has changed.
    fn eased_nodes(&self) -> BTreeSet<(usize, Option<i32>)> {
        let is_current = self.placed.generation == self.cluster.generation;
        let Some(changes) = self.cluster.changes_since(self.placed.position).filter(|_| is_current) else {
            return self.cluster.existing_nodes().map(|(index, _)| (index, None)).collect_btree();
        };
        let mut eased = BTreeSet::new();
        // A pod that changes is removed and added again, which frees nothing.
        let mut counts: HashMap<(usize, i32, usize), i64> = HashMap::new();
        for change in changes {
            match &change.pod {
                Some(pod) => {
                    let kind = Arc::as_ptr(&pod.needs).addr();
                    *counts.entry((change.node, pod.priority, kind)).or_default() += pod.count;
                }
                None => {
                    eased.insert((change.node, None));
                }
            }
        }
        let left = counts.into_iter().filter(|(_, count)| *count < 0);
        eased.extend(left.map(|((node, priority, _), _)| (node, Some(priority))));
        eased
    }

    /// Chance of a pod to take the place that is reserved for it, or to preempt others where it could not before.
    fn chance(&self, pod: &Pod, eased: &BTreeSet<(usize, Option<i32>)>) -> Chance {
        let own = pod.node.as_ref().and_then(|node| self.cluster.index_of(node));
        let chance = |(index, left): &(usize, Option<i32>)| {
            // Pods that could be preempted before change nothing when they leave.
            let is_new = || left.is_none_or(|priority| priority >= pod.priority);
            let has_victims = || self.cluster.node(*index).is_some_and(|node| node.has_pod_below(pod.priority));
            match own == Some(*index) {
                true => Chance::Certain,
                false if pod.may_preempt && is_new() && has_victims() => Chance::Possible,
                false => Chance::None,
            }
        };
        eased.iter().map(chance).max().unwrap_or(Chance::None)
    }

    fn fits_somewhere(&mut self, needs: &Arc<PodNeeds>, view: &View) -> bool {
        let Ok(claims) = PodClaims::of(view, &self.cluster, needs) else { return false };
        let verdicts = self.verdicts.take(needs, &self.cluster, view);
        let fits = !verdicts.accepted_nodes(&self.cluster, &claims).is_empty();
        self.verdicts.put(verdicts, &self.cluster);
        fits
    }

    /// Makes all waiting pods due.
    pub fn retry_all(&mut self) {
        let waiting: Vec<Key> = self.queue.waiting().cloned().collect();
        for key in waiting {
            if let Some(pod) = self.cluster.pods.get(&key) {
                self.queue.retry(&key, pod);
            }
        }
    }
}
