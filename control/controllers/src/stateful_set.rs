//! StatefulSets: pods with stable names and storage of their own, which start, end and are replaced in order.

mod claims;
mod identity;
mod rollout;
mod status;

use std::collections::BTreeMap;
use std::sync::Arc;

use api::facts::{Phase, PodFacts};
use api::meta::{Key, Resource, Timestamp};
use api::record::Record;
use api::view::{Event, View};
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetSpec, StatefulSetStatus};
use serde_json::Value;
use std_ext::CollectBTree;

use crate::adoption::{Adoption, selector};
use crate::decision::{Decision, DecodeError};
use crate::objects::pods_resource;
use crate::template_history::{TemplateHistory, TemplateRevision, controller_revisions};

/// Label of ControllerRevisions with the hash of their template.
const HASH_LABEL: &str = "controller.kubernetes.io/hash";
/// Label of pods with the name of their ControllerRevision.
const REVISION_LABEL: &str = "controller-revision-hash";
/// Default of `spec.revisionHistoryLimit`.
const HISTORY_LIMIT: i32 = 10;

fn stateful_sets() -> Resource {
    Resource::new("apps", "statefulsets")
}

/// The adoption of pods or ControllerRevisions (`resource`) by StatefulSets.
fn adoption(resource: Resource) -> Adoption {
    Adoption {
        kind: ("apps/v1", "StatefulSet"),
        owners: stateful_sets(),
        resource,
        may_adopt: |set, object| {
            !object.key.is_resource("", "pods") || identity::ordinal(set.key.name(), object.key.name()).is_some()
        },
        finalizer: None,
    }
}

pub(crate) fn due(view: &View, event: &Event) -> Vec<Key> {
    let mut keys = Vec::new();
    for record in [&event.before, &event.after].into_iter().flatten() {
        if record.key.is_resource("apps", "statefulsets") {
            keys.push(record.key.clone());
        } else if record.key.is_resource("", "pods") || record.key.is_resource("apps", "controllerrevisions") {
            keys.extend(adoption(record.key.resource()).due(view, event, record));
        } else if record.key.is_resource("", "persistentvolumeclaims") {
            keys.extend(claims::owners(view, &record.key));
        }
    }
    keys.sort();
    keys.dedup();
    keys
}

pub(crate) fn decide(view: &View, key: &Key, now: Timestamp) -> Result<Decision, DecodeError> {
    let mut decision = Decision::nothing();
    let Some(record) = view.get(key) else { return Ok(decision) };
    let object: Value = record.decode()?;
    let StatefulSet { spec, status, .. } = record.decode()?;
    let Some(selector) = selector(&object) else { return Ok(decision) };
    let [pods, revisions] = [pods_resource(), controller_revisions()].map(adoption);
    let pods = pods.claim_objects(view, record, &selector, &mut decision);
    let revisions = revisions.claim_objects(view, record, &selector, &mut decision);
    if !decision.steps.is_empty() {
        // The next decision continues once adoptions and releases are visible.
        return Ok(decision);
    }
    let pods = pods.into_iter().filter_map(|pod| StatefulPod::read(record, pod));
    let set = StatefulSetInfo {
        view,
        record,
        claims: api::json::items(&object, "/spec/volumeClaimTemplates").to_vec(),
        pods: pods.map(|pod| (pod.ordinal, pod)).collect_btree(),
        spec,
        status: status.unwrap_or_default(),
        generation: api::json::integer(&object, "/metadata/generation"),
        now: now.as_second(),
    };
    if record.header.deletion.is_some() {
        // Its revisions may be gone already.
        status::update(&set, None, 0, &mut decision);
        return Ok(decision);
    }
    let history = TemplateHistory::update(view, record, HASH_LABEL, &revisions, &mut decision)?;
    let current = set.status.current_revision.as_deref().and_then(|name| history.find(name));
    let rollout = Rollout { current: current.unwrap_or(&history.newest), update: &history.newest };
    let replaced = rollout::advance(&set, &rollout, &mut decision);
    status::update(&set, Some((&rollout, history.collisions)), replaced, &mut decision);
    delete_old_revisions(&set, &rollout, &history, &mut decision);
    Ok(decision)
}

/// A StatefulSet with its pods.
struct StatefulSetInfo<'a> {
    view: &'a View,
    record: &'a Record,
    spec: StatefulSetSpec,
    status: StatefulSetStatus,
    /// `spec.volumeClaimTemplates`.
    claims: Vec<Value>,
    /// Pods by ordinal.
    pods: BTreeMap<i64, StatefulPod<'a>>,
    generation: i64,
    /// Seconds since 1970.
    now: i64,
}

impl StatefulSetInfo<'_> {
    fn replicas(&self) -> i64 {
        self.spec.replicas.unwrap_or(1).into()
    }

    /// The first ordinal.
    fn start(&self) -> i64 {
        self.spec.ordinals.as_ref().and_then(|ordinals| ordinals.start).unwrap_or(0).into()
    }

    /// The ordinals that should have a pod.
    fn ordinals(&self) -> std::ops::Range<i64> {
        self.start()..self.start() + self.replicas()
    }

    /// Time at which a pod becomes available; `None` while it is not ready.
    fn available_at(&self, pod: &StatefulPod<'_>) -> Option<i64> {
        let wait = self.spec.min_ready_seconds.unwrap_or(0).into();
        pod.is_ready().then(|| if wait == 0 { 0 } else { pod.facts.ready_since.saturating_add(wait) })
    }

    fn is_available(&self, pod: &StatefulPod<'_>) -> bool {
        self.available_at(pod).is_some_and(|at| at <= self.now)
    }

    /// Whether a pod serves and will go on doing so.
    fn is_healthy(&self, pod: &StatefulPod<'_>) -> bool {
        self.is_available(pod) && !pod.is_terminating()
    }
}

/// A pod of a StatefulSet.
#[derive(Debug)]
struct StatefulPod<'a> {
    record: &'a Arc<Record>,
    facts: &'a PodFacts,
    ordinal: i64,
}

impl<'a> StatefulPod<'a> {
    /// Reads a pod; `None` if it is not named like a pod of the set.
    fn read(set: &Record, record: &'a Arc<Record>) -> Option<Self> {
        let ordinal = identity::ordinal(set.key.name(), record.key.name())?;
        Some(Self { record, facts: record.header.facts.pod()?, ordinal })
    }

    fn is_terminating(&self) -> bool {
        self.record.header.deletion.is_some()
    }

    fn is_ready(&self) -> bool {
        self.facts.phase == Phase::Running && self.facts.ready
    }

    /// Name of the ControllerRevision with its template.
    fn revision(&self) -> Option<&str> {
        self.record.label(REVISION_LABEL)
    }
}

/// The revisions between which a StatefulSet moves; they are the same when no update is in progress.
struct Rollout<'a> {
    current: &'a TemplateRevision,
    update: &'a TemplateRevision,
}

/// Deletes unused revisions beyond `revisionHistoryLimit`. With a negative limit, all stay.
fn delete_old_revisions(
    set: &StatefulSetInfo<'_>,
    rollout: &Rollout<'_>,
    history: &TemplateHistory,
    decision: &mut Decision,
) {
    let Ok(limit) = usize::try_from(set.spec.revision_history_limit.unwrap_or(HISTORY_LIMIT)) else { return };
    let in_use = |revision: &TemplateRevision| {
        revision.name == rollout.current.name || set.pods.values().any(|pod| pod.revision() == Some(&*revision.name))
    };
    let unused = history.older.iter().filter(|revision| !in_use(revision)).count();
    history.shrink(unused.saturating_sub(limit), in_use, decision);
}

#[cfg(test)]
mod tests;
