//! Nodes and pods with their sums, kept up to date with each event, and a journal of what changed.
//!
//! The journal lets [`crate::verdicts::Verdicts`] evaluate only the nodes that have changed since their last use.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use api::maps::shrink_if_sparse;
use api::meta::Key;
use api::record::Record;

use crate::census::Census;
use crate::needs::{DecodedPod, Labels, PodNeeds};
use crate::node::{Node, NodeTraits};
use crate::plugins::{self, Plugins};
use crate::pod::{Pod, PodChange, Stage};
use crate::profiles::Profiles;
use crate::scheduler::NOMINATED_NODE;

/// Most changes that the journal holds. Whoever needs older ones evaluates all nodes again.
const JOURNAL_MAX: usize = 8192;
/// Interned requirements beyond those in use that are kept before the unused ones are dropped.
const UNUSED_NEEDS_MAX: usize = 1024;

/// A change of a node, or of the pods on it.
#[derive(Clone, Debug)]
pub(crate) struct NodeChange {
    /// Index of the node.
    pub(crate) node: usize,
    /// The pod that was added or removed; `None` if the node itself has changed.
    pub(crate) pod: Option<PodChange>,
}

/// A moment in the history of the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Moment {
    pub(crate) generation: u64,
    /// Position in the journal.
    pub(crate) position: u64,
}

/// The domain of each node by the value of one label.
#[derive(Debug)]
pub(crate) struct Topology {
    /// Domains by index of the node, or [`NO_DOMAIN`]. Small numbers, because each decision reads all of them.
    domains: Vec<u32>,
    /// Number of domains.
    pub(crate) size: usize,
}

/// Stands for the domain of a node that lacks the label.
const NO_DOMAIN: u32 = u32::MAX;

impl Topology {
    /// Domain of a node; `None` if the node lacks the label.
    pub(crate) fn domain(&self, node: usize) -> Option<usize> {
        self.domains.get(node).filter(|domain| **domain != NO_DOMAIN).map(|domain| *domain as usize)
    }
}

/// Nodes and pods.
#[derive(Debug, Default)]
pub(crate) struct Cluster {
    /// Nodes, and gaps of deleted ones.
    pub(crate) nodes: Vec<Option<Node>>,
    indices: HashMap<Arc<str>, usize>,
    pub(crate) pods: HashMap<Key, Pod>,
    /// Pods on existing nodes.
    pub(crate) census: Census,
    /// Pods whose node does not exist.
    without_node: HashMap<Arc<str>, BTreeSet<Key>>,
    /// Pods with a reserved place.
    pub(crate) nominated: BTreeSet<Key>,
    /// Requirements of pods, with the ranks that plugins give these.
    interned: HashMap<Arc<PodNeeds>, i64>,
    interned_max: usize,
    /// Labels of namespaces.
    pub(crate) namespaces: HashMap<Arc<str>, Labels>,
    /// Handlers of RuntimeClass objects.
    pub(crate) runtime_handlers: HashMap<String, String>,
    pub(crate) profiles: Profiles,
    pub(crate) plugins: Plugins,
    /// Number of nodes that have each image.
    pub(crate) images: HashMap<String, usize>,
    /// Increased by changes that concern all nodes: one was added, removed or got other labels or taints.
    pub(crate) generation: u64,
    journal: VecDeque<NodeChange>,
    /// Position of the first change in the journal.
    journal_start: u64,
    topologies: RefCell<HashMap<String, Arc<Topology>>>,
}

impl Cluster {
    /// Nodes that exist, with their indices.
    pub(crate) fn existing_nodes(&self) -> impl Iterator<Item = (usize, &Node)> {
        self.nodes.iter().enumerate().filter_map(|(index, node)| Some((index, node.as_ref()?)))
    }

    /// Number of nodes that exist.
    pub(crate) fn node_count(&self) -> usize {
        self.indices.len()
    }

    pub(crate) fn node(&self, index: usize) -> Option<&Node> {
        self.nodes.get(index)?.as_ref()
    }

    pub(crate) fn index_of(&self, node: &str) -> Option<usize> {
        self.indices.get(node).copied()
    }

    /// The present moment.
    pub(crate) fn moment(&self) -> Moment {
        Moment { generation: self.generation, position: self.position() }
    }

    /// Position after the last change in the journal.
    pub(crate) fn position(&self) -> u64 {
        self.journal_start + self.journal.len() as u64
    }

    /// The changes since a position; `None` if they are forgotten.
    pub(crate) fn changes_since(&self, position: u64) -> Option<impl Iterator<Item = &NodeChange>> {
        let skipped = usize::try_from(position.checked_sub(self.journal_start)?).ok()?;
        Some(self.journal.iter().skip(skipped))
    }

    /// Forgets the changes since a position, which have cancelled each other.
    pub(crate) fn rewind(&mut self, position: u64) {
        if let Some(kept) = position.checked_sub(self.journal_start).and_then(|kept| usize::try_from(kept).ok()) {
            self.journal.truncate(kept);
        } else {
            // The journal lost its start meanwhile, so nothing in it can be trusted.
            self.start_generation();
        }
    }

    fn record(&mut self, change: NodeChange) {
        if self.journal.len() == JOURNAL_MAX {
            self.journal.pop_front();
            self.journal_start += 1;
        }
        self.journal.push_back(change);
    }

    /// Begins a generation, in which all nodes are evaluated again.
    pub(crate) fn start_generation(&mut self) {
        self.generation += 1;
        self.topologies.get_mut().clear();
    }

    /// The domains of a topology key.
    pub(crate) fn topology(&self, key: &str) -> Arc<Topology> {
        if let Some(known) = self.topologies.borrow().get(key) {
            return Arc::clone(known);
        }
        let mut values: HashMap<&str, u32> = HashMap::new();
        let mut domains = Vec::with_capacity(self.nodes.len());
        for node in &self.nodes {
            let value = node.as_ref().and_then(|node| node.record.label(key));
            let next = u32::try_from(values.len()).unwrap_or(NO_DOMAIN);
            domains.push(value.map_or(NO_DOMAIN, |value| *values.entry(value).or_insert(next)));
        }
        let topology = Arc::new(Topology { domains, size: values.len() });
        self.topologies.borrow_mut().insert(key.to_owned(), Arc::clone(&topology));
        topology
    }

    /// Follows a node.
    pub(crate) fn put_node(&mut self, record: &Arc<Record>) {
        let Some(traits) = NodeTraits::of(record, &self.plugins) else { return };
        if let Some(index) = self.index_of(record.key.name()) {
            let Some(node) = self.nodes[index].as_mut() else { return };
            node.record = Arc::clone(record);
            if node.traits == traits {
                return;
            }
            let old = std::mem::replace(&mut node.traits, traits);
            let has_moved = old.labels != node.traits.labels || old.taints != node.traits.taints;
            let images: Vec<String> = node.traits.images.keys().cloned().collect();
            self.count_images(old.images.keys().cloned(), images);
            if has_moved {
                self.start_generation();
            }
            self.record(NodeChange { node: index, pod: None });
            return;
        }
        let images: Vec<String> = traits.images.keys().cloned().collect();
        self.count_images([].into_iter(), images);
        let node = Node::new(Arc::clone(record), traits);
        let name = Arc::clone(&node.name);
        let gap = self.nodes.iter().position(Option::is_none);
        let index = gap.unwrap_or_else(|| {
            self.nodes.push(None);
            self.nodes.len() - 1
        });
        self.nodes[index] = Some(node);
        self.indices.insert(Arc::clone(&name), index);
        self.start_generation();
        for pod in self.without_node.remove(&name).unwrap_or_default() {
            self.add_to_node(&pod);
        }
    }

    fn count_images(&mut self, gone: impl Iterator<Item = String>, new: Vec<String>) {
        for image in gone {
            if let Some(count) = self.images.get_mut(&image) {
                *count -= 1;
                if *count == 0 {
                    self.images.remove(&image);
                }
            }
        }
        for image in new {
            *self.images.entry(image).or_default() += 1;
        }
    }

    /// Forgets a node. Its pods stay until they are deleted.
    pub(crate) fn remove_node(&mut self, name: &str) {
        let Some(index) = self.indices.remove(name) else { return };
        if let Some(node) = self.nodes[index].take() {
            for pod in node.pods.iter().filter_map(|key| self.pods.get(key)) {
                self.census.count(index, &pod.change(-1));
            }
            self.count_images(node.traits.images.into_keys(), Vec::new());
            if !node.pods.is_empty() {
                self.without_node.insert(node.name, node.pods);
            }
        }
        self.start_generation();
    }

    /// Shares the requirements of equal pods. Also returns their rank.
    fn intern(&mut self, needs: PodNeeds) -> (Arc<PodNeeds>, i64) {
        if let Some((known, rank)) = self.interned.get_key_value(&needs) {
            return (Arc::clone(known), *rank);
        }
        if self.interned.len() >= self.interned_max + UNUSED_NEEDS_MAX {
            self.interned.retain(|needs, _| Arc::strong_count(needs) > 1);
            self.interned_max = self.interned.len();
        }
        let rank = plugins::rank(&self.plugins, &needs);
        let needs = Arc::new(needs);
        self.interned.insert(Arc::clone(&needs), rank);
        (needs, rank)
    }

    /// Inserts or replaces a pod, and counts it on its node.
    pub(crate) fn put_pod(&mut self, key: &Key, pod: Pod) {
        if let Some(old) = self.pods.get(key)
            && old.node == pod.node
            && Arc::ptr_eq(&old.needs, &pod.needs)
            && (old.is_ending, old.priority) == (pod.is_ending, pod.priority)
        {
            self.set_stage(key, pod.stage);
            self.pods.insert(key.clone(), pod);
            return;
        }
        self.remove_pod(key);
        let stage = pod.stage;
        self.pods.insert(key.clone(), pod);
        self.set_stage(key, stage);
        self.add_to_node(key);
    }

    /// Forgets a pod.
    pub(crate) fn remove_pod(&mut self, key: &Key) {
        self.remove_from_node(key);
        self.nominated.remove(key);
        self.pods.remove(key);
        shrink_if_sparse(&mut self.pods);
    }

    /// Places a pod on a node, or takes it away from its node.
    pub(crate) fn assign(&mut self, key: &Key, node: Option<Arc<str>>, stage: Stage) {
        self.remove_from_node(key);
        if let Some(pod) = self.pods.get_mut(key) {
            pod.node = node;
        }
        self.set_stage(key, stage);
        self.add_to_node(key);
    }

    fn set_stage(&mut self, key: &Key, stage: Stage) {
        if let Some(pod) = self.pods.get_mut(key) {
            pod.stage = stage;
        }
        if stage == Stage::Nominated {
            self.nominated.insert(key.clone());
        } else {
            self.nominated.remove(key);
        }
    }

    /// Notes that a pod is about to be deleted.
    pub(crate) fn set_ending(&mut self, key: &Key) {
        self.remove_from_node(key);
        if let Some(pod) = self.pods.get_mut(key) {
            pod.is_ending = true;
        }
        self.add_to_node(key);
    }

    /// Counts a pod on its node.
    pub(crate) fn add_to_node(&mut self, key: &Key) {
        let Some(pod) = self.pods.get(key) else { return };
        let Some(name) = &pod.node else { return };
        let Some(index) = self.indices.get(name).copied() else {
            self.without_node.entry(Arc::clone(name)).or_default().insert(key.clone());
            return;
        };
        let Some(node) = self.nodes[index].as_mut().filter(|node| !node.pods.contains(key)) else { return };
        node.add(key, &pod.needs, pod.priority);
        let change = pod.change(1);
        self.census.count(index, &change);
        self.record(NodeChange { node: index, pod: Some(change) });
    }

    /// Stops counting a pod on its node. The pod itself stays.
    pub(crate) fn remove_from_node(&mut self, key: &Key) {
        let Some(pod) = self.pods.get(key) else { return };
        let Some(name) = &pod.node else { return };
        let Some(index) = self.indices.get(name).copied() else {
            if let Some(pods) = self.without_node.get_mut(name) {
                pods.remove(key);
                if pods.is_empty() {
                    self.without_node.remove(name);
                }
            }
            return;
        };
        let Some(node) = self.nodes[index].as_mut().filter(|node| node.pods.contains(key)) else { return };
        node.subtract(key, &pod.needs, pod.priority);
        let change = pod.change(-1);
        self.census.count(index, &change);
        self.record(NodeChange { node: index, pod: Some(change) });
    }

    /// Decodes a stored pod; `None` if it is damaged or has finished.
    pub(crate) fn decode_pod(&mut self, record: &Record) -> Option<Pod> {
        let facts = record.header.facts.pod().filter(|facts| !facts.phase.is_terminal())?;
        let known = self.pods.get(&record.key).filter(|known| known.uid == record.header.uid);
        let is_ending = record.header.deletion.is_some();
        // A bound pod can change its labels and requests only, so its specification need not be read again.
        if let Some(known) = known
            && facts.node.is_some()
            && known.needs.labels == record.header.labels
            && known.needs.requests == facts.requests
        {
            return Some(Pod { stage: Stage::Bound, node: facts.node.clone(), is_ending, ..known.clone() });
        }
        let DecodedPod { needs, is_gated, may_preempt } = DecodedPod::of(record, &self.plugins)?;
        let nominated = record.field(NOMINATED_NODE).filter(|name| !name.is_empty());
        let (stage, node) = match (&facts.node, nominated) {
            (Some(node), _) => (Stage::Bound, Some(Arc::clone(node))),
            (None, Some(nominated)) => (Stage::Nominated, Some(nominated.into())),
            (None, None) => (Stage::Pending, None),
        };
        let (needs, rank) = self.intern(needs);
        Some(Pod {
            uid: record.header.uid.clone(),
            needs,
            priority: facts.priority,
            rank,
            created: facts.created,
            started: None,
            stage,
            node,
            is_ending,
            is_gated,
            may_preempt,
        })
    }
}
