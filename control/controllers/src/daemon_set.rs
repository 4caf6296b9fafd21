//! DaemonSets: one pod on each matching node.

mod failures;
mod nodes;
mod pods;
mod rollout;
mod status;

use std::collections::BTreeMap;
use std::sync::Arc;

use api::facts::PodFacts;
use api::meta::{Key, Resource, Timestamp};
use api::record::Record;
use api::view::{Event, View};
use k8s_openapi::api::apps::v1::{DaemonSet, DaemonSetSpec};
use serde_json::Value;

use crate::adoption::{Adoption, selector};
use crate::decision::{Decision, DecodeError};
use crate::objects::pods_resource;
use crate::template_history::{TemplateHistory, controller_revisions};
use nodes::DaemonNode;

/// Label of pods and ControllerRevisions with the hash of their template.
const HASH_LABEL: &str = "controller-revision-hash";
/// Label of pods with the number of their template, and the annotation of the DaemonSet that counts its templates.
const GENERATION_LABEL: &str = "pod-template-generation";
const GENERATION: &str = "deprecated.daemonset.template.generation";
/// Default of `spec.revisionHistoryLimit`.
const HISTORY_LIMIT: i32 = 10;

fn daemon_sets() -> Resource {
    Resource::new("apps", "daemonsets")
}

/// The adoption of pods or ControllerRevisions (`resource`) by DaemonSets.
fn adoption(resource: Resource) -> Adoption {
    let kind = ("apps/v1", "DaemonSet");
    Adoption { kind, owners: daemon_sets(), resource, may_adopt: |_, _| true, finalizer: None }
}

pub(crate) fn due(view: &View, event: &Event) -> Vec<Key> {
    let Some(key) = event.key() else { return Vec::new() };
    if key.is_resource("", "nodes") {
        if !nodes::has_changed(event) {
            return Vec::new();
        }
        return view.list(&daemon_sets(), None).map(|record| record.key.clone()).collect();
    }
    let mut keys = Vec::new();
    for record in [&event.before, &event.after].into_iter().flatten() {
        if key.is_resource("apps", "daemonsets") {
            keys.push(key.clone());
        } else if key.is_resource("", "pods") || key.is_resource("apps", "controllerrevisions") {
            keys.extend(adoption(key.resource()).due(view, event, record));
        }
    }
    keys.sort();
    keys.dedup();
    keys
}

pub(crate) fn decide(view: &View, key: &Key, now: Timestamp) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    // The revisions of a DaemonSet that is being deleted may be gone already.
    let Some(record) = view.get(key).filter(|record| record.header.deletion.is_none()) else { return Ok(decision) };
    let object: Value = record.decode()?;
    let DaemonSet { spec, .. } = record.decode()?;
    let Some(selector) = selector(&object) else { return Ok(decision) };
    let [pods, revisions] = [pods_resource(), controller_revisions()].map(adoption);
    let pods = pods.claim_objects(view, record, &selector, &mut decision);
    let revisions = revisions.claim_objects(view, record, &selector, &mut decision);
    if !decision.steps.is_empty() {
        // The next decision continues once adoptions and releases are visible.
        return Ok(decision);
    }
    let history = TemplateHistory::update(view, record, HASH_LABEL, &revisions, &mut decision)?;
    let set = DaemonSetInfo {
        view,
        record,
        nodes: nodes::read(view, &object)?,
        pods: pods::by_node(&pods)?,
        generation: object["metadata"]["annotations"][GENERATION].as_str().unwrap_or_default().to_owned(),
        hash: history.newest.hash.clone(),
        object,
        spec,
        now: now.as_second(),
    };
    let steps = decision.steps.len();
    rollout::fill_nodes(&set, &mut decision)?;
    if decision.steps.len() == steps {
        // Only once every node has its pod, so that this counts all of them.
        rollout::replace_outdated(&set, &mut decision);
    }
    status::update(&set, &history, &mut decision);
    delete_old_revisions(&set, &history, &mut decision);
    Ok(decision)
}

/// A DaemonSet with its pods and all nodes.
struct DaemonSetInfo<'a> {
    view: &'a View,
    record: &'a Record,
    object: Value,
    spec: DaemonSetSpec,
    /// All nodes, by name.
    nodes: Vec<DaemonNode<'a>>,
    /// Pods by the name of their node, the oldest first.
    pods: BTreeMap<String, Vec<DaemonPod<'a>>>,
    /// Number of the present template.
    generation: String,
    /// Hash of the present template.
    hash: String,
    /// Seconds since 1970.
    now: i64,
}

impl<'a> DaemonSetInfo<'a> {
    fn node(&self, name: &str) -> Option<&DaemonNode<'a>> {
        self.nodes.binary_search_by(|node| node.name.cmp(name)).ok().and_then(|at| self.nodes.get(at))
    }

    fn pods_on(&self, node: &str) -> &[DaemonPod<'a>] {
        self.pods.get(node).map_or(&[], Vec::as_slice)
    }

    /// Time at which a pod becomes available; `None` while it is not ready.
    fn available_at(&self, pod: &DaemonPod<'_>) -> Option<i64> {
        let wait = self.spec.min_ready_seconds.unwrap_or(0).into();
        pod.facts.ready.then(|| if wait == 0 { 0 } else { pod.facts.ready_since.saturating_add(wait) })
    }

    fn is_available(&self, pod: &DaemonPod<'_>) -> bool {
        self.available_at(pod).is_some_and(|at| at <= self.now)
    }

    /// Whether a pod has the present template.
    fn is_updated(&self, pod: &DaemonPod<'_>) -> bool {
        pod.record.label(HASH_LABEL) == Some(&self.hash) || self.has_generation(pod)
    }

    fn has_generation(&self, pod: &DaemonPod<'_>) -> bool {
        !self.generation.is_empty() && pod.record.label(GENERATION_LABEL) == Some(&self.generation)
    }
}

/// A pod of a DaemonSet.
#[derive(Clone, Debug)]
struct DaemonPod<'a> {
    record: &'a Arc<Record>,
    facts: &'a PodFacts,
}

impl DaemonPod<'_> {
    fn is_terminating(&self) -> bool {
        self.record.header.deletion.is_some()
    }
}

/// Deletes unused revisions beyond `revisionHistoryLimit`.
fn delete_old_revisions(set: &DaemonSetInfo<'_>, history: &TemplateHistory, decision: &mut Decision) {
    let limit = usize::try_from(set.spec.revision_history_limit.unwrap_or(HISTORY_LIMIT)).unwrap_or(0);
    let has_hash = |pod: &DaemonPod<'_>, hash: &str| pod.record.label(HASH_LABEL) == Some(hash);
    history.shrink(
        history.older.len().saturating_sub(limit),
        |revision| set.pods.values().flatten().any(|pod| has_hash(pod, &revision.hash)),
        decision,
    );
}

#[cfg(test)]
mod tests;
