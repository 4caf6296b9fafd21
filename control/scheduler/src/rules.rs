//! The table of rules: which nodes a pod may use, and how well each suits it. Names, order and weights are those of
//! kube-scheduler's plugins in its default profile.

pub(crate) mod affinity;
mod images;
pub(crate) mod labels;
mod resources;
pub(crate) mod spread;
mod taints;

use std::borrow::Cow;
use std::fmt::{self, Debug};
use std::sync::Arc;

use api::view::View;

use crate::cluster::Cluster;
use crate::needs::PodNeeds;
use crate::node::Node;
use crate::pod::PodChange;
use crate::volumes::PodClaims;

/// Highest score that a rule gives before it is weighted.
pub(crate) const SCORE_MAX: i64 = 100;

/// One rule.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rule {
    /// The name of kube-scheduler's plugin.
    pub(crate) name: &'static str,
    /// Factor of its score; 0 if it has none.
    pub(crate) weight: i64,
    pub(crate) scope: Scope,
}

/// Returns the reasons against a node.
type Refuse = fn(&PodNeeds, &Node, &Cluster) -> Vec<Refusal>;
/// Returns how well a node suits a pod.
type Score = fn(&PodNeeds, &Node, &Cluster) -> i64;
/// Applies a rule to one kind of pod; `None` if the rule does not concern it.
type Compare = fn(&Arc<PodNeeds>, &Cluster, &View) -> Option<Box<dyn Comparison>>;

/// Objects that a rule reads besides the pod.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Scope {
    /// One node. The result is kept until that node changes.
    Node { refuse: Option<Refuse>, score: Option<(Scale, Score)> },
    /// One node and the pod's claims. Only pods with claims are concerned, and the result is not kept.
    Volumes(fn(&PodClaims<'_>, &Node) -> Vec<Refusal>),
    /// Several nodes and their pods. Counts are kept up to date with each change of a pod.
    Nodes(Compare),
}

/// Meaning of a raw score.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scale {
    /// It is from 0 to 100.
    Percent,
    /// The node with the highest gets 100, others in proportion.
    MoreIsBetter,
    /// The node with the highest gets 0, others in proportion.
    FewerIsBetter,
}

/// A reason why a node can't run the pod, in kube-scheduler's words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) reason: Cow<'static, str>,
    /// Particulars of this node, which events leave out.
    pub(crate) detail: Option<String>,
    /// Whether it may end when other pods leave the node.
    pub(crate) is_curable: bool,
}

impl Refusal {
    /// A reason that lasts whatever pods are on the node.
    pub(crate) fn lasting(reason: impl Into<Cow<'static, str>>) -> Self {
        Self { reason: reason.into(), detail: None, is_curable: false }
    }

    /// A reason that ends when certain pods leave the node.
    pub(crate) fn curable(reason: impl Into<Cow<'static, str>>) -> Self {
        Self { reason: reason.into(), detail: None, is_curable: true }
    }
}

/// A reason of a rule that compares nodes.
const fn compared(reason: &'static str, is_curable: bool) -> Refusal {
    Refusal { reason: Cow::Borrowed(reason), detail: None, is_curable }
}

/// Formats the reason with its particulars.
impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)?;
        self.detail.iter().try_for_each(|detail| write!(f, " {detail}"))
    }
}

/// A rule that compares nodes, applied to one kind of pod.
pub(crate) trait Comparison: Debug + Send {
    /// Whether pods with these requirements matter.
    fn concerns(&self, pods: &PodNeeds, cluster: &Cluster) -> bool;

    /// Counts a pod that was added to a node or removed.
    fn count(&mut self, node: usize, change: &PodChange, cluster: &Cluster);

    /// Prepares for [`Comparison::refuse`] after changes were counted.
    fn refresh(&mut self) {}

    /// Whether any node can be refused.
    fn can_refuse(&self) -> bool;

    /// Returns the reason against a node.
    fn refuse(&self, node: usize) -> Option<&'static Refusal>;

    /// Removes the nodes that are refused. Without a dynamic call for each.
    fn retain_accepted(&self, nodes: &mut Vec<usize>) {
        if self.can_refuse() {
            nodes.retain(|node| self.refuse(*node).is_none());
        }
    }

    /// Scores accepted nodes from 0 to 100; `None` if all are equal.
    fn scores(&self, nodes: &[usize]) -> Option<Vec<i64>>;
}

/// Counts all pods that are on nodes.
fn count_placed(comparison: &mut dyn Comparison, cluster: &Cluster) {
    for kind in cluster.census.kinds() {
        if comparison.concerns(&kind.needs, cluster) {
            kind.changes().for_each(|(node, change)| comparison.count(node, &change, cluster));
        }
    }
}

const fn filter(name: &'static str, refuse: Refuse) -> Rule {
    Rule { name, weight: 0, scope: Scope::Node { refuse: Some(refuse), score: None } }
}

const fn score(name: &'static str, weight: i64, score: Score) -> Rule {
    Rule { name, weight, scope: Scope::Node { refuse: None, score: Some((Scale::Percent, score)) } }
}

const fn volumes(name: &'static str, refuse: fn(&PodClaims<'_>, &Node) -> Vec<Refusal>) -> Rule {
    Rule { name, weight: 0, scope: Scope::Volumes(refuse) }
}

/// Number of rules.
pub(crate) const RULE_COUNT: usize = 16;

/// All rules. A node is refused by the first one that has a reason.
pub(crate) static RULES: [Rule; RULE_COUNT] = [
    // First, because the pod cannot run whatever is changed about the nodes.
    filter("DynamicResources", resources::refuse_device_claims),
    filter("NodeUnschedulable", taints::refuse_cordoned),
    Rule {
        name: "TaintToleration",
        weight: 3,
        scope: Scope::Node {
            refuse: Some(taints::refuse_tainted),
            score: Some((Scale::FewerIsBetter, taints::count_avoidable)),
        },
    },
    Rule {
        name: "NodeAffinity",
        weight: 2,
        scope: Scope::Node {
            refuse: Some(labels::refuse_unselected),
            score: Some((Scale::MoreIsBetter, labels::weigh_preferences)),
        },
    },
    // Kubernetes has no such rule: its nodes refuse the pod after it was bound.
    filter("RuntimeHandler", labels::refuse_without_handler),
    filter("NodePorts", resources::refuse_used_ports),
    Rule {
        name: "NodeResourcesFit",
        weight: 1,
        scope: Scope::Node {
            refuse: Some(resources::refuse_full),
            score: Some((Scale::Percent, resources::score_free_share)),
        },
    },
    score("NodeResourcesBalancedAllocation", 1, resources::score_balance),
    score("ImageLocality", 1, images::score_local_images),
    filter("VolumeRestrictions", resources::refuse_used_disks),
    volumes("VolumeRestrictions", |claims, node| claims.refuse_shared(node)),
    volumes("NodeVolumeLimits", |claims, node| claims.limits.refuse(node)),
    volumes("VolumeBinding", |claims, node| claims.refuse_unreachable(node)),
    volumes("VolumeZone", |claims, node| claims.refuse_other_zone(node)),
    Rule { name: "PodTopologySpread", weight: 2, scope: Scope::Nodes(spread::compare) },
    Rule { name: "InterPodAffinity", weight: 2, scope: Scope::Nodes(affinity::compare) },
];
