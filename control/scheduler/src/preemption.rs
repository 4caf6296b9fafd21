//! Preemption: finds less important pods whose deletion makes room for a pod (KEP-268).

use std::cmp::Reverse;
use std::collections::BTreeSet;

use api::json::{entries, integer};
use api::meta::{Key, Resource};
use api::record::Record;
use api::selector::LabelSelector;
use api::view::View;
use serde::Deserialize;
use serde_json::Value;
use std_ext::CollectBTree;

use crate::cluster::Cluster;
use crate::placement::ReasonCounts;
use crate::pod::{Pod, Stage};
use crate::rules::Refusal;
use crate::verdicts::Verdicts;
use crate::volumes::PodClaims;

/// Share of the possible nodes that are tried, in percent, and least number of them; as in kube-scheduler.
const CANDIDATES_PERCENT: usize = 10;
const CANDIDATES_MIN: usize = 100;

/// Reason for nodes that would refuse the pod even if they were empty.
pub(crate) const USELESS: &str = "Preemption is not helpful for scheduling";
/// Reason for nodes without a less important pod.
const NO_VICTIMS: &str = "No preemption victims found for incoming pod";

/// Pods to delete on a node.
#[derive(Clone, Debug)]
pub(crate) struct Victims {
    /// Index of the node.
    pub(crate) node: usize,
    /// The pods, the most important first.
    pub(crate) pods: Vec<Key>,
    /// Number of pods that their disruption budgets protect.
    violations: usize,
}

/// A trial of preemption for one pod.
#[derive(Debug)]
pub(crate) struct Preemptor<'a> {
    pub(crate) cluster: &'a mut Cluster,
    pub(crate) verdicts: &'a mut Verdicts,
    pub(crate) view: &'a View,
    pub(crate) claims: &'a PodClaims<'a>,
    pub(crate) priority: i32,
}

impl Preemptor<'_> {
    /// Finds the node with the least harm, beginning with a random one.
    ///
    /// # Errors
    /// The sentence of kube-scheduler if no deletion would help.
    pub(crate) fn find_victims(&mut self, random: u64) -> Result<Victims, String> {
        if let Some((position, priority, message)) = &self.verdicts.preemption_message
            && (*position, *priority) == (self.verdicts.position, self.priority)
            && self.verdicts.needs.claims.is_empty()
        {
            return Err(message.clone());
        }
        let result = self.try_nodes(random);
        if let Err(message) = &result {
            self.verdicts.preemption_message = Some((self.verdicts.position, self.priority, message.clone()));
        }
        result
    }

    fn try_nodes(&mut self, random: u64) -> Result<Victims, String> {
        let indices: Vec<usize> = self.cluster.existing_nodes().map(|(index, _)| index).collect();
        let is_curable = |index: &usize| {
            let refusals = self.verdicts.refusals(*index, self.cluster, self.claims);
            refusals.is_some_and(|(_, refusals)| refusals.iter().all(|refusal| refusal.is_curable))
        };
        let mut possible: Vec<usize> = indices.iter().copied().filter(is_curable).collect();
        let mut reasons = ReasonCounts::default();
        reasons.add(USELESS, indices.len() - possible.len());
        if !possible.is_empty() {
            let start = usize::try_from(random % possible.len() as u64).unwrap_or_default();
            possible.rotate_left(start);
        }
        let most = (possible.len() * CANDIDATES_PERCENT / 100).max(CANDIDATES_MIN);
        let budgets = if possible.is_empty() { Vec::new() } else { budgets(self.view) };
        let mut candidates: Vec<Victims> = Vec::new();
        for node in possible {
            match self.select_victims(node, &budgets) {
                Ok(victims) => candidates.push(victims),
                Err(refusals) => refusals.iter().for_each(|refusal| reasons.add(&refusal.reason, 1)),
            }
            if candidates.len() >= most && candidates.iter().any(|victims| victims.violations == 0) {
                break;
            }
        }
        let harm = |victims: &Victims| harm(victims, self.cluster);
        candidates.into_iter().min_by_key(harm).ok_or_else(|| reasons.message(indices.len()))
    }

    /// Returns the fewest pods of a node that have to go, or the reasons for which even all would not suffice.
    fn select_victims(&mut self, node: usize, budgets: &[Budget]) -> Result<Victims, Vec<Refusal>> {
        let start = self.cluster.position();
        let mut less_important = self.less_important_pods(node);
        self.sort_by_importance(&mut less_important);
        if less_important.is_empty() {
            return Err(vec![Refusal::lasting(NO_VICTIMS)]);
        }
        less_important.iter().for_each(|key| self.cluster.remove_from_node(key));
        let mut removed: Vec<Key> = Vec::new();
        let result = match self.refusals(node) {
            Some(refusals) => {
                removed = less_important;
                Err(refusals)
            }
            None => {
                let (protected, others) = split_by_budget(&less_important, self.cluster, budgets);
                let mut violations = 0;
                for (keys, is_protected) in [(protected, true), (others, false)] {
                    for key in keys {
                        self.cluster.add_to_node(&key);
                        if self.refusals(node).is_some() {
                            self.cluster.remove_from_node(&key);
                            removed.push(key);
                            violations += usize::from(is_protected);
                        }
                    }
                }
                removed.sort_by_key(|key| self.cluster.pods.get(key).map(importance));
                Ok(Victims { node, pods: removed.clone(), violations })
            }
        };
        // Nothing has changed in the end, so nobody else needs to evaluate the node again.
        removed.iter().for_each(|key| self.cluster.add_to_node(key));
        self.verdicts.catch_up(self.cluster, self.view);
        self.cluster.rewind(start);
        self.verdicts.position = start;
        result
    }

    fn refusals(&mut self, node: usize) -> Option<Vec<Refusal>> {
        self.verdicts.catch_up(self.cluster, self.view);
        self.verdicts.refusals(node, self.cluster, self.claims).map(|(_, refusals)| refusals)
    }

    /// Placed pods that are less important than the new one.
    fn less_important_pods(&self, node: usize) -> Vec<Key> {
        let Some(node) = self.cluster.node(node).filter(|node| node.has_pod_below(self.priority)) else {
            return Vec::new();
        };
        let is_below = |pod: &Pod| pod.priority < self.priority && pod.stage != Stage::Nominated;
        node.pods.iter().filter(|key| self.cluster.pods.get(*key).is_some_and(is_below)).cloned().collect()
    }

    /// Sorts pods, the most important first.
    fn sort_by_importance(&mut self, keys: &mut [Key]) {
        for key in &*keys {
            if let Some(pod) = self.cluster.pods.get_mut(key).filter(|pod| pod.started.is_none()) {
                pod.started = self.view.get(key).and_then(|record| start_time(record));
            }
        }
        keys.sort_by_cached_key(|key| self.cluster.pods.get(key).map(importance));
    }
}

/// Time at which the node of a pod started it, in seconds since 1970.
fn start_time(pod: &Record) -> Option<i64> {
    /// The decoded part of a stored pod.
    #[derive(Deserialize)]
    struct StoredPod {
        status: Value,
    }
    let StoredPod { status } = pod.decode().ok()?;
    api::time::at(&status, "/startTime").map(|time| time.as_second())
}

/// Position of a pod from the one that has run longest to those that have not started, then by creation.
type Seniority = (i64, i64);

fn seniority(pod: &Pod) -> Seniority {
    (pod.started.unwrap_or(i64::MAX), pod.created)
}

/// Order of pods from the most important to the least.
fn importance(pod: &Pod) -> (Reverse<i32>, Seniority) {
    (Reverse(pod.priority), seniority(pod))
}

/// Compares the harm of deletions: protected pods, then the highest priority, the sum of priorities, the number of pods,
/// and last the seniority of the most important.
fn harm(victims: &Victims, cluster: &Cluster) -> (usize, i32, i64, usize, Reverse<Seniority>) {
    let pods: Vec<&Pod> = victims.pods.iter().filter_map(|key| cluster.pods.get(key)).collect();
    let highest = pods.iter().map(|pod| pod.priority).max().unwrap_or(i32::MIN);
    // Shifted, so that each pod adds to the sum even if its priority is negative.
    let sum = pods.iter().map(|pod| i64::from(pod.priority) - i64::from(i32::MIN)).sum();
    let oldest = pods.iter().filter(|pod| pod.priority == highest).map(|pod| seniority(pod)).min();
    (victims.violations, highest, sum, pods.len(), Reverse(oldest.unwrap_or_default()))
}

/// A disruption budget.
#[derive(Debug)]
struct Budget {
    namespace: String,
    selector: LabelSelector,
    allowed: i64,
    /// Names of pods that it counts as disrupted already.
    disrupted: BTreeSet<String>,
}

fn budgets(view: &View) -> Vec<Budget> {
    let records = view.list(&Resource::new("policy", "poddisruptionbudgets"), None);
    let budget = |record: &std::sync::Arc<Record>| {
        let object: Value = record.decode().ok()?;
        Some(Budget {
            namespace: record.key.namespace().to_owned(),
            selector: api::disruption::pod_selector(&object)?,
            allowed: integer(&object, "/status/disruptionsAllowed"),
            disrupted: entries(&object, "/status/disruptedPods").map(|(name, _)| name.to_owned()).collect_btree(),
        })
    };
    records.filter_map(budget).collect()
}

/// Splits pods into those that their budgets protect and others.
fn split_by_budget(pods: &[Key], cluster: &Cluster, budgets: &[Budget]) -> (Vec<Key>, Vec<Key>) {
    let mut allowed: Vec<i64> = budgets.iter().map(|budget| budget.allowed).collect();
    let is_protected = |key: &&Key| {
        let Some(pod) = cluster.pods.get(*key) else { return false };
        let mut is_protected = false;
        for (budget, allowed) in budgets.iter().zip(&mut allowed) {
            let is_counted = budget.namespace == key.namespace()
                && budget.selector.matches(|label| pod.needs.label(label))
                && !budget.disrupted.contains(key.name());
            if is_counted {
                *allowed -= 1;
                is_protected |= *allowed < 0;
            }
        }
        is_protected
    };
    let (protected, others): (Vec<&Key>, Vec<&Key>) = pods.iter().partition(is_protected);
    (protected.into_iter().cloned().collect(), others.into_iter().cloned().collect())
}
