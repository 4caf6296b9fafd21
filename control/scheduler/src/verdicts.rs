//! The verdict of all rules about each node for one kind of pod, kept up to date with the cluster's journal.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::view::View;

use crate::cluster::Cluster;
use crate::needs::PodNeeds;
use crate::node::Node;
use crate::placement::ReasonCounts;
use crate::plugins::PluginVerdicts;
use crate::profiles::Weights;
use crate::rules::{Comparison, RULE_COUNT, RULES, Refusal, Rule, SCORE_MAX, Scale, Scope, labels};
use crate::volumes::PodClaims;

/// Raw scores of one rule that are scaled once the accepted nodes are known.
#[derive(Debug)]
struct RawScores {
    rule: usize,
    scale: Scale,
    values: Vec<i64>,
    /// Whether a value may differ from zero, so that the rule matters.
    is_used: bool,
}

/// Score of one rule for each of some nodes.
#[derive(Debug)]
pub(crate) struct RuleScores {
    /// Index of the rule.
    pub(crate) rule: usize,
    /// Scores from 0 to 100.
    pub(crate) values: Vec<i64>,
}

/// Verdicts about all nodes for pods with equal requirements.
#[derive(Debug)]
pub(crate) struct Verdicts {
    pub(crate) needs: Arc<PodNeeds>,
    generation: u64,
    /// Position in the journal up to which changes are included.
    pub(crate) position: u64,
    /// Number of nodes that have each of the pod's images, on which scores depend.
    image_owners: Vec<usize>,
    pub(crate) weights: Weights,
    /// Whether the rules that look at one node accept it, by index of the node.
    accepted: Vec<bool>,
    /// Weighted sum of the scores that need no scaling.
    sums: Vec<i64>,
    raw: Vec<RawScores>,
    comparisons: Vec<(usize, Box<dyn Comparison>)>,
    plugins: Vec<PluginVerdicts>,
    /// The last message about the nodes, with its position.
    message: Option<(u64, String)>,
    /// The last message about preemption, with its position and the priority of the pod.
    pub(crate) preemption_message: Option<(u64, i32, String)>,
}

impl Verdicts {
    /// Evaluates all nodes.
    pub(crate) fn new(needs: &Arc<PodNeeds>, cluster: &Cluster, view: &View) -> Self {
        let count = cluster.nodes.len();
        let raw = |(rule, row): (usize, &Rule)| match row.scope {
            Scope::Node { score: Some((scale, _)), .. } if scale != Scale::Percent => {
                Some(RawScores { rule, scale, values: vec![0; count], is_used: false })
            }
            _ => None,
        };
        let compare = |(rule, row): (usize, &Rule)| match row.scope {
            Scope::Nodes(compare) => Some((rule, compare(needs, cluster, view)?)),
            Scope::Node { .. } | Scope::Volumes(_) => None,
        };
        let weights = cluster.profiles.weights(&needs.scheduler).copied();
        let mut verdicts = Self {
            needs: Arc::clone(needs),
            generation: cluster.generation,
            position: cluster.position(),
            image_owners: image_owners(needs, cluster),
            weights: weights.unwrap_or_else(|| RULES.map(|rule| rule.weight)),
            accepted: vec![false; count],
            sums: vec![0; count],
            raw: RULES.iter().enumerate().filter_map(raw).collect(),
            comparisons: RULES.iter().enumerate().filter_map(compare).collect(),
            plugins: PluginVerdicts::all(needs, cluster),
            message: None,
            preemption_message: None,
        };
        for node in 0..count {
            verdicts.evaluate(node, cluster);
        }
        verdicts
    }

    /// Includes all changes since the last use.
    pub(crate) fn catch_up(&mut self, cluster: &Cluster, view: &View) {
        let is_current =
            self.generation == cluster.generation && self.image_owners == image_owners(&self.needs, cluster);
        let Some(changes) = cluster.changes_since(self.position).filter(|_| is_current) else {
            *self = Self::new(&Arc::clone(&self.needs), cluster, view);
            return;
        };
        let mut changed: Vec<usize> = Vec::new();
        for plugin in &mut self.plugins {
            plugin.update(cluster.changes_since(self.position).into_iter().flatten(), cluster);
        }
        for change in changes {
            if let Some(pod) = &change.pod {
                for (_, comparison) in &mut self.comparisons {
                    comparison.count(change.node, pod, cluster);
                }
            }
            changed.push(change.node);
        }
        if changed.is_empty() {
            return;
        }
        changed.sort_unstable();
        changed.dedup();
        for node in changed {
            self.evaluate(node, cluster);
        }
        for (_, comparison) in &mut self.comparisons {
            comparison.refresh();
        }
        self.position = cluster.position();
    }

    /// Applies the rules that look at one node.
    fn evaluate(&mut self, index: usize, cluster: &Cluster) {
        let Some(node) = cluster.node(index) else {
            self.accepted[index] = false;
            return;
        };
        self.accepted[index] = refuse_by_node(&self.needs, node, cluster).is_none();
        if !self.accepted[index] {
            return;
        }
        let scores = percent_scores(&self.needs, node, cluster);
        self.sums[index] = scores.map(|(rule, score)| self.weights[rule] * score).sum();
        for raw in &mut self.raw {
            if let Scope::Node { score: Some((_, score)), .. } = RULES[raw.rule].scope {
                raw.values[index] = score(&self.needs, node, cluster);
                raw.is_used |= raw.values[index] != 0;
            }
        }
    }

    /// Returns the nodes that no rule refuses.
    pub(crate) fn accepted_nodes(&self, cluster: &Cluster, claims: &PodClaims<'_>) -> Vec<usize> {
        let accepted = self.accepted.iter().enumerate().filter(|(_, accepted)| **accepted);
        let mut nodes: Vec<usize> = accepted.map(|(index, _)| index).collect();
        if !self.needs.claims.is_empty() {
            nodes.retain(|index| cluster.node(*index).is_some_and(|node| refuse_by_volumes(claims, node).is_none()));
        }
        for (_, comparison) in &self.comparisons {
            comparison.retain_accepted(&mut nodes);
        }
        if !self.plugins.is_empty() {
            nodes.retain(|node| self.plugins.iter().all(|plugin| plugin.refuse(*node).is_none()));
        }
        nodes
    }

    /// Returns the first rule that refuses a node, with all its reasons. Plugins come after the rules of the table.
    pub(crate) fn refusals(
        &self,
        index: usize,
        cluster: &Cluster,
        claims: &PodClaims<'_>,
    ) -> Option<(usize, Vec<Refusal>)> {
        let node = cluster.node(index)?;
        if !self.accepted[index] {
            return refuse_by_node(&self.needs, node, cluster);
        }
        refuse_by_volumes(claims, node).or_else(|| {
            let refuse = |(rule, comparison): &(usize, Box<dyn Comparison>)| {
                Some((*rule, vec![comparison.refuse(index)?.clone()]))
            };
            let refused = self.comparisons.iter().find_map(refuse);
            refused.or_else(|| {
                let mut plugins = self.plugins.iter().enumerate();
                plugins.find_map(|(at, plugin)| Some((RULE_COUNT + at, vec![plugin.refuse(index)?.clone()])))
            })
        })
    }

    /// Name and weight of a rule. Plugins come after the rules of the table.
    pub(crate) fn rule(&self, index: usize) -> (Arc<str>, i64) {
        match (RULES.get(index), self.plugins.get(index.saturating_sub(RULE_COUNT))) {
            (Some(rule), _) => (rule.name.into(), self.weights[index]),
            (None, Some(plugin)) => (plugin.name().into(), plugin.weight()),
            (None, None) => ("".into(), 0),
        }
    }

    /// Whether the verdicts may be kept; not if a plugin has failed.
    pub(crate) fn is_final(&self) -> bool {
        self.plugins.iter().all(|plugin| plugin.is_final)
    }

    /// Returns the sentence of kube-scheduler about why no node fits. Replicas that fit nowhere share it.
    pub(crate) fn message(&mut self, cluster: &Cluster, claims: &PodClaims<'_>) -> String {
        if let Some((position, message)) = &self.message
            && *position == self.position
            && self.needs.claims.is_empty()
        {
            return message.clone();
        }
        let named = labels::named_nodes(&self.needs);
        if named.as_ref().is_some_and(BTreeSet::is_empty) {
            return format!("0/{} nodes are available: {}.", cluster.node_count(), labels::CONTRADICTION);
        }
        let mut reasons = ReasonCounts::default();
        for (index, node) in cluster.existing_nodes() {
            if named.as_ref().is_some_and(|named| !named.contains(&*node.name)) {
                reasons.add(labels::NOT_NAMED, 1);
                continue;
            }
            for refusal in self.refusals(index, cluster, claims).into_iter().flat_map(|(_, refusals)| refusals) {
                reasons.add(&refusal.reason, 1);
            }
        }
        let message = reasons.message(cluster.node_count());
        self.message = Some((self.position, message.clone()));
        message
    }

    /// Scores accepted nodes by each rule that compares them.
    fn compared_scores(&self, nodes: &[usize]) -> impl Iterator<Item = RuleScores> {
        let scores = |(rule, comparison): &(usize, Box<dyn Comparison>)| {
            Some(RuleScores { rule: *rule, values: comparison.scores(nodes)? })
        };
        self.comparisons.iter().filter_map(scores)
    }

    /// Returns the weighted sum of the scores of each accepted node, without what is equal for all.
    pub(crate) fn totals(&self, nodes: &[usize]) -> Vec<i64> {
        let mut totals: Vec<i64> = nodes.iter().map(|node| self.sums[*node]).collect();
        let used = self.raw.iter().filter(|raw| raw.is_used);
        let scaled = used.map(|raw| RuleScores { rule: raw.rule, values: scale(raw, nodes) });
        for RuleScores { rule, values } in scaled.chain(self.compared_scores(nodes)) {
            let weight = self.weights[rule];
            totals.iter_mut().zip(values).for_each(|(total, score)| *total += weight * score);
        }
        for plugin in &self.plugins {
            totals.iter_mut().zip(nodes).for_each(|(total, node)| *total += plugin.weight() * plugin.score(*node));
        }
        totals
    }

    /// Returns the scores of accepted nodes by rule, in the order of the table.
    pub(crate) fn scores(&self, nodes: &[usize], cluster: &Cluster) -> Vec<RuleScores> {
        let scaled = self.raw.iter().map(|raw| RuleScores { rule: raw.rule, values: scale(raw, nodes) });
        let mut all: Vec<RuleScores> = scaled.chain(self.compared_scores(nodes)).collect();
        for (position, index) in nodes.iter().enumerate() {
            let Some(node) = cluster.node(*index) else { continue };
            for (rule, score) in percent_scores(&self.needs, node, cluster) {
                let known = all.iter().position(|scores| scores.rule == rule);
                let known = known.unwrap_or_else(|| {
                    all.push(RuleScores { rule, values: vec![0; nodes.len()] });
                    all.len() - 1
                });
                all[known].values[position] = score;
            }
        }
        all.sort_by_key(|scores| scores.rule);
        for (at, plugin) in self.plugins.iter().enumerate() {
            let values = nodes.iter().map(|node| plugin.score(*node)).collect();
            all.push(RuleScores { rule: RULE_COUNT + at, values });
        }
        all
    }
}

fn image_owners(needs: &PodNeeds, cluster: &Cluster) -> Vec<usize> {
    needs.images.iter().map(|image| cluster.images.get(image).copied().unwrap_or_default()).collect()
}

/// Returns the first rule that refuses a node by itself, with its reasons.
fn refuse_by_node(needs: &PodNeeds, node: &Node, cluster: &Cluster) -> Option<(usize, Vec<Refusal>)> {
    let refuse = |(rule, row): (usize, &Rule)| match row.scope {
        Scope::Node { refuse: Some(refuse), .. } => {
            Some((rule, refuse(needs, node, cluster))).filter(|(_, refusals)| !refusals.is_empty())
        }
        Scope::Node { .. } | Scope::Volumes(_) | Scope::Nodes(_) => None,
    };
    RULES.iter().enumerate().find_map(refuse)
}

/// Returns the first rule that refuses a node because of volumes, with its reasons.
fn refuse_by_volumes(claims: &PodClaims<'_>, node: &Node) -> Option<(usize, Vec<Refusal>)> {
    let refuse = |(rule, row): (usize, &Rule)| match row.scope {
        Scope::Volumes(refuse) => Some((rule, refuse(claims, node))).filter(|(_, refusals)| !refusals.is_empty()),
        Scope::Node { .. } | Scope::Nodes(_) => None,
    };
    RULES.iter().enumerate().find_map(refuse)
}

/// Scores of a node that need no scaling, by index of the rule.
fn percent_scores<'a>(
    needs: &'a PodNeeds,
    node: &'a Node,
    cluster: &'a Cluster,
) -> impl Iterator<Item = (usize, i64)> + 'a {
    RULES.iter().enumerate().filter_map(move |(rule, row)| match row.scope {
        Scope::Node { score: Some((Scale::Percent, score)), .. } => Some((rule, score(needs, node, cluster))),
        Scope::Node { .. } | Scope::Volumes(_) | Scope::Nodes(_) => None,
    })
}

/// Scales raw scores to a range from 0 to 100.
fn scale(raw: &RawScores, nodes: &[usize]) -> Vec<i64> {
    let values = nodes.iter().map(|node| raw.values[*node]);
    let most = values.clone().max().unwrap_or_default();
    let share = |value: i64| if most == 0 { 0 } else { SCORE_MAX * value / most };
    match raw.scale {
        Scale::Percent => values.collect(),
        Scale::MoreIsBetter => values.map(share).collect(),
        Scale::FewerIsBetter => values.map(|value| SCORE_MAX - share(value)).collect(),
    }
}
