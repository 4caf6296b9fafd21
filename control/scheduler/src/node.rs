//! Nodes, with the sums of their pods.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use api::facts::Amounts;
use api::host_ports::HostPort;
use api::json::{items, text};
use api::meta::Key;
use api::quantity::Quantity;
use api::record::Record;
use api::storage::DirectoryHost;
use serde::Deserialize;
use serde_json::Value;
use std_ext::CollectBTree;

use crate::disks::Disk;
use crate::needs::{Labels, PodNeeds};
use crate::plugins::{Annotations, Plugins, annotations_of_node};

/// The part of a Node that decisions depend on.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct NodeTraits {
    pub(crate) labels: Labels,
    pub(crate) unschedulable: bool,
    pub(crate) allocatable: Amounts,
    /// Amounts of resources that facts don't count: huge pages, devices.
    pub(crate) extended: BTreeMap<String, u64>,
    pub(crate) taints: Vec<Value>,
    /// Sizes of the images on the node, by name.
    pub(crate) images: HashMap<String, u64>,
    /// Handlers of RuntimeClasses that the node has; empty if it does not report them.
    pub(crate) runtime_handlers: BTreeSet<String>,
    /// Whether Bireme's own provisioner can create volumes on the node.
    pub(crate) stores_volumes: bool,
    /// Annotations that plugins read.
    pub(crate) annotations: Annotations,
}

/// The decoded part of a stored node.
#[derive(Deserialize)]
struct StoredNode {
    metadata: StoredMetadata,
    #[serde(default)]
    spec: Value,
    #[serde(default)]
    status: Value,
}

/// The decoded part of a node's metadata.
#[derive(Deserialize)]
struct StoredMetadata {
    #[serde(default)]
    annotations: Value,
}

impl NodeTraits {
    /// Decodes a stored node; `None` if it is damaged.
    pub(crate) fn of(record: &Record, plugins: &Plugins) -> Option<Self> {
        let facts = record.header.facts.node()?;
        let StoredNode { metadata, spec, status } = record.decode().ok()?;
        let mut images = HashMap::new();
        for image in items(&status, "/images") {
            let size = image["sizeBytes"].as_u64().unwrap_or_default();
            images.extend(items(image, "/names").iter().filter_map(|name| Some((name.as_str()?.to_owned(), size))));
        }
        let handlers = items(&status, "/runtimeHandlers").iter().map(|handler| text(handler, "/name").to_owned());
        Some(Self {
            labels: Arc::clone(&record.header.labels),
            unschedulable: facts.unschedulable,
            allocatable: facts.allocatable,
            extended: extended_resources(&status["allocatable"]),
            taints: items(&spec, "/taints").to_vec(),
            images,
            runtime_handlers: handlers.collect_btree(),
            stores_volumes: DirectoryHost::of(record, &metadata.annotations).is_some(),
            annotations: annotations_of_node(plugins, record),
        })
    }
}

/// Amounts of the resources that facts don't count.
fn extended_resources(allocatable: &Value) -> BTreeMap<String, u64> {
    let all = allocatable.as_object().into_iter().flatten();
    let others = all.filter(|(name, _)| !["cpu", "memory", "ephemeral-storage", "pods"].contains(&name.as_str()));
    let bytes =
        |amount: &Value| Quantity::from_value(amount).ok().and_then(|amount| u64::try_from(amount.bytes()).ok());
    others.filter_map(|(name, amount)| Some((name.clone(), bytes(amount)?))).collect_btree()
}

/// A node, with the sums of the pods that are on it or have a place reserved there.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) name: Arc<str>,
    pub(crate) record: Arc<Record>,
    pub(crate) traits: NodeTraits,
    pub(crate) used: Amounts,
    /// CPU and memory in use, for comparisons of nodes.
    pub(crate) scored: [u64; 2],
    pub(crate) extended: BTreeMap<String, u64>,
    /// Host ports in use.
    pub(crate) ports: Vec<HostPort>,
    /// Disks in use that pods mount without a claim.
    pub(crate) disks: Vec<Disk>,
    /// Pods that are counted.
    pub(crate) pods: BTreeSet<Key>,
    /// Number of these pods by priority.
    priorities: BTreeMap<i32, usize>,
}

impl Node {
    pub(crate) fn new(record: Arc<Record>, traits: NodeTraits) -> Self {
        Self {
            name: record.key.name().into(),
            record,
            traits,
            used: Amounts::default(),
            scored: [0; 2],
            extended: BTreeMap::new(),
            ports: Vec::new(),
            disks: Vec::new(),
            pods: BTreeSet::new(),
            priorities: BTreeMap::new(),
        }
    }

    /// Whether a pod on the node is less important than this priority.
    pub(crate) fn has_pod_below(&self, priority: i32) -> bool {
        self.priorities.first_key_value().is_some_and(|(lowest, _)| *lowest < priority)
    }

    /// Counts a pod.
    pub(crate) fn add(&mut self, key: &Key, needs: &PodNeeds, priority: i32) {
        let requests = &needs.requests;
        self.used.cpu_milli += requests.cpu_milli;
        self.used.memory += requests.memory;
        self.used.storage += requests.storage;
        self.used.pods += 1;
        self.scored[0] += needs.scored[0];
        self.scored[1] += needs.scored[1];
        for (name, amount) in &needs.extended {
            *self.extended.entry(name.clone()).or_default() += amount;
        }
        self.ports.extend(needs.ports.iter().cloned());
        self.disks.extend(needs.disks.iter().cloned());
        self.pods.insert(key.clone());
        *self.priorities.entry(priority).or_default() += 1;
    }

    /// Reverses [`Node::add`].
    pub(crate) fn subtract(&mut self, key: &Key, needs: &PodNeeds, priority: i32) {
        let requests = &needs.requests;
        self.used.cpu_milli -= requests.cpu_milli;
        self.used.memory -= requests.memory;
        self.used.storage -= requests.storage;
        self.used.pods -= 1;
        self.scored[0] -= needs.scored[0];
        self.scored[1] -= needs.scored[1];
        for (name, amount) in &needs.extended {
            if let Some(used) = self.extended.get_mut(name) {
                *used -= amount;
            }
        }
        remove_each(&mut self.ports, &needs.ports);
        remove_each(&mut self.disks, &needs.disks);
        self.pods.remove(key);
        if let Some(count) = self.priorities.get_mut(&priority) {
            *count -= 1;
            if *count == 0 {
                self.priorities.remove(&priority);
            }
        }
    }
}

/// Removes one equal element for each of `removed`.
fn remove_each<T: PartialEq>(from: &mut Vec<T>, removed: &[T]) {
    for element in removed {
        if let Some(index) = from.iter().position(|used| used == element) {
            from.swap_remove(index);
        }
    }
}
