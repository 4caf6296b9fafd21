//! Rules that plugins add. Each reads only the fields that it declares, so it is asked again only about nodes where one of
//! them may have changed.

use std::sync::Arc;

use api::facts::Amounts;
use api::plugins::{Column, FieldValue, NodeAnswer, NodeColumns, NodeField, PodField, SchedulingPlugin};
use api::record::Record;
use serde_json::Value;

use crate::cluster::{Cluster, NodeChange};
use crate::needs::PodNeeds;
use crate::node::Node;
use crate::rules::Refusal;

/// Plugins in their order.
pub(crate) type Plugins = Arc<[Arc<dyn SchedulingPlugin>]>;

/// Annotations that plugins read, by key.
pub(crate) type Annotations = Vec<(String, String)>;

/// Reads the annotations of a pod that plugins declare.
pub(crate) fn annotations_of_pod(plugins: &Plugins, record: &Record) -> Annotations {
    let declared = plugins.iter().flat_map(|plugin| &plugin.needs().pod_fields);
    let keys = declared.filter_map(|field| match field {
        PodField::Annotation(key) => Some(key),
        _ => None,
    });
    read_annotations(record, keys.collect())
}

/// Reads the annotations of a node that plugins declare.
pub(crate) fn annotations_of_node(plugins: &Plugins, record: &Record) -> Annotations {
    let declared = plugins.iter().flat_map(|plugin| &plugin.needs().node_fields);
    let keys = declared.filter_map(|field| match field {
        NodeField::Annotation(key) => Some(key),
        _ => None,
    });
    read_annotations(record, keys.collect())
}

fn read_annotations(record: &Record, mut keys: Vec<&String>) -> Annotations {
    keys.sort();
    keys.dedup();
    if keys.is_empty() {
        return Vec::new();
    }
    let object: Value = record.decode().unwrap_or_default();
    let annotations = &object["metadata"]["annotations"];
    keys.into_iter().filter_map(|key| Some((key.clone(), annotations[key].as_str()?.to_owned()))).collect()
}

/// Asks the plugins that order pods for the rank of one among pods of equal priority. Their ranks are added.
pub(crate) fn rank(plugins: &Plugins, needs: &PodNeeds) -> i64 {
    let ordering = plugins.iter().filter(|plugin| plugin.needs().orders_pods);
    ordering.map(|plugin| plugin.order(&pod_values(needs, &plugin.needs().pod_fields))).fold(0, i64::saturating_add)
}

/// Answers of a plugin about all nodes, for one kind of pod.
#[derive(Debug)]
pub(crate) struct PluginVerdicts {
    plugin: Arc<dyn SchedulingPlugin>,
    pod: Vec<FieldValue>,
    /// Scores and reasons against nodes, by index of the node.
    scores: Vec<i64>,
    refusals: Vec<Option<Refusal>>,
    /// Whether the answers may be kept.
    pub(crate) is_final: bool,
}

impl PluginVerdicts {
    /// Asks all plugins about all nodes.
    pub(crate) fn all(needs: &PodNeeds, cluster: &Cluster) -> Vec<Self> {
        let ask = |plugin: &Arc<dyn SchedulingPlugin>| {
            let count = cluster.nodes.len();
            let pod = pod_values(needs, &plugin.needs().pod_fields);
            let (scores, refusals) = (vec![0; count], vec![None; count]);
            let mut verdicts = Self { plugin: Arc::clone(plugin), pod, scores, refusals, is_final: true };
            verdicts.ask(cluster, (0..count).collect());
            verdicts
        };
        cluster.plugins.iter().map(ask).collect()
    }

    /// Asks again about the nodes whose declared fields may have changed.
    pub(crate) fn update<'a>(&mut self, changes: impl Iterator<Item = &'a NodeChange>, cluster: &Cluster) {
        let needs = self.plugin.needs();
        let follows_pods = needs.node_fields.iter().any(NodeField::follows_pods);
        let mut changed: Vec<usize> =
            changes.filter(|change| follows_pods || change.pod.is_none()).map(|change| change.node).collect();
        if needs.compares_nodes && !changed.is_empty() {
            changed = (0..cluster.nodes.len()).collect();
        }
        changed.sort_unstable();
        changed.dedup();
        self.ask(cluster, changed);
    }

    fn ask(&mut self, cluster: &Cluster, mut indices: Vec<usize>) {
        indices.retain(|index| cluster.node(*index).is_some());
        if indices.is_empty() {
            return;
        }
        let nodes: Vec<&Node> = indices.iter().filter_map(|index| cluster.node(*index)).collect();
        let columns = self.plugin.needs().node_fields.iter().map(|field| column(field, &nodes)).collect();
        let asked = self.plugin.evaluate(&self.pod, NodeColumns { count: nodes.len(), columns });
        self.is_final &= asked.is_final;
        for (index, answer) in indices.into_iter().zip(asked.answers) {
            (self.scores[index], self.refusals[index]) = match answer {
                NodeAnswer::Accepted(score) => (score, None),
                NodeAnswer::Refused(reason) => (0, Some(Refusal::lasting(reason))),
            };
        }
    }

    /// The reason against a node.
    pub(crate) fn refuse(&self, node: usize) -> Option<&Refusal> {
        self.refusals.get(node)?.as_ref()
    }

    pub(crate) fn name(&self) -> &str {
        self.plugin.name()
    }

    pub(crate) fn weight(&self) -> i64 {
        self.plugin.weight()
    }

    /// The score of a node.
    pub(crate) fn score(&self, node: usize) -> i64 {
        self.scores.get(node).copied().unwrap_or_default()
    }
}

fn find<'a>(annotations: &'a Annotations, key: &str) -> Option<&'a str> {
    annotations.iter().find(|(name, _)| name == key).map(|(_, value)| value.as_str())
}

/// Values of declared fields of a pod.
fn pod_values(needs: &PodNeeds, fields: &[PodField]) -> Vec<FieldValue> {
    let text = |text: Option<&str>| text.map_or(FieldValue::Absent, |text| FieldValue::Text(text.to_owned()));
    let value = |field: &PodField| match field {
        PodField::Namespace => text(Some(&needs.namespace)),
        PodField::Label(key) => text(needs.label(key)),
        PodField::Annotation(key) => text(find(&needs.annotations, key)),
        PodField::OwnerKind => text(needs.controller.as_ref().map(|(kind, _)| &**kind)),
        PodField::OwnerName => text(needs.controller.as_ref().map(|(_, name)| &**name)),
        PodField::Images => text(join(&needs.images).as_deref()),
        PodField::Request(resource) => {
            FieldValue::Number(amount(needs.requests, resource).unwrap_or_else(|| number(needs.extended.get(resource))))
        }
    };
    fields.iter().map(value).collect()
}

/// Values of a declared field of nodes.
fn column(field: &NodeField, nodes: &[&Node]) -> Column {
    let texts = |text: &dyn Fn(&Node) -> Option<String>| Column::Texts(nodes.iter().map(|node| text(node)).collect());
    let numbers = |value: &dyn Fn(&Node) -> i64| Column::Numbers(nodes.iter().map(|node| value(node)).collect());
    match field {
        NodeField::Name => texts(&|node| Some(node.name.to_string())),
        NodeField::Label(key) => texts(&|node| node.record.label(key).map(str::to_owned)),
        NodeField::Annotation(key) => texts(&|node| find(&node.traits.annotations, key).map(str::to_owned)),
        NodeField::Allocatable(resource) => numbers(&|node| {
            amount(node.traits.allocatable, resource).unwrap_or_else(|| number(node.traits.extended.get(resource)))
        }),
        NodeField::Requested(resource) => {
            numbers(&|node| amount(node.used, resource).unwrap_or_else(|| number(node.extended.get(resource))))
        }
        NodeField::Pods => numbers(&|node| i64::try_from(node.pods.len()).unwrap_or(i64::MAX)),
        NodeField::Taints => texts(&|node| join(&node.traits.taints.iter().map(format_taint).collect::<Vec<_>>())),
        NodeField::Images => texts(&|node| {
            let mut names: Vec<String> = node.traits.images.keys().cloned().collect();
            names.sort_unstable();
            join(&names)
        }),
    }
}

/// A list as one value; `None` if it is empty.
fn join(items: &[String]) -> Option<String> {
    (!items.is_empty()).then(|| items.join(" "))
}

/// A taint as kubectl writes it.
fn format_taint(taint: &Value) -> String {
    match ["/key", "/value", "/effect"].map(|field| api::json::text(taint, field)) {
        [key, "", effect] => format!("{key}:{effect}"),
        [key, value, effect] => format!("{key}={value}:{effect}"),
    }
}

/// The amount of a resource that facts count; `None` for others.
fn amount(amounts: Amounts, resource: &str) -> Option<i64> {
    let amount = match resource {
        "cpu" => amounts.cpu_milli,
        "memory" => amounts.memory,
        "ephemeral-storage" => amounts.storage,
        "pods" => amounts.pods.into(),
        _ => return None,
    };
    Some(number(Some(&amount)))
}

fn number(amount: Option<&u64>) -> i64 {
    amount.map_or(0, |amount| i64::try_from(*amount).unwrap_or(i64::MAX))
}
