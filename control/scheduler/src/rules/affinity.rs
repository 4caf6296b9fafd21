//! Affinity and anti-affinity between pods.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::json::{integer, items, text};
use api::selector::LabelSelector;
use api::view::View;
use serde_json::Value;
use std_ext::CollectBTree;

use super::{Comparison, Refusal, SCORE_MAX, compared, count_placed};
use crate::cluster::{Cluster, Topology};
use crate::needs::PodNeeds;
use crate::pod::PodChange;

static NOT_NEAR: Refusal = compared("node(s) didn't match pod affinity rules", false);
static NOT_APART: Refusal = compared("node(s) didn't match pod anti-affinity rules", true);
static UNWILLING: Refusal = compared("node(s) didn't satisfy existing pods anti-affinity rules", true);

/// A `PodAffinityTerm`: pods, and the label whose value says which nodes count as the same place.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PodTerm {
    topology_key: String,
    namespaces: BTreeSet<String>,
    namespace_selector: Option<LabelSelector>,
    /// `None` selects no pod.
    selector: Option<LabelSelector>,
}

/// The terms of a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct PodTerms {
    /// Required affinity.
    near: Vec<PodTerm>,
    /// Required anti-affinity.
    apart: Vec<PodTerm>,
    /// Preferences with their weights, which are negative for anti-affinity.
    preferred: Vec<(i64, PodTerm)>,
}

impl PodTerm {
    fn of(term: &Value, own_namespace: &str) -> Self {
        let selector = |name: &str| {
            let selector = term.get(name).filter(|selector| !selector.is_null())?;
            LabelSelector::from_value(selector).ok()
        };
        let mut namespaces: BTreeSet<String> =
            items(term, "/namespaces").iter().filter_map(|name| name.as_str().map(str::to_owned)).collect_btree();
        let namespace_selector = selector("namespaceSelector");
        if namespaces.is_empty() && namespace_selector.is_none() {
            namespaces.insert(own_namespace.to_owned());
        }
        let topology_key = text(term, "/topologyKey").to_owned();
        Self { topology_key, namespaces, namespace_selector, selector: selector("labelSelector") }
    }

    fn selects(&self, pod: &PodNeeds, cluster: &Cluster) -> bool {
        let is_in_namespace = || {
            self.namespaces.contains(&*pod.namespace)
                || self.namespace_selector.as_ref().is_some_and(|selector| {
                    let labels = cluster.namespaces.get(&pod.namespace);
                    let value = |key: &str| {
                        let (_, value) = labels?.iter().find(|(name, _)| &**name == key)?;
                        Some(&**value)
                    };
                    selector.matches(value)
                })
        };
        self.selector.as_ref().is_some_and(|selector| selector.matches(|key| pod.label(key))) && is_in_namespace()
    }
}

impl PodTerms {
    /// Reads `spec.affinity` of a pod.
    pub(crate) fn of(affinity: &Value, namespace: &str) -> Self {
        const REQUIRED: &str = "/requiredDuringSchedulingIgnoredDuringExecution";
        const PREFERRED: &str = "/preferredDuringSchedulingIgnoredDuringExecution";
        let required = |side: &str| -> Vec<PodTerm> {
            items(&affinity[side], REQUIRED).iter().map(|term| PodTerm::of(term, namespace)).collect()
        };
        let preferred = |side: &str, sign: i64| -> Vec<(i64, PodTerm)> {
            let terms = items(&affinity[side], PREFERRED).iter();
            terms
                .map(|term| (sign * integer(term, "/weight"), PodTerm::of(&term["podAffinityTerm"], namespace)))
                .collect()
        };
        let mut all_preferred = preferred("podAffinity", 1);
        all_preferred.extend(preferred("podAntiAffinity", -1));
        Self { near: required("podAffinity"), apart: required("podAntiAffinity"), preferred: all_preferred }
    }

    fn is_empty(&self) -> bool {
        self.near.is_empty() && self.apart.is_empty() && self.preferred.is_empty()
    }
}

/// Sums by domain of one topology key.
#[derive(Debug)]
struct DomainSums {
    topology_key: String,
    topology: Arc<Topology>,
    sums: Vec<i64>,
}

impl DomainSums {
    fn new(topology_key: &str, cluster: &Cluster) -> Self {
        let topology = cluster.topology(topology_key);
        Self { topology_key: topology_key.to_owned(), sums: vec![0; topology.size], topology }
    }

    fn at(&self, node: usize) -> Option<i64> {
        let domain = self.topology.domain(node)?;
        Some(self.sums[domain])
    }

    /// Adds to the domain of a node. Returns whether it has one.
    fn add(&mut self, node: usize, amount: i64) -> bool {
        let domain = self.topology.domain(node);
        if let Some(domain) = domain {
            self.sums[domain] += amount;
        }
        domain.is_some()
    }
}

/// Adds to the sums of a topology key.
fn add(all: &mut Vec<DomainSums>, topology_key: &str, node: usize, amount: i64, cluster: &Cluster) {
    let known = all.iter().position(|sums| sums.topology_key == topology_key);
    let index = known.unwrap_or_else(|| {
        all.push(DomainSums::new(topology_key, cluster));
        all.len() - 1
    });
    all[index].add(node, amount);
}

/// Affinity between one kind of pod and the pods on nodes.
#[derive(Debug)]
struct Neighbors {
    needs: Arc<PodNeeds>,
    /// Whether the pod satisfies its own required affinity, so that the first of a group finds a place.
    selects_itself: bool,
    /// Pods that satisfy all required affinity, by term.
    near: Vec<DomainSums>,
    /// Sum of all of these.
    near_total: i64,
    /// Pods that the required anti-affinity forbids, by term.
    apart: Vec<DomainSums>,
    /// Pods whose required anti-affinity forbids this kind.
    unwilling: Vec<DomainSums>,
    /// Weights of preferences, of either side.
    weights: Vec<DomainSums>,
}

/// Applies the affinity of a pod and of the pods on nodes.
pub(super) fn compare(needs: &Arc<PodNeeds>, cluster: &Cluster, _: &View) -> Option<Box<dyn Comparison>> {
    let terms = &needs.pod_terms;
    let sums = |terms: &[PodTerm]| terms.iter().map(|term| DomainSums::new(&term.topology_key, cluster)).collect();
    let mut neighbors = Neighbors {
        needs: Arc::clone(needs),
        selects_itself: terms.near.iter().all(|term| term.selects(needs, cluster)),
        near: sums(&terms.near),
        near_total: 0,
        apart: sums(&terms.apart),
        unwilling: Vec::new(),
        weights: Vec::new(),
    };
    count_placed(&mut neighbors, cluster);
    Some(Box::new(neighbors))
}

impl Comparison for Neighbors {
    fn concerns(&self, pods: &PodNeeds, _: &Cluster) -> bool {
        !(self.needs.pod_terms.is_empty() && pods.pod_terms.is_empty())
    }

    fn count(&mut self, node: usize, change: &PodChange, cluster: &Cluster) {
        if !self.concerns(&change.needs, cluster) {
            return;
        }
        let (own, other) = (&self.needs.pod_terms, &change.needs.pod_terms);
        if !own.near.is_empty() && own.near.iter().all(|term| term.selects(&change.needs, cluster)) {
            for sums in &mut self.near {
                if sums.add(node, change.count) {
                    self.near_total += change.count;
                }
            }
        }
        for (term, sums) in own.apart.iter().zip(&mut self.apart) {
            if term.selects(&change.needs, cluster) {
                sums.add(node, change.count);
            }
        }
        for term in other.apart.iter().filter(|term| term.selects(&self.needs, cluster)) {
            add(&mut self.unwilling, &term.topology_key, node, change.count, cluster);
        }
        for (weight, term) in own.preferred.iter().filter(|(_, term)| term.selects(&change.needs, cluster)) {
            add(&mut self.weights, &term.topology_key, node, weight * change.count, cluster);
        }
        for (weight, term) in other.preferred.iter().filter(|(_, term)| term.selects(&self.needs, cluster)) {
            add(&mut self.weights, &term.topology_key, node, weight * change.count, cluster);
        }
        // A required affinity of another pod is a slight preference for this one.
        for term in other.near.iter().filter(|term| term.selects(&self.needs, cluster)) {
            add(&mut self.weights, &term.topology_key, node, change.count, cluster);
        }
    }

    fn can_refuse(&self) -> bool {
        !(self.near.is_empty() && self.apart.is_empty() && self.unwilling.is_empty())
    }

    fn refuse(&self, node: usize) -> Option<&'static Refusal> {
        if !self.near.is_empty() {
            let counts = self.near.iter().map(|sums| sums.at(node));
            let (mut has_labels, mut has_neighbors) = (true, true);
            for count in counts {
                has_labels &= count.is_some();
                has_neighbors &= count.is_some_and(|count| count > 0);
            }
            let is_first = self.near_total == 0 && self.selects_itself;
            if !has_labels || !(has_neighbors || is_first) {
                return Some(&NOT_NEAR);
            }
        }
        let has_pods = |sums: &DomainSums| sums.at(node).is_some_and(|count| count > 0);
        if self.apart.iter().any(has_pods) {
            return Some(&NOT_APART);
        }
        self.unwilling.iter().any(has_pods).then_some(&UNWILLING)
    }

    #[allow(clippy::cast_possible_truncation, reason = "a score from 0 to 100 is rounded down, as in kube-scheduler")]
    fn scores(&self, nodes: &[usize]) -> Option<Vec<i64>> {
        if self.weights.is_empty() {
            return None;
        }
        let sum = |node: &usize| self.weights.iter().filter_map(|sums| sums.at(*node)).sum();
        let sums: Vec<i64> = nodes.iter().map(sum).collect();
        let (least, most) = (*sums.iter().min()?, *sums.iter().max()?);
        if least == most {
            return None;
        }
        let share = |sum: &i64| (sum - least) as f64 / (most - least) as f64;
        Some(sums.iter().map(|sum| (SCORE_MAX as f64 * share(sum)) as i64).collect())
    }
}
